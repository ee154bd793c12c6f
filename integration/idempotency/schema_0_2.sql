-- The schema of outrider 0.2, as it was released. The tests upgrade from it.

BEGIN;
SET LOCAL client_min_messages = warning;
SET LOCAL search_path = pg_catalog, pg_temp;

DO $$ DECLARE
    schema_owner constant name := pg_get_userbyid(nspowner) FROM pg_namespace WHERE nspname = 'outrider';
BEGIN
    IF schema_owner <> current_user THEN
        RAISE 'the schema outrider belongs to the role %; apply this text as that role', schema_owner;
    END IF;
END $$;

DO $$ BEGIN
    IF to_regprocedure('outrider.version()') IS NOT NULL THEN
        IF outrider.version() > 1 THEN
            RAISE 'the schema outrider has version %, which is newer than this text', outrider.version();
        END IF;
        RETURN;
    END IF;

    IF to_regnamespace('outrider') IS NULL THEN CREATE SCHEMA outrider; END IF;
    CREATE SEQUENCE outrider.generations;
    CREATE TABLE outrider.keys (
        token       bigint NOT NULL,       -- the owner
        generation  bigint NOT NULL,
        claimed     timestamptz NOT NULL,
        lease_end   timestamptz NOT NULL,
        attempt_end timestamptz NOT NULL,
        window_end  timestamptz NOT NULL,
        expires     timestamptz NOT NULL,  -- attempt_end or window_end
        fence       uuid,                  -- the secret of Outrider-Claim
        status      integer NOT NULL DEFAULT 0,  -- 0 if not known
        marked      boolean NOT NULL DEFAULT false,
        reexecution boolean NOT NULL DEFAULT false,
        rejected    boolean NOT NULL DEFAULT false,
        state       text NOT NULL CHECK (state IN ('in_flight', 'unknown', 'done')),
        cause       text,                  -- aborted, lease_passed or unmarked
        id          bytea PRIMARY KEY,
        fingerprint bytea NOT NULL,
        operation   bytea NOT NULL,
        route       bytea NOT NULL,
        client_key  bytea NOT NULL,
        request_id  bytea NOT NULL,
        headers     bytea,                 -- NULL if not replayable
        body        bytea
    ) WITH (vacuum_truncate = false,       -- truncation locks the table
            autovacuum_vacuum_scale_factor = 0.02);
    CREATE INDEX keys_by_operation ON outrider.keys (operation);
    CREATE INDEX keys_by_client_key ON outrider.keys (substr(client_key, 1, 255));
    CREATE INDEX keys_by_expiry ON outrider.keys (expires);
    CREATE INDEX keys_not_done ON outrider.keys (id) WHERE state <> 'done';

    CREATE TYPE outrider.key_view AS (
        id bytea, route bytea, client_key bytea, request_id bytea, state text, cause text, status integer,
        replayable boolean, generation bigint, claimed bigint, attempt_end bigint, expires bigint,
        lease_end bigint, response_bytes bigint);
END $$;

CREATE OR REPLACE FUNCTION outrider.version() RETURNS integer LANGUAGE sql AS 'SELECT 1';

CREATE OR REPLACE FUNCTION outrider.clock() RETURNS timestamptz LANGUAGE sql STABLE
    AS 'SELECT statement_timestamp()';

CREATE OR REPLACE FUNCTION outrider.duration(micros bigint) RETURNS interval LANGUAGE sql IMMUTABLE
    AS $$ SELECT micros * interval '1 microsecond' $$;

CREATE OR REPLACE FUNCTION outrider.micros(span interval) RETURNS bigint LANGUAGE sql IMMUTABLE
    AS $$ SELECT (date_part('epoch', span) * 1000000)::bigint $$;

CREATE OR REPLACE FUNCTION outrider.lock_of(digest bytea) RETURNS bigint LANGUAGE sql IMMUTABLE
    AS $$ SELECT ('x' || encode(substr(digest, 1, 8), 'hex'))::bit(64)::bigint $$;

