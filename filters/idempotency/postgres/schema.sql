-- Outrider's idempotency keys, for PostgreSQL 13 or later. Apply this text to the application's database:
--
--     outrider schema postgres | psql -v ON_ERROR_STOP=1 "$DATABASE_URL"
--
-- Applying it again changes nothing, even at the same moment. Every role may call outrider.mark(), and only
-- the owner may do more. If the sidecars connect as another role than the owner:
--
--     GRANT EXECUTE ON ALL FUNCTIONS IN SCHEMA outrider TO sidecar;
--
-- The functions follow the rules of outrider's other stores, by the database's clock. Durations are in
-- microseconds, and times in microseconds since 1970.
--
-- Invariants
--   * Whoever writes a key's row holds the key's advisory lock until the end of the transaction. Whoever
--     inserts a row also holds the lock of its operation, and has read the operation's rows under that lock.
--   * Only mark() waits for a lock. A sidecar pipelines its statements, so one wait would stall them all.
--   * No sidecar writes the row of a claim before its report. Above READ COMMITTED that would fail the mark.
--   * Only an operator deletes a marked claim, and a deleted claim cannot be marked. So at most one attempt
--     commits within a key's window, whatever the leases say.
--   * No state outlives a transaction, so PgBouncer's transaction mode works.

BEGIN ISOLATION LEVEL READ COMMITTED;
SET LOCAL client_min_messages = warning;
SET LOCAL search_path = pg_catalog, pg_temp;

-- Replicas that apply this text take turns. The numbers spell "outrider"; no key's lock has two numbers.
DO $$ BEGIN PERFORM pg_advisory_xact_lock(1869968498, 1768187250); END $$;

-- A schema's owner can replace whatever is in it, and so could act as the role that creates the functions.
DO $$ DECLARE
    schema_owner constant name := pg_get_userbyid(nspowner) FROM pg_namespace WHERE nspname = 'outrider';
BEGIN
    IF schema_owner <> current_user THEN
        RAISE 'the schema outrider belongs to the role %; apply this text as that role', schema_owner;
    END IF;
END $$;

-- CREATE INDEX IF NOT EXISTS would lock the table of running sidecars, even if the index exists.
DO $$ DECLARE
    last_expiry timestamptz;
