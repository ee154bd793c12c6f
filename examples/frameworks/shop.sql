-- The tables of all five shops (docs/recipes/exactly-once.md). No index stops a second payment.
CREATE TABLE payments  (id serial PRIMARY KEY, reference text NOT NULL, amount integer NOT NULL);
CREATE TABLE mail_jobs (id serial PRIMARY KEY, payment_id integer NOT NULL REFERENCES payments);

-- Only Django's shop charges cards.
CREATE TABLE intents (
    id uuid PRIMARY KEY, account text NOT NULL, key text NOT NULL, amount integer NOT NULL,
    state text NOT NULL, created timestamptz NOT NULL, UNIQUE (account, key));