CREATE OR REPLACE FUNCTION outrider.try_lock(digest bytea) RETURNS boolean LANGUAGE plpgsql AS $$
BEGIN
    IF current_setting('transaction_isolation') <> 'read committed' THEN
        RAISE 'a sidecar''s transaction must be READ COMMITTED' USING ERRCODE = 'OR003';
    END IF;
    RETURN pg_try_advisory_xact_lock(outrider.lock_of(digest));
END $$;

CREATE OR REPLACE FUNCTION outrider.state_of(k outrider.keys) RETURNS text LANGUAGE sql STABLE AS $$
    SELECT CASE WHEN k.id IS NULL OR k.expires <= outrider.clock() THEN 'absent'
                WHEN k.state = 'in_flight' AND k.lease_end > outrider.clock() THEN 'in_flight'
                WHEN k.state = 'done' OR k.marked THEN 'done'
                WHEN k.state = 'in_flight' AND k.fence IS NOT NULL THEN 'absent'
                ELSE 'unknown' END
$$;

CREATE OR REPLACE FUNCTION outrider.cause_of(k outrider.keys) RETURNS text LANGUAGE sql IMMUTABLE
    AS $$ SELECT CASE WHEN k.state = 'in_flight' THEN 'lease_passed' ELSE k.cause END $$;

CREATE OR REPLACE FUNCTION outrider.view_of(k outrider.keys) RETURNS outrider.key_view
LANGUAGE sql STABLE AS $$
    SELECT k.id, k.route, k.client_key, k.request_id, outrider.state_of(k),
           CASE WHEN outrider.state_of(k) = 'unknown' THEN outrider.cause_of(k) END,
           k.status, k.headers IS NOT NULL, k.generation,
           outrider.micros(k.claimed - 'epoch'), outrider.micros(k.attempt_end - 'epoch'),
           outrider.micros(k.expires - 'epoch'), outrider.micros(k.lease_end - 'epoch'),
           coalesce(length(k.headers)::bigint + length(k.body), 0)
$$;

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
        IF NOT outrider.try_lock(holder.id) THEN RETURN 'in_flight'; END IF;
        DELETE FROM outrider.keys k WHERE k.id = holder.id AND outrider.state_of(k) = 'absent';
        IF NOT FOUND THEN RETURN 'in_flight'; END IF;
    END LOOP;
    RETURN NULL;
END $$;

CREATE OR REPLACE FUNCTION outrider.claim(
    id bytea, fingerprint bytea, operation bytea, token bigint, route bytea, client_key bytea,
    request_id bytea, on_unknown text, lease bigint, attempt bigint, key_window bigint,
    OUT result text, OUT generation bigint, OUT reexecution boolean, OUT fence text, OUT cause text,
    OUT expires_in bigint, OUT status integer, OUT headers bytea, OUT body bytea)
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET enable_seqscan = off AS $$
#variable_conflict use_variable
DECLARE
    now constant timestamptz := outrider.clock();
    attempt_end constant timestamptz := now + outrider.duration(attempt);
    window_end constant timestamptz := now + outrider.duration(greatest(key_window, attempt));
    old outrider.keys;
    state text;
    locked boolean := false;
    secret uuid;
BEGIN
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
        locked := outrider.try_lock(id);
        IF NOT locked THEN result := 'in_flight'; RETURN; END IF;
    END LOOP;

    result := outrider.take_operation(id, operation);
    IF result IS NOT NULL THEN
        IF result <> 'in_flight' THEN result := 'other_credentials'; END IF;
        RETURN;
    END IF;

    IF old.id IS NOT NULL THEN DELETE FROM outrider.keys k WHERE k.id = id; END IF;
    result := 'claimed';
    generation := nextval('outrider.generations');
    reexecution := state = 'unknown';
    IF on_unknown = 'fence' THEN
        secret := gen_random_uuid();
        fence := encode(id, 'hex') || '.' || secret;
    END IF;
    INSERT INTO outrider.keys (id, fingerprint, operation, token, generation, route, client_key, request_id,
                               state, fence, reexecution, cause, claimed, lease_end, attempt_end, window_end,
                               expires)
    VALUES (id, fingerprint, operation, token, generation, route, client_key, request_id,
            'in_flight', secret, reexecution, CASE WHEN reexecution THEN outrider.cause_of(old) END,
            now, least(now + outrider.duration(lease), attempt_end), attempt_end, window_end,
            CASE WHEN on_unknown = 'release' THEN attempt_end ELSE window_end END);