BEGIN
    IF to_regprocedure('outrider.version()') IS NULL THEN
        IF to_regnamespace('outrider') IS NULL THEN CREATE SCHEMA outrider; END IF;
        CREATE SEQUENCE outrider.generations;
        CREATE TYPE outrider.key_view AS (
            id bytea, route bytea, client_key bytea, request_id bytea, state text, cause text, status integer,
            replayable boolean, generation bigint, claimed bigint, attempt_end bigint, expires bigint,
            lease_end bigint, response_bytes bigint);
    ELSIF outrider.version() > 2 THEN
        RAISE 'the schema outrider has version %, which is newer than this text', outrider.version();
    ELSIF outrider.version() = 2 THEN
        RETURN;
    ELSE
        -- Version 1 has other digests, so its keys would not be found. Its sidecars may still run: a claim
        -- that waits for this lock fails on the new columns, and later ones fail on the version.
        SET LOCAL lock_timeout = '5s';
        LOCK outrider.keys;
        SELECT k.expires INTO last_expiry FROM outrider.keys k
            WHERE k.expires > outrider.clock() AND outrider.state_of(k) <> 'absent'
            ORDER BY k.expires DESC LIMIT 1;
        IF FOUND THEN
            RAISE 'outrider.keys holds live keys of outrider 0.2, which this version cannot find. Stop the '
                  'sidecars of 0.2, wait until %, and apply this text again. Or give the keys up with '
                  '"TRUNCATE outrider.keys"; their retries are then executed again.',
                  date_trunc('second', last_expiry) + interval '1 second';
        END IF;
        DROP FUNCTION outrider.view_of, outrider.cause_of, outrider.state_of;
        DROP TABLE outrider.keys;
    END IF;

    CREATE TABLE outrider.keys (
        token       bigint NOT NULL,       -- the owner
        generation  bigint NOT NULL DEFAULT nextval('outrider.generations'),
        claimed     timestamptz NOT NULL,
        lease_end   timestamptz NOT NULL,  -- without renewals
        attempt_end timestamptz NOT NULL,
        expires     timestamptz NOT NULL,  -- attempt_end or the window's end
        key_window  interval NOT NULL,     -- from the claim or response
        fence       uuid,                  -- the secret of Outrider-Claim
        status      integer NOT NULL DEFAULT 0,  -- 0 if not known
        marked      boolean NOT NULL DEFAULT false,
        early       boolean NOT NULL DEFAULT false,  -- marked before any write
        from_response boolean NOT NULL DEFAULT false,
        reexecution boolean NOT NULL DEFAULT false,
        rejected    boolean NOT NULL DEFAULT false,
        -- This is the last report. outrider.state_of() also considers the time and the mark.
        state       text NOT NULL,         -- in_flight, unknown or done
        cause       text,                  -- aborted, lease_passed, unmarked or early
        id          bytea PRIMARY KEY,
        fingerprint bytea NOT NULL,
        operation   bytea NOT NULL,
        -- Clients choose some of these bytes, and text would refuse those that are not in its encoding.
        route       bytea NOT NULL,
        client_key  bytea NOT NULL,
        request_id  bytea NOT NULL,
        headers     bytea,                 -- NULL if not replayable
        body        bytea
    ) WITH (vacuum_truncate = false,       -- truncation locks the table
            autovacuum_vacuum_scale_factor = 0.02);
    -- No index names `marked`: an index write would let unrelated serializable transactions conflict.
    CREATE INDEX keys_by_operation ON outrider.keys (operation);
    -- A client's key has at most four parts of 255 bytes, which an index entry can hold.
    CREATE INDEX keys_by_client_key ON outrider.keys (client_key);
    CREATE INDEX keys_by_expiry ON outrider.keys (expires);
    CREATE INDEX keys_not_done ON outrider.keys (id) WHERE state <> 'done';

    -- Each renewal adds a row, and so needs no lock.
    CREATE TABLE outrider.renewals (generation bigint NOT NULL, lease_end timestamptz NOT NULL)
        WITH (vacuum_truncate = false);
    CREATE INDEX renewals_by_generation ON outrider.renewals (generation, lease_end);
    CREATE INDEX renewals_by_expiry ON outrider.renewals (lease_end);
END $$;

CREATE OR REPLACE FUNCTION outrider.version() RETURNS integer LANGUAGE plpgsql AS 'BEGIN RETURN 2; END';

-- Helpers
-- -----------------------------------------------------------------------------------------------------------

CREATE OR REPLACE FUNCTION outrider.clock() RETURNS timestamptz LANGUAGE sql STABLE
    AS 'SELECT statement_timestamp()';

CREATE OR REPLACE FUNCTION outrider.duration(micros bigint) RETURNS interval LANGUAGE sql IMMUTABLE
    AS $$ SELECT micros * interval '1 microsecond' $$;

CREATE OR REPLACE FUNCTION outrider.micros(span interval) RETURNS bigint LANGUAGE sql IMMUTABLE
    AS $$ SELECT (date_part('epoch', span) * 1000000)::bigint $$;

CREATE OR REPLACE FUNCTION outrider.lock_of(digest bytea) RETURNS bigint LANGUAGE sql IMMUTABLE
    AS $$ SELECT ('x' || encode(substr(digest, 1, 8), 'hex'))::bit(64)::bigint $$;

CREATE OR REPLACE FUNCTION outrider.refuse_isolation() RETURNS boolean LANGUAGE plpgsql AS $$
BEGIN RAISE 'a sidecar''s transaction must be READ COMMITTED' USING ERRCODE = 'OR003'; END $$;

