-- The tables of all five shops (docs/recipes/frameworks.md). No index stops a second payment.
CREATE TABLE orders   (id serial PRIMARY KEY, reference text NOT NULL);
CREATE TABLE payments (id serial PRIMARY KEY, reference text NOT NULL);
