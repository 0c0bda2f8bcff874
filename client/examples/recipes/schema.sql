-- The tables of the recipes in this folder. Make an empty database shop with the SQL-only
-- installation (docs/install.md), and run this file and the recipes as its owner. The recipes that
-- use one of our packages also need IDEMPOTENCY_SECRET (docs/packages.md#secret).
ALTER ROLE shop_owner SET search_path = public, idempotency;

CREATE TABLE orders (id serial PRIMARY KEY, sku text, quantity integer,
  payments integer NOT NULL DEFAULT 0);
CREATE TABLE payments (charge integer, amount integer, id uuid UNIQUE);
CREATE TABLE outbox (id serial PRIMARY KEY, topic text, message jsonb);

-- The principal to whom the keys of bulk_orders.py belong.
INSERT INTO idempotency.principals VALUES (idempotency.idempotency_key('partner'));