-- Above READ COMMITTED, the statements after the lock would not see what its last holder committed.
CREATE OR REPLACE FUNCTION outrider.try_lock(digest bytea) RETURNS boolean LANGUAGE sql AS $$
    SELECT CASE WHEN current_setting('transaction_isolation') = 'read committed'
                THEN pg_try_advisory_xact_lock(outrider.lock_of(digest)) ELSE outrider.refuse_isolation() END
$$;

-- Returns NULL for a claim without a renewal.
CREATE OR REPLACE FUNCTION outrider.renewed_until(generation bigint) RETURNS timestamptz
LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN (SELECT max(r.lease_end) FROM outrider.renewals r WHERE r.generation = renewed_until.generation);
END $$;

-- Returns absent, in_flight, unknown or done. The mark of a fenced claim that lost its owner tells whether
-- the request took effect, unless the mark was early.
CREATE OR REPLACE FUNCTION outrider.state_of(k outrider.keys) RETURNS text LANGUAGE sql STABLE AS $$
    SELECT CASE WHEN k.id IS NULL OR k.expires <= outrider.clock() THEN 'absent'
                WHEN k.state = 'in_flight' AND (k.lease_end > outrider.clock()
                     OR outrider.renewed_until(k.generation) > outrider.clock()) THEN 'in_flight'
                WHEN k.state = 'done' OR (k.marked AND NOT k.early) THEN 'done'
                WHEN k.state = 'in_flight' AND k.fence IS NOT NULL AND NOT k.marked THEN 'absent'
                ELSE 'unknown' END
$$;

CREATE OR REPLACE FUNCTION outrider.cause_of(k outrider.keys) RETURNS text LANGUAGE sql IMMUTABLE AS $$
    SELECT CASE WHEN k.state <> 'in_flight' THEN k.cause WHEN k.early THEN 'early' ELSE 'lease_passed' END
$$;

CREATE OR REPLACE FUNCTION outrider.view_of(k outrider.keys) RETURNS outrider.key_view
LANGUAGE sql STABLE AS $$
    SELECT k.id, k.route, k.client_key, k.request_id, outrider.state_of(k),
           CASE WHEN outrider.state_of(k) = 'unknown' THEN outrider.cause_of(k) END,
           k.status, k.headers IS NOT NULL, k.generation,
           outrider.micros(k.claimed - 'epoch'), outrider.micros(k.attempt_end - 'epoch'),
           outrider.micros(k.expires - 'epoch'),
           outrider.micros(greatest(k.lease_end, outrider.renewed_until(k.generation)) - 'epoch'),
           coalesce(length(k.headers)::bigint + length(k.body), 0)
$$;

-- Locks an operation for the key `id`, and returns NULL. If another key holds the operation, it returns that
-- key's state instead. A busy lock counts as in_flight.
CREATE OR REPLACE FUNCTION outrider.take_operation(id bytea, operation bytea) RETURNS text
LANGUAGE plpgsql AS $$
#variable_conflict use_variable
DECLARE
    holder outrider.keys;
BEGIN
    IF NOT outrider.try_lock(operation) THEN RETURN 'in_flight'; END IF;
    FOR holder IN
        SELECT * FROM outrider.keys k WHERE k.operation = operation AND k.id <> id AND NOT k.rejected
    LOOP
        IF outrider.state_of(holder) <> 'absent' THEN RETURN outrider.state_of(holder); END IF;
        -- The row must go, or its attempt could still mark it.
        IF NOT outrider.try_lock(holder.id) THEN RETURN 'in_flight'; END IF;
        DELETE FROM outrider.keys k WHERE k.id = holder.id AND outrider.state_of(k) = 'absent';
        IF NOT FOUND THEN RETURN 'in_flight'; END IF;
    END LOOP;
    RETURN NULL;
END $$;

-- For sidecars
-- -----------------------------------------------------------------------------------------------------------
-- A session keeps its plans. Without enable_seqscan = off, it would keep those made for an empty table.

