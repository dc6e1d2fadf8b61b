-- A transactional outbox. docs/outbox.md explains the design.
-- Run this file again to upgrade an installed outbox. That keeps its rows and its state.
-- It can be part of a larger transaction, such as a migration of the application.

CREATE TABLE IF NOT EXISTS outbox (
    id       bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY,
    queue    text  NOT NULL,
    key      text  NOT NULL,
    payload  jsonb NOT NULL,
    -- Set when the row's transaction commits.
    position bigint,
    -- Set when a relay claims the row.
    batch    bigint,
    -- A row that the broker refuses would hold back its key, so it is refused here, where the application sees it.
    CONSTRAINT valid_names CHECK (queue <> '' AND key <> '' AND octet_length(queue || key) <= 400),
    CONSTRAINT payload_size CHECK (octet_length(payload::text) <= 1048576),
    CONSTRAINT payload_depth CHECK (NOT jsonb_path_exists(payload, 'strict $.**{100}'))
);

-- With a larger cache, sessions would draw positions out of order.
CREATE SEQUENCE IF NOT EXISTS outbox_position CACHE 1;

-- Numbers the rows of a committing transaction. It holds the locks of their keys until the commit is visible, so the
-- positions of one key are in commit order, and no reader sees a position before the smaller ones of that key.
-- The table is usually almost empty, so the planner would otherwise choose to scan all of it for each row.
CREATE OR REPLACE FUNCTION outbox_number() RETURNS trigger LANGUAGE plpgsql
    SET search_path FROM CURRENT SET enable_seqscan = off AS $$
DECLARE
    bucket integer;
    row_id bigint;
BEGIN
    -- The call for the first row numbers them all.
    IF NOT EXISTS (SELECT FROM outbox WHERE id = NEW.id AND position IS NULL) THEN
        RETURN NULL;
    END IF;
    -- Only this transaction's rows have no position. Locks are taken in order, so that commits cannot deadlock on them,
    -- and by bucket, so that a large transaction cannot exhaust the lock table.
    FOR bucket IN SELECT DISTINCT hashtext(key) & 255 FROM outbox WHERE position IS NULL ORDER BY 1 LOOP
        PERFORM pg_advisory_xact_lock(TG_RELID::integer, bucket);
    END LOOP;
    FOR row_id IN SELECT id FROM outbox WHERE position IS NULL ORDER BY id LOOP
        UPDATE outbox SET position = nextval('outbox_position') WHERE id = row_id;
    END LOOP;
    RETURN NULL;
END $$;

-- One row: the name of this outbox in the broker, and its newest batch. The token tells that batch from one that had the
-- same number before the database was restored.
CREATE TABLE IF NOT EXISTS outbox_state (
    name  text   NOT NULL DEFAULT gen_random_uuid(),
    batch bigint NOT NULL DEFAULT 0,
    token text   NOT NULL DEFAULT ''
);

-- Only the first run does this. CREATE INDEX IF NOT EXISTS would block the application's inserts during an upgrade.
DO $$ BEGIN
    IF NOT EXISTS (SELECT FROM pg_trigger WHERE tgrelid = 'outbox'::regclass AND tgname = 'outbox_number') THEN
        CREATE INDEX ON outbox (position);
        CREATE INDEX ON outbox (batch) WHERE batch IS NOT NULL;
        CREATE CONSTRAINT TRIGGER outbox_number AFTER INSERT ON outbox
            DEFERRABLE INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION outbox_number();
        CREATE UNIQUE INDEX ON outbox_state ((true));
        INSERT INTO outbox_state DEFAULT VALUES;
    END IF;
END $$;

-- Returns the batch that still has rows, or else starts the next one with up to 500 rows and about 1 MiB. It is one
-- statement, so a relay that hangs holds no lock. A new batch leaves out the given pairs of a queue and a key.
CREATE OR REPLACE FUNCTION outbox_claim(full_queues text[] DEFAULT '{}', full_keys text[] DEFAULT '{}')
    RETURNS outbox_state LANGUAGE plpgsql SET search_path FROM CURRENT AS $$
DECLARE
    state outbox_state;
BEGIN
    SELECT * INTO STRICT state FROM outbox_state FOR UPDATE;
    IF NOT EXISTS (SELECT FROM outbox WHERE batch = state.batch) THEN
        UPDATE outbox SET batch = state.batch + 1 WHERE id IN (
            SELECT id FROM (
                SELECT id, sum(bytes) OVER (ORDER BY position) - bytes AS bytes_before
                FROM (
                    SELECT id, position, octet_length(payload::text) AS bytes FROM outbox
                    WHERE (queue, key) NOT IN (SELECT * FROM unnest(full_queues, full_keys))
                    ORDER BY position LIMIT 500
                ) oldest
            ) sized WHERE bytes_before < 1048576
        );
        IF FOUND THEN
            UPDATE outbox_state SET batch = batch + 1, token = gen_random_uuid() RETURNING * INTO state;
        END IF;
    END IF;
    RETURN state;
END $$;

-- ALTER TABLE needs a moment in which no transaction uses the table, so each change is made only if it is missing.
-- The application and the relay wait behind each attempt, so the attempts are short. One that fails keeps no lock.
DO $$
DECLARE
    callers_timeout text := current_setting('lock_timeout');
BEGIN
    SET LOCAL lock_timeout = '50ms';
    LOOP
        BEGIN
            -- The column `kind` makes a row a job of that kind.
            IF NOT EXISTS (SELECT FROM pg_attribute WHERE attrelid = 'outbox'::regclass AND attname = 'kind') THEN
                ALTER TABLE outbox ADD kind text CONSTRAINT valid_kind CHECK (octet_length(kind) BETWEEN 1 AND 200);
            END IF;
            -- This table has no primary key, and PostgreSQL refuses to update a published table without a replica identity.
            IF (SELECT relreplident FROM pg_class WHERE oid = 'outbox_state'::regclass) <> 'f' THEN
                ALTER TABLE outbox_state REPLICA IDENTITY FULL;
            END IF;
            EXIT;
        EXCEPTION WHEN lock_not_available THEN
            PERFORM pg_sleep(0.5);
        END;
    END LOOP;
    -- SET LOCAL lasts until the transaction ends, and the caller may have further statements in it.
    PERFORM set_config('lock_timeout', callers_timeout, true);
END $$;