END $$;

CREATE OR REPLACE FUNCTION outrider.renew(id bytea, token bigint, generation bigint, lease bigint)
RETURNS text
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET enable_seqscan = off AS $$
#variable_conflict use_variable
BEGIN
    IF NOT outrider.try_lock(id) THEN RETURN 'busy'; END IF;
    UPDATE outrider.keys k
        SET lease_end = greatest(k.lease_end,
                                 least(outrider.clock() + outrider.duration(lease), k.attempt_end))
        WHERE k.id = id AND k.token = token AND k.generation = generation AND k.state = 'in_flight'
          AND k.attempt_end > outrider.clock();
    RETURN CASE WHEN FOUND THEN 'renewed' ELSE 'lost' END;
END $$;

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
    old outrider.keys;
BEGIN
    IF NOT outrider.try_lock(id) THEN RETURN 'busy'; END IF;
    SELECT * INTO old FROM outrider.keys k WHERE k.id = id;

    IF (old.token = token AND generation IN (0, old.generation) AND old.expires > now) IS NOT TRUE THEN
        IF on_unknown = 'fence' THEN RETURN CASE WHEN succeeded THEN 'unmarked' ELSE 'lost' END; END IF;
        IF report <> 'completed' OR on_unknown IS NULL OR outrider.state_of(old) <> 'absent' THEN
            RETURN 'lost';
        END IF;
        IF NOT outrider.try_lock(operation) THEN RETURN 'busy'; END IF;
        IF outrider.take_operation(id, operation) IS NOT NULL THEN RETURN 'lost'; END IF;
        DELETE FROM outrider.keys k WHERE k.id = id;
        INSERT INTO outrider.keys (id, fingerprint, operation, token, generation, route, client_key,
                                   request_id, state, status, headers, body, rejected, claimed, lease_end,
                                   attempt_end, window_end, expires)
        VALUES (id, fingerprint, operation, token, generation, route, client_key,
                request_id, 'done', status, headers, body, rejected, now, now,
                now, now + outrider.duration(key_window), now + outrider.duration(key_window));
        RETURN recorded;
    END IF;

    IF old.state = 'done' AND (old.status <> 0 OR report <> 'completed') THEN
        RETURN CASE WHEN report = 'completed' OR old.marked THEN recorded ELSE 'lost' END;
    END IF;

    IF old.fence IS NOT NULL AND (report <> 'completed' OR status >= 500) THEN
        IF old.marked OR old.state = 'done' THEN
            UPDATE outrider.keys k SET state = 'done' WHERE k.id = id;
            RETURN 'done';
        END IF;
        IF old.state = 'unknown' THEN RETURN 'unknown'; END IF;
        DELETE FROM outrider.keys k WHERE k.id = id;
        RETURN 'released';
    ELSIF old.fence IS NOT NULL AND NOT old.marked AND old.state <> 'done' AND succeeded THEN
        UPDATE outrider.keys k SET state = 'unknown', cause = 'unmarked' WHERE k.id = id;
        RETURN 'unmarked';
    ELSIF report = 'completed' THEN
        UPDATE outrider.keys k
            SET state = 'done', status = status, headers = headers, body = body, expires = k.window_end,
                rejected = rejected AND NOT (k.reexecution OR k.marked OR k.state = 'done')
            WHERE k.id = id;
        RETURN recorded;
    ELSIF report = 'aborted' THEN
        UPDATE outrider.keys k SET state = 'unknown', cause = 'aborted' WHERE k.id = id;
        RETURN 'unknown';
    ELSIF old.reexecution THEN
        UPDATE outrider.keys k SET state = 'unknown', attempt_end = k.claimed WHERE k.id = id;
    ELSE
        DELETE FROM outrider.keys k WHERE k.id = id;
    END IF;
    RETURN 'released';