-- Claims a key. `on_unknown` is reject, reexecute, release or fence. With `from_response`, the window counts
-- from the response, and a key without one expires at attempt_end. The result is one of:
--   claimed    with generation, reexecution and, for fence, the value of Outrider-Claim
--   in_flight  ask again; this is also the result while a lock is busy
--   unknown    with cause, and the time until the key expires
--   replay     with status, headers and body
--   done       with status, which is 0 if it is not known
--   mismatch, other_credentials
CREATE OR REPLACE FUNCTION outrider.claim(
    id bytea, fingerprint bytea, operation bytea, token bigint, route bytea, client_key bytea,
    request_id bytea, on_unknown text, lease bigint, attempt bigint, key_window bigint, from_response boolean,
    OUT result text, OUT generation bigint, OUT reexecution boolean, OUT fence text, OUT cause text,
    OUT expires_in bigint, OUT status integer, OUT headers bytea, OUT body bytea)
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET enable_seqscan = off AS $$
#variable_conflict use_variable
DECLARE
    now constant timestamptz := outrider.clock();
    attempt_end constant timestamptz := now + outrider.duration(attempt);
    lease_end constant timestamptz := now + outrider.duration(least(lease, attempt));
    span constant interval :=
        outrider.duration(CASE WHEN from_response THEN key_window ELSE greatest(key_window, attempt) END);
    expires constant timestamptz :=
        CASE WHEN on_unknown = 'release' OR from_response THEN attempt_end ELSE now + span END;
    secret constant uuid := CASE WHEN on_unknown = 'fence' THEN gen_random_uuid() END;
    old outrider.keys;
    state text;
    locked boolean := false;
    cleared boolean := false;
BEGIN
    reexecution := false;
    -- A new key takes one statement. A duplicate never takes the key's lock, which the owner needs.
    -- Any other claim inserts in a second round, after the rows in its way are cleared.
    LOOP
        IF outrider.try_lock(operation) THEN
            INSERT INTO outrider.keys (id, fingerprint, operation, token, route, client_key, request_id,
                                       state, fence, reexecution, cause, claimed, lease_end, attempt_end,
                                       expires, key_window, from_response)
                SELECT id, fingerprint, operation, token, route, client_key, request_id,
                       'in_flight', secret, reexecution, cause, now, lease_end, attempt_end,
                       expires, span, from_response
                WHERE CASE WHEN EXISTS (SELECT FROM outrider.keys k WHERE k.operation = operation)
                           THEN cleared ELSE outrider.try_lock(id) END
                ON CONFLICT DO NOTHING;
            EXIT WHEN FOUND;
        END IF;

        -- The first read takes no lock, so that duplicates delay neither each other nor the owner.
        LOOP
            SELECT * INTO old FROM outrider.keys k WHERE k.id = id;
            state := outrider.state_of(old);
            IF state <> 'absent' THEN
                result := CASE
                    WHEN old.fingerprint <> fingerprint OR old.operation <> operation THEN 'mismatch'
                    WHEN state = 'done' AND old.headers IS NOT NULL THEN 'replay'
                    WHEN state <> 'unknown' OR on_unknown <> 'reexecute' THEN state
                    WHEN now < old.attempt_end THEN 'in_flight' END;
                IF result = 'unknown' THEN
                    cause := outrider.cause_of(old);
                    expires_in := outrider.micros(old.expires - now);
                ELSIF result IN ('replay', 'done') THEN
                    status := old.status;
                    headers := old.headers;
                    body := old.body;
                END IF;
                IF result IS NOT NULL THEN RETURN; END IF;
            END IF;
            EXIT WHEN locked;
            -- With another order than above, two claims could take one lock each, and both fail.
            locked := CASE WHEN outrider.try_lock(operation) THEN outrider.try_lock(id) ELSE false END;
            IF NOT locked THEN result := 'in_flight'; RETURN; END IF;
        END LOOP;

        result := outrider.take_operation(id, operation);
        IF result <> 'in_flight' THEN result := 'other_credentials'; END IF;
        IF result IS NOT NULL THEN RETURN; END IF;
        -- This revokes a fenced claim: its mark will fail.
        DELETE FROM outrider.keys k WHERE k.id = id;
        reexecution := state = 'unknown';
        IF reexecution THEN cause := outrider.cause_of(old); END IF;
        cleared := true;
    END LOOP;
    result := 'claimed';
    generation := currval('outrider.generations');
    IF secret IS NOT NULL THEN fence := encode(id, 'hex') || '.' || secret; END IF;
