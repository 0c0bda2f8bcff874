-- The tables of the tests and of shop.cpp.
CREATE TABLE public.orders (id integer GENERATED ALWAYS AS IDENTITY, item text NOT NULL);
CREATE TABLE public.items (n integer PRIMARY KEY, note text);
CREATE TABLE public.parts (item integer REFERENCES public.items DEFERRABLE INITIALLY DEFERRED);
CREATE TABLE public.seats (n integer UNIQUE DEFERRABLE INITIALLY IMMEDIATE);

-- SET LOCAL search_path decides which of the two tables gets a row.
CREATE SCHEMA other;
CREATE TABLE other.items (LIKE public.items INCLUDING ALL);

-- For a trigger on the keys: a short statement_timeout of the handler could end the statement that stores its response.
CREATE FUNCTION other.require_no_timeout() RETURNS trigger
LANGUAGE plpgsql AS $$
BEGIN
  ASSERT current_setting('statement_timeout') = '0';
  RETURN NULL;
END $$;

CREATE ROLE clerk;
GRANT clerk TO service;
GRANT USAGE ON SCHEMA other TO PUBLIC;
GRANT ALL ON public.orders, public.items, public.parts, public.seats, other.items TO PUBLIC;