END $$;

CREATE OR REPLACE FUNCTION outrider.delete_expired(rows_max integer) RETURNS integer
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET enable_seqscan = off AS $$
DECLARE
    locked bytea[];
    deleted integer;
BEGIN
    SELECT array_agg(oldest.id) FILTER (WHERE outrider.try_lock(oldest.id)) INTO locked
        FROM (SELECT k.id FROM outrider.keys k WHERE k.expires <= outrider.clock()
              ORDER BY k.expires LIMIT rows_max) oldest;
    DELETE FROM outrider.keys k WHERE k.id = ANY (locked) AND outrider.state_of(k) = 'absent';
    GET DIAGNOSTICS deleted = ROW_COUNT;
    RETURN deleted;
END $$;

CREATE OR REPLACE FUNCTION outrider.inspect(id bytea) RETURNS SETOF outrider.key_view
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET enable_seqscan = off AS $$
    SELECT shown.* FROM outrider.keys k, outrider.view_of(k) shown
        WHERE k.id = inspect.id AND outrider.state_of(k) <> 'absent'
$$;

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
    FOR found_key IN
        SELECT * FROM outrider.keys k
            WHERE k.id > coalesce(after, '')
              AND (client_key IS NULL OR substr(k.client_key, 1, 255) = substr(client_key, 1, 255))
              AND (state IS NULL OR state = 'done' OR k.state <> 'done')
            ORDER BY k.id LIMIT rows_max
    LOOP
        examined := examined + 1;
        more.id := found_key.id;
        CONTINUE WHEN outrider.state_of(found_key) = 'absent' OR outrider.state_of(found_key) <> state
                   OR found_key.client_key <> client_key;
        RETURN NEXT outrider.view_of(found_key);
    END LOOP;
    IF examined = rows_max THEN
        more.state := 'more';
        RETURN NEXT more;
    END IF;
END $$;

CREATE OR REPLACE FUNCTION outrider.count_unknown() RETURNS bigint
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET enable_seqscan = off
SET enable_bitmapscan = off SET jit = off AS $$
    SELECT count(*) FROM (SELECT FROM outrider.keys k
                          WHERE k.state <> 'done' AND outrider.state_of(k) = 'unknown' LIMIT 1000000) counted
$$;

CREATE OR REPLACE FUNCTION outrider.resolve(id bytea, executed boolean) RETURNS text
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET enable_seqscan = off AS $$
#variable_conflict use_variable
DECLARE
    old outrider.keys;
BEGIN
    IF NOT outrider.try_lock(id) THEN RETURN 'busy'; END IF;
    SELECT * INTO old FROM outrider.keys k WHERE k.id = id;
    IF outrider.state_of(old) = 'absent' THEN RETURN 'absent'; END IF;
    IF outrider.state_of(old) <> 'unknown' THEN RETURN 'not_unknown'; END IF;
    IF executed THEN
        UPDATE outrider.keys k SET state = 'done', expires = k.window_end WHERE k.id = id;
    ELSIF outrider.clock() < old.attempt_end THEN
        RETURN 'too_early';
    ELSE
        DELETE FROM outrider.keys k WHERE k.id = id;
    END IF;
    RETURN 'resolved';
END $$;

CREATE OR REPLACE FUNCTION outrider.mark(claim text) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET enable_seqscan = off AS $$
DECLARE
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

    PERFORM FROM outrider.keys k WHERE k.id = key_id AND k.fence = secret;
    IF FOUND THEN
        PERFORM pg_advisory_xact_lock(outrider.lock_of(key_id));
        UPDATE outrider.keys k SET marked = true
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

REVOKE ALL ON ALL FUNCTIONS IN SCHEMA outrider FROM PUBLIC;
GRANT USAGE ON SCHEMA outrider TO PUBLIC;
GRANT EXECUTE ON FUNCTION outrider.mark(text) TO PUBLIC;

COMMIT;