END $$;

-- Extends a claim's lease, at most to attempt_end. Returns renewed or lost.
CREATE OR REPLACE FUNCTION outrider.renew(id bytea, token bigint, generation bigint, lease bigint)
RETURNS text
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET enable_seqscan = off AS $$
#variable_conflict use_variable
BEGIN
    INSERT INTO outrider.renewals
        SELECT generation, least(outrider.clock() + outrider.duration(lease), k.attempt_end)
        FROM outrider.keys k
        WHERE k.id = id AND k.token = token AND k.generation = generation AND k.state = 'in_flight'
          AND k.attempt_end > outrider.clock();
    RETURN CASE WHEN FOUND THEN 'renewed' ELSE 'lost' END;
END $$;

-- Records an owner's report: completed, released or aborted. Sending a report again is harmless. Generation 0
-- matches any; a sidecar uses it after a claim whose reply was lost. The result is one of:
--   busy      nothing changed; ask again
--   stored    the key is done, and its response is replayed
--   done      the key is done, without a response
--   released  the next duplicate is executed
--   unknown   the key is unknown
--   unmarked  a fenced request succeeded without a mark; the key is unknown, unless the claim is gone
--   early     the mark was early; the key is done after a 2xx, and unknown otherwise
--   lost      nothing changed: the claim is gone
-- The arguments from `fingerprint` on repeat those of claim(). With them, a response is stored even if the
-- database has lost its claim, for example in a failover.
CREATE OR REPLACE FUNCTION outrider.settle(
    id bytea, token bigint, generation bigint, report text,
    status integer DEFAULT 0, headers bytea DEFAULT NULL, body bytea DEFAULT NULL,
    rejected boolean DEFAULT false,
    fingerprint bytea DEFAULT NULL, operation bytea DEFAULT NULL, route bytea DEFAULT NULL,
    client_key bytea DEFAULT NULL, request_id bytea DEFAULT NULL, on_unknown text DEFAULT NULL,
    key_window bigint DEFAULT NULL) RETURNS text
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET enable_seqscan = off AS $$
#variable_conflict use_variable
DECLARE
    now constant timestamptz := outrider.clock();
    recorded constant text := CASE WHEN headers IS NULL THEN 'done' ELSE 'stored' END;
    succeeded constant boolean := report = 'completed' AND status < 300 AND NOT rejected;
    early boolean;
    old outrider.keys;
