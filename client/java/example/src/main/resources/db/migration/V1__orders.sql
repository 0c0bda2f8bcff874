CREATE TABLE orders (id serial PRIMARY KEY, sku text NOT NULL);
