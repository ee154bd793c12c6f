-- The schema for all five sample shops (docs/exactly-once.md).
-- The payments table has no unique index that would block a duplicate payment.
CREATE TABLE payments  (id serial PRIMARY KEY, reference text NOT NULL, amount integer NOT NULL);
CREATE TABLE mail_jobs (id serial PRIMARY KEY, payment_id integer NOT NULL REFERENCES payments);

-- Only the Django shop uses this table, for card payments.
CREATE TABLE intents (
    id uuid PRIMARY KEY, account text NOT NULL, key text NOT NULL, amount integer NOT NULL,
    state text NOT NULL, created timestamptz NOT NULL, UNIQUE (account, key));