BEGIN
    IF NOT outrider.try_lock(id) THEN RETURN 'busy'; END IF;

    -- A key that is done without a status still takes its owner's response. Under a fence a success needs a
    -- mark, and a 5xx is not stored, because its replay would hide a booking. A rejection frees the operation
    -- only if nothing can have taken effect.
    IF report = 'completed' THEN
        UPDATE outrider.keys k
            SET state = 'done', status = status, headers = headers, body = body,
                expires = CASE WHEN k.from_response THEN now ELSE k.claimed END + k.key_window,
                rejected = rejected AND NOT (k.reexecution OR k.marked OR k.state = 'done')
            WHERE k.id = id AND k.token = token AND generation IN (0, k.generation) AND k.status = 0
              AND (k.expires > now) IS TRUE  -- avoids keys_by_expiry
              AND (k.fence IS NULL OR (status < 500 AND (k.state = 'done' OR
                                       CASE WHEN succeeded THEN k.marked ELSE NOT k.early END)))
            RETURNING k.early INTO early;
        IF FOUND THEN RETURN CASE WHEN early THEN 'early' ELSE recorded END; END IF;
    END IF;

    SELECT * INTO old FROM outrider.keys k WHERE k.id = id;
    IF (old.token = token AND generation IN (0, old.generation) AND old.expires > now) IS NOT TRUE THEN
        -- If a fenced claim has vanished, so has its booking, and the retry must be executed. A handler that
        -- succeeded all the same may have ignored the error of its mark, and booked a second time.
        IF on_unknown = 'fence' THEN RETURN CASE WHEN succeeded THEN 'unmarked' ELSE 'lost' END; END IF;
        IF report <> 'completed' OR on_unknown IS NULL OR outrider.state_of(old) <> 'absent' THEN
            RETURN 'lost';
        END IF;
        IF NOT outrider.try_lock(operation) THEN RETURN 'busy'; END IF;
        IF outrider.take_operation(id, operation) IS NOT NULL THEN RETURN 'lost'; END IF;
        DELETE FROM outrider.keys k WHERE k.id = id;
        INSERT INTO outrider.keys (id, fingerprint, operation, token, generation, route, client_key,
                                   request_id, state, status, headers, body, rejected, claimed, lease_end,
                                   attempt_end, key_window, expires)
        VALUES (id, fingerprint, operation, token, generation, route, client_key,
                request_id, 'done', status, headers, body, rejected, now, now,
                now, outrider.duration(key_window), now + outrider.duration(key_window));
        RETURN recorded;
    END IF;

    IF old.state = 'done' AND (old.status <> 0 OR report <> 'completed') THEN
        RETURN CASE WHEN report = 'completed' OR old.marked THEN recorded ELSE 'lost' END;
    ELSIF old.early AND old.state <> 'done' THEN
        -- The handler may have committed the mark alone, for example before it returned a 503.
        UPDATE outrider.keys k SET state = 'unknown', cause = 'early' WHERE k.id = id;
        RETURN 'early';
    ELSIF old.fence IS NOT NULL AND succeeded THEN
        UPDATE outrider.keys k SET state = 'unknown', cause = 'unmarked' WHERE k.id = id;
        RETURN 'unmarked';
    ELSIF old.fence IS NOT NULL THEN
        -- After a failure the mark decides.
        IF old.marked OR old.state = 'done' THEN
            UPDATE outrider.keys k SET state = 'done' WHERE k.id = id;
            RETURN 'done';
        END IF;
        IF old.state = 'unknown' THEN RETURN 'unknown'; END IF;
        DELETE FROM outrider.keys k WHERE k.id = id;
    ELSIF report = 'aborted' THEN
        UPDATE outrider.keys k SET state = 'unknown', cause = 'aborted' WHERE k.id = id;
        RETURN 'unknown';
    ELSIF old.reexecution THEN
        -- The outcome of the earlier execution stays unknown, and its attempt is over.
        UPDATE outrider.keys k SET state = 'unknown', attempt_end = k.claimed WHERE k.id = id;
    ELSE
        DELETE FROM outrider.keys k WHERE k.id = id;
    END IF;
    RETURN 'released';
END $$;

-- Deletes up to `rows_max` expired keys, and as many expired renewals. Returns the greater number. Each key
-- takes a slot of the server's lock table until the transaction ends, so `rows_max` should be a few hundred.
CREATE OR REPLACE FUNCTION outrider.delete_expired(rows_max integer) RETURNS integer
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET enable_seqscan = off AS $$
DECLARE
    locked bytea[];
    deleted integer;
    renewals integer;
