-- Installed by Ottla's PostgreSQL source. It publishes a table's updates and deletes only while the
-- table has a replica identity, because PostgreSQL would otherwise refuse them.
DECLARE
    changes pg_publication;
    touched oid[];
    affected oid[];
    t record;
BEGIN
    -- Only the connector may add a table with rows, because it notes that a snapshot is due.
    IF tg_tag = 'ALTER PUBLICATION' AND current_setting('application_name') <> 'ottla' THEN
        FOR t IN
            SELECT c.oid::regclass AS name FROM pg_event_trigger_ddl_commands() d
            JOIN pg_publication_rel m ON (m.tableoid, m.oid) = (d.classid, d.objid)
            JOIN pg_publication p ON p.oid = m.prpubid JOIN pg_class c ON c.oid = m.prrelid
            WHERE CASE WHEN p.pubname = '{inserts}' THEN {has_rows} END
        LOOP
            EXECUTE format('ALTER PUBLICATION {inserts} DROP TABLE ONLY %s', t.name);
        END LOOP;
    END IF;
    SELECT array_agg(c.oid) INTO touched FROM pg_event_trigger_ddl_commands() d
    JOIN pg_class c ON d.classid = 'pg_class'::regclass AND c.oid = d.objid
    WHERE c.relkind IN ('r', 'p') AND c.relpersistence = 'p';
    IF touched IS NULL AND (tg_tag NOT LIKE 'DROP %' OR tg_tag = 'DROP TABLE') THEN
        RETURN;
    END IF;
    SELECT * INTO changes FROM pg_publication
    WHERE obj_description(oid, 'pg_publication') = '{mark}';
    IF NOT FOUND THEN
        RETURN;
    END IF;
    -- Partitions do not inherit FULL, and one without an identity would cost the root its entry.
    FOR t IN
        SELECT c.oid::regclass AS name FROM pg_class c
        JOIN pg_class root ON root.oid = pg_partition_root(c.oid) AND root.relreplident = 'f'
        JOIN pg_publication_rel r ON r.prpubid = changes.oid AND r.prrelid = root.oid
        WHERE tg_tag = 'CREATE TABLE' AND c.oid = ANY (touched) AND c.relkind = 'r'
            AND NOT ({has_identity})
    LOOP
        EXECUTE format('ALTER TABLE %s REPLICA IDENTITY FULL', t.name);
    END LOOP;
    -- CREATE TABLE AS has written its rows by now, so its table needs a snapshot instead.
    FOR t IN
        SELECT c.oid::regclass AS name FROM pg_class c
        WHERE {adds_tables} AND tg_tag = 'CREATE TABLE' AND c.oid = ANY (touched)
            AND CASE WHEN changes.pubviaroot THEN NOT c.relispartition ELSE c.relkind = 'r' END
    LOOP
        EXECUTE format('ALTER PUBLICATION {inserts} ADD TABLE ONLY %s', t.name);
    END LOOP;
    -- A statement can change the identity only of its own tables, their descendants and their
    -- roots. A DROP does not name the tables that it has changed, but it holds their locks.
    IF touched IS NULL THEN
        touched := ARRAY(SELECT relation FROM pg_locks WHERE pid = pg_backend_pid()
            AND mode IN ('AccessExclusiveLock', 'ShareUpdateExclusiveLock'));
    END IF;
    affected := ARRAY(
        WITH RECURSIVE tree AS (SELECT unnest(touched) AS id
            UNION SELECT inhrelid FROM tree JOIN pg_inherits ON inhparent = id)
        TABLE tree UNION SELECT pg_partition_root(id)::oid FROM unnest(touched) id);
    FOR t IN
        SELECT c.oid::regclass AS name, CASE WHEN r.oid IS NULL THEN 'ADD' ELSE 'DROP' END AS verb,
            r.oid IS NULL AND NOT {has_rows} AS is_renewed
        FROM pg_publication p JOIN pg_publication_rel m ON m.prpubid = p.oid
        JOIN pg_class c ON c.oid = m.prrelid
        LEFT JOIN pg_publication_rel r ON r.prpubid = changes.oid AND r.prrelid = c.oid
        WHERE p.pubname = '{inserts}' AND m.prrelid = ANY (affected)
            AND (r.oid IS NULL) = ({has_identity})
    LOOP
        EXECUTE format('ALTER PUBLICATION %I %s TABLE ONLY %s', changes.pubname, t.verb, t.name);
        -- Two entries of one transaction tell the connector that no row can have missed an update.
        IF t.is_renewed THEN
            EXECUTE format('ALTER PUBLICATION {inserts} DROP TABLE ONLY %s', t.name);
            EXECUTE format('ALTER PUBLICATION {inserts} ADD TABLE ONLY %s', t.name);
        END IF;
    END LOOP;
EXCEPTION WHEN OTHERS THEN
    RAISE WARNING 'Ottla could not update its publications: %', SQLERRM;
END