BEGIN
    SELECT array_agg(oldest.id) FILTER (WHERE outrider.try_lock(oldest.id)) INTO locked
        FROM (SELECT k.id FROM outrider.keys k WHERE k.expires <= outrider.clock()
              ORDER BY k.expires LIMIT rows_max) oldest;
    -- A key may have been claimed again before its lock was taken.
    DELETE FROM outrider.keys k WHERE k.id = ANY (locked) AND outrider.state_of(k) = 'absent';
    GET DIAGNOSTICS deleted = ROW_COUNT;
    DELETE FROM outrider.renewals WHERE ctid = ANY (ARRAY(
        SELECT r.ctid FROM outrider.renewals r WHERE r.lease_end <= outrider.clock()
            ORDER BY r.lease_end LIMIT rows_max FOR UPDATE SKIP LOCKED));
    GET DIAGNOSTICS renewals = ROW_COUNT;
    RETURN greatest(deleted, renewals);
END $$;

-- For operators, through a sidecar
-- -----------------------------------------------------------------------------------------------------------

-- Returns no row for an absent key.
CREATE OR REPLACE FUNCTION outrider.inspect(id bytea) RETURNS SETOF outrider.key_view
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET enable_seqscan = off AS $$
    SELECT shown.* FROM outrider.keys k, outrider.view_of(k) shown
        WHERE k.id = inspect.id AND outrider.state_of(k) <> 'absent'
$$;

-- Examines up to `rows_max` keys whose ids follow `after`, and returns those that match. NULL matches all.
-- If more keys may follow, the last row has the state 'more', and its id is the next `after`.
CREATE OR REPLACE FUNCTION outrider.list(state text, client_key bytea, after bytea, rows_max integer)
RETURNS SETOF outrider.key_view
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off
SET plan_cache_mode = force_custom_plan AS $$
#variable_conflict use_variable
DECLARE
    found_key outrider.keys;
    more outrider.key_view;
    examined integer := 0;
BEGIN
    -- A custom plan drops the conditions that do not apply, and so finds the index for the others.
    FOR found_key IN
        SELECT * FROM outrider.keys k
            WHERE k.id > coalesce(after, '')
              AND (client_key IS NULL OR k.client_key = client_key)
              AND (state IS NULL OR state = 'done' OR k.state <> 'done')
            ORDER BY k.id LIMIT rows_max
    LOOP
        examined := examined + 1;
        more.id := found_key.id;
        CONTINUE WHEN outrider.state_of(found_key) = 'absent' OR outrider.state_of(found_key) <> state;
        RETURN NEXT outrider.view_of(found_key);
    END LOOP;
    IF examined = rows_max THEN
        more.state := 'more';
        RETURN NEXT more;
    END IF;
END $$;

-- Counts up to a million. Each finished key leaves a dead entry in keys_not_done until the next vacuum. An
-- index scan flags those entries and skips them afterwards, but a bitmap scan reads their rows every time.
CREATE OR REPLACE FUNCTION outrider.count_unknown() RETURNS bigint
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET enable_seqscan = off
SET enable_bitmapscan = off SET jit = off AS $$
    SELECT count(*) FROM (SELECT FROM outrider.keys k
                          WHERE k.state <> 'done' AND outrider.state_of(k) = 'unknown' LIMIT 1000000) counted
$$;

-- Settles an unknown key. With `force` and not `executed`, it also frees a key that is done. Returns
-- resolved, absent, not_unknown or too_early; or busy, to ask again.
CREATE OR REPLACE FUNCTION outrider.resolve(id bytea, executed boolean, force boolean) RETURNS text
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET enable_seqscan = off AS $$
#variable_conflict use_variable
DECLARE
    old outrider.keys;
BEGIN
    IF NOT outrider.try_lock(id) THEN RETURN 'busy'; END IF;
    SELECT * INTO old FROM outrider.keys k WHERE k.id = id;
    IF outrider.state_of(old) = 'absent' THEN RETURN 'absent'; END IF;
    IF outrider.state_of(old) = 'done' AND force AND NOT executed THEN
        DELETE FROM outrider.keys k WHERE k.id = id;
    ELSIF outrider.state_of(old) <> 'unknown' THEN
        RETURN 'not_unknown';
    ELSIF executed THEN
        UPDATE outrider.keys k
            SET state = 'done',
                expires = CASE WHEN k.from_response THEN k.attempt_end ELSE k.claimed END + k.key_window
            WHERE k.id = id;
    ELSIF outrider.clock() < old.attempt_end THEN
        RETURN 'too_early';
    ELSE
        DELETE FROM outrider.keys k WHERE k.id = id;
    END IF;
    RETURN 'resolved';
END $$;

-- For the application
-- -----------------------------------------------------------------------------------------------------------

-- Ties the current transaction to the request whose Outrider-Claim field is `claim`. An error aborts the
-- transaction, and must not be caught: OR001 if this attempt must not commit, OR002 if `claim` is no claim.
--
-- Call it after the booking. A mark in a transaction that has written nothing is early: it proves no booking.
-- That raises no error: under autocommit the booking may be committed, and each retry would book again.
CREATE OR REPLACE FUNCTION outrider.mark(claim text) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET enable_seqscan = off AS $$
DECLARE
    wrote_nothing constant boolean := pg_current_xact_id_if_assigned() IS NULL;
    key_id bytea;
    secret uuid;
BEGIN
    IF coalesce(claim, '') = '' THEN
        RAISE 'outrider.mark: the request has no Outrider-Claim field' USING ERRCODE = 'OR002',
            HINT = 'Send the request through an outrider route with on_unknown = "fence".';
    ELSIF claim !~ '^[0-9a-f]{64}\.[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}$' THEN
        RAISE 'outrider.mark: the argument is not an Outrider-Claim that outrider wrote'
            USING ERRCODE = 'OR002', HINT = 'Pass the value of the Outrider-Claim field unchanged.';
    END IF;
    key_id := decode(left(claim, 64), 'hex');
    secret := substr(claim, 66);

    -- A revoked attempt must not wait for its successor, which may be waiting for that attempt's rows.
    PERFORM FROM outrider.keys k WHERE k.id = key_id AND k.fence = secret;
    IF FOUND THEN
        -- Until this transaction ends, sidecars see the key in flight.
        PERFORM pg_advisory_xact_lock(outrider.lock_of(key_id));
        UPDATE outrider.keys k SET marked = true, early = wrote_nothing
            WHERE k.id = key_id AND k.fence = secret AND NOT k.marked AND k.state <> 'done';
        IF FOUND THEN RETURN; END IF;
        PERFORM FROM outrider.keys k WHERE k.id = key_id AND k.fence = secret;
    END IF;
    IF FOUND THEN
        RAISE 'outrider.mark: this request was already marked, or has already got its response'
            USING ERRCODE = 'OR001', HINT = 'Mark once, in the transaction that books, before responding.';
    END IF;
    RAISE 'outrider.mark: this claim was revoked, or was never issued in this database'
        USING ERRCODE = 'OR001', HINT = 'Let the transaction roll back, and respond with a 5xx.';
END $$;

-- Two functions of version 1 had other arguments. Their successors inherit the grants.
DO $$ DECLARE
    old record;
    grantee regrole;
BEGIN
    FOR old IN
        SELECT p.oid::regprocedure AS signature, p.proname, p.proacl FROM pg_proc p
            WHERE p.pronamespace = 'outrider'::regnamespace
              AND (p.proname, p.pronargs) IN (('claim', 11), ('resolve', 2))
    LOOP
        EXECUTE format('DROP FUNCTION %s', old.signature);
        FOR grantee IN SELECT a.grantee FROM aclexplode(old.proacl) a WHERE a.grantee <> 0 LOOP
            EXECUTE format('GRANT EXECUTE ON FUNCTION outrider.%I TO %s', old.proname, grantee);
        END LOOP;
    END LOOP;
END $$;

REVOKE ALL ON ALL FUNCTIONS IN SCHEMA outrider FROM PUBLIC;
GRANT USAGE ON SCHEMA outrider TO PUBLIC;
-- A mark needs the secret of a claim, which only the application receives.
GRANT EXECUTE ON FUNCTION outrider.mark(text) TO PUBLIC;

COMMIT;
