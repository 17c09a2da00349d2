//! The publications that the source reads, and the tables in them.
//!
//! PostgreSQL refuses updates and deletes of a table that publishes them without a replica
//! identity, so `FOR ALL TABLES` can break an application. The source creates two publications
//! instead: one with the inserts of every captured table, and one with all changes of those that
//! have an identity. A publication that it did not create is read as it is.

use md5::{Digest, Md5};
use postgres_protocol::escape::{escape_identifier, escape_literal};

use super::route::{self, Part, fingerprint};
use super::settings::{EVENT_TRIGGER, Settings};
use super::shape::{self, Definition};
use crate::connection::{Connection, Row};
use crate::error::DbResult;

/// Starts the comment on a publication that a connector manages. Its slot's name follows.
const MARK: &str = "Managed by Ottla for the slot ";

/// The OIDs of the table `c` and its partitions. `pg_partition_tree` would lock them all.
pub(super) const TREE: &str = "CASE c.relkind WHEN 'p' THEN ARRAY(
    WITH RECURSIVE tree AS (SELECT c.oid AS id
        UNION ALL SELECT inhrelid FROM tree JOIN pg_inherits ON inhparent = id)
    TABLE tree) ELSE ARRAY[c.oid] END";

/// Whether the table `c` and each of its partitions have a replica identity that `pgoutput` sends.
/// From PostgreSQL 18 on, `FULL` counts only if all generated columns are published.
const HAS_IDENTITY: &str = "NOT EXISTS (
    SELECT FROM pg_class leaf WHERE leaf.oid = ANY ({tree})
    AND (leaf.relkind = 'r' OR leaf.oid = c.oid)
    AND (leaf.relreplident <> 'f' OR EXISTS (SELECT FROM pg_attribute
        WHERE attrelid = leaf.oid AND NOT attisdropped AND (attgenerated = 'v'
            OR attgenerated = 's' AND (SELECT to_jsonb(g) ->> 'pubgencols' = 'n'
                FROM pg_publication g WHERE g.pubname = {publication}))))
    AND NOT EXISTS (
        SELECT FROM pg_index WHERE indrelid = leaf.oid AND indisvalid AND indimmediate AND
        CASE leaf.relreplident WHEN 'd' THEN indisprimary WHEN 'i' THEN indisreplident END
        AND NOT EXISTS (SELECT FROM pg_attribute
            WHERE attrelid = indrelid AND attnum = ANY (indkey) AND attgenerated <> '')))";

/// Whether the table `c` or one of its partitions has a page on disk.
pub(super) const HAS_ROWS: &str = "(pg_relation_size(c.oid) > 0
    OR EXISTS (SELECT FROM pg_partition_tree(c.oid) WHERE pg_relation_size(relid) > 0))";

/// It does without `pg_publication_tables`, which waits for any table's lock.
const TABLES: &str = "
    WITH RECURSIVE pub AS (SELECT * FROM pg_publication WHERE pubname = $2),
    named AS (
        SELECT c.oid FROM pg_class c, pub WHERE relkind IN ('r', 'p') AND relpersistence = 'p'
        AND (puballtables
            OR c.oid IN (SELECT prrelid FROM pg_publication_rel JOIN pub ON pub.oid = prpubid)
            OR relnamespace IN ({schemas}))),
    below AS (
        SELECT inhrelid AS oid FROM named JOIN pg_inherits ON inhparent = named.oid
        JOIN pg_class c ON c.oid = inhrelid AND relispartition
        UNION SELECT inhrelid FROM below JOIN pg_inherits ON inhparent = below.oid),
    published AS (
        SELECT oid FROM named WHERE oid NOT IN (TABLE below)
        UNION ALL SELECT below.oid FROM below, pub WHERE NOT pubviaroot)
    SELECT c.oid, nspname, relname, format('%I.%I', nspname, relname), relkind = 'p',
        relpersistence = 'p', {has_identity}, relreplident = 'n',
        relreplident = 'i' AND EXISTS (
            SELECT FROM pg_index k JOIN pg_index i USING (indrelid) WHERE indrelid = c.oid
            AND k.indisprimary AND i.indisreplident AND NOT k.indkey::int2[] <@ i.indkey::int2[]),
        has_any_column_privilege(c.oid, 'SELECT') AND has_schema_privilege(n.oid, 'USAGE')
            AND NOT row_security_active(c.oid),
        pg_has_role(relowner, 'USAGE'), greatest(reltuples, 0)::bigint,
        c.oid IN (TABLE published),
        EXISTS (SELECT FROM pg_publication_rel JOIN pg_publication p ON p.oid = prpubid
            WHERE prrelid = c.oid AND pubname = $1),
        {tree} && ARRAY(SELECT relation FROM pg_locks JOIN pg_database d ON d.oid = database
            WHERE mode = 'AccessExclusiveLock' AND datname = current_database())
    FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace
    WHERE c.oid >= 16384 AND relpersistence <> 't' AND nspname <> 'information_schema'
        AND CASE WHEN NOT coalesce((SELECT pubviaroot FROM pub), $3)
            THEN relkind = 'r' ELSE relkind IN ('r', 'p') AND (NOT relispartition
            OR c.oid IN (TABLE published)) END
    ORDER BY nspname, relname";

const TRIGGER_BODY: &str =
    "SELECT prosrc FROM pg_event_trigger JOIN pg_proc p ON p.oid = evtfoid WHERE evtname = $1";

/// Fills in the fragments of `sql`. `publication` is the SQL of the name of the one with updates.
fn expand(sql: &str, publication: &str) -> String {
    sql.replace("{has_identity}", HAS_IDENTITY)
        .replace("{has_rows}", HAS_ROWS)
        .replace("{tree}", TREE)
        .replace("{publication}", publication)
}

/// A table of the database, captured or not.
pub(super) struct Listed {
    pub(super) oid: u32,
    pub(super) schema: String,
    pub(super) name: String,
    pub(super) quoted: String,
    pub(super) is_partitioned: bool,
    pub(super) is_logged: bool,
    pub(super) has_identity: bool,
    /// Whether its owner has chosen `REPLICA IDENTITY NOTHING`.
    pub(super) declines_identity: bool,
    pub(super) identity_lacks_key: bool,
    pub(super) is_readable: bool,
    pub(super) is_owned: bool,
    pub(super) estimated_rows: u64,
    pub(super) is_published: bool,
    /// Whether the publication of all changes names it.
    pub(super) has_entry: bool,
    /// Whether reading it would have to wait for a lock.
    pub(super) is_locked: bool,
    pub(super) is_captured: bool,
    pub(super) wants_snapshot: bool,
    /// Empty unless the table is captured and published.
    pub(super) parts: Vec<Part>,
    /// Empty like `parts`.
    pub(super) definition: Definition,
    /// Whether a migration of its rows leads to a snapshot.
    pub(super) follows_migrations: bool,
}

/// The fingerprint of a table's name, which decides its topic.
pub(super) fn label(schema: &str, name: &str) -> u32 {
    fingerprint(&format!("{schema}.{name}"))
}

impl Listed {
    /// `SCHEMA.TABLE`, as the settings match it.
    pub(super) fn path(&self) -> String {
        format!("{}.{}", self.schema, self.name)
    }

    pub(super) fn label(&self) -> u32 {
        label(&self.schema, &self.name)
    }
}

pub(super) struct Publication {
    pub(super) name: String,
    pub(super) exists: bool,
    /// Whether this connector maintains the pair of publications.
    pub(super) is_managed: bool,
    /// Whether this connector adds the tables that it captures.
    pub(super) adds_tables: bool,
    /// Whether any table can be in it from its creation on, and not only through an ancestor or
    /// a schema.
    pub(super) has_new_tables: bool,
    pub(super) via_root: bool,
    /// The `topic.prefix` of the connector that the slot was made for, if that is another one.
    pub(super) other_owner: Option<String>,
    /// Names the trigger and its schema, and needs no quoting.
    stem: String,
}

impl Publication {
    pub(super) async fn find(db: &mut Connection, settings: &Settings) -> DbResult<Self> {
        let (config, slot) = (&settings.config, &settings.slot);
        let (name, mode) =
            (config.string("publication.name"), config.string("publication.autocreate.mode"));
        let stem = match slot.len() {
            ..=48 => format!("ottla_{slot}"),
            _ => format!("ottla_{:x}", u128::from_be_bytes(Md5::digest(slot).into())),
        };
        let sql = "SELECT pubname, obj_description(oid, 'pg_publication'), puballtables, \
                   pubviaroot FROM pg_publication";
        let rows = db.query(sql, &[]).await?;
        let own = rows.iter().find(|row| row.text(1).strip_prefix(MARK) == Some(slot));
        let named = rows.iter().find(|row| row.text(0) == name);
        let found = own.or(named.filter(|row| !row.text(1).starts_with(MARK)));
        let is_managed =
            own.is_some() || (found.is_none() && ["all_tables", "filtered"].contains(&mode));
        // Connectors often share the default name, but each must know what it has published itself.
        let free_name = if named.is_some() { &stem } else { name };
        let inserts =
            rows.iter().find(|row| own.is_some() && row.text(0) == format!("{stem}_inserts"));
        let other_owner = inserts.and_then(|row| row.get(1)).filter(|it| *it != settings.prefix());
        let has_all = found.is_some_and(|row| row.flag(2));
        Ok(Self {
            name: found.map_or(free_name, |row| row.text(0)).to_owned(),
            exists: found.is_some(),
            other_owner: other_owner.map(str::to_owned),
            is_managed,
            adds_tables: is_managed || (mode == "filtered" && !has_all),
            has_new_tables: is_managed || has_all,
            via_root: found.map_or(config.boolean("publish.via.partition.root"), |row| row.flag(3)),
            stem,
        })
    }

    /// Whether a table that is new in the stream may have been published since its creation.
    pub(super) async fn may_be_born(&self, db: &mut Connection, table: u32) -> DbResult<bool> {
        let entry = "SELECT FROM pg_publication_rel JOIN pg_publication p ON p.oid = prpubid \
                     WHERE pubname = $1 AND prrelid = $2";
        Ok(self.has_new_tables
            || db.query(entry, &[&self.name, &table.to_string()]).await?.is_empty())
    }

    /// The publication that holds every published table.
    pub(super) fn inserts(&self) -> String {
        if self.is_managed { format!("{}_inserts", self.stem) } else { self.name.clone() }
    }

    /// Creates the publications without tables, in one transaction. Only a superuser can add the
    /// event trigger; without it, the connector's periodic review does the same a little later.
    pub(super) async fn create(&self, db: &mut Connection, settings: &Settings) -> DbResult<()> {
        let (name, stem, inserts) = (escape_identifier(&self.name), &self.stem, self.inserts());
        let mark = format!("{MARK}{}", settings.slot);
        let mut options = format!("publish_via_partition_root = {}", self.via_root);
        if db.version >= 180_000 {
            options += ", publish_generated_columns = stored";
        }
        let mut sql = format!("CREATE PUBLICATION {name} WITH ({options});");
        if self.is_managed {
            sql += &format!(
                "{} COMMENT ON PUBLICATION {name} IS '{mark}';
                 CREATE PUBLICATION {inserts} WITH ({options}, publish = 'insert, truncate');
                 COMMENT ON PUBLICATION {inserts} IS {};",
                self.drop_helpers(),
                escape_literal(settings.prefix())
            );
        }
        if self.may_have_trigger(db).await? && settings.config.boolean(EVENT_TRIGGER) {
            sql += &format!(
                "CREATE SCHEMA {stem}; {};
                 CREATE EVENT TRIGGER {stem} ON ddl_command_end EXECUTE FUNCTION {stem}.publish();
                 ALTER EVENT TRIGGER {stem} ENABLE ALWAYS",
                self.define_function(settings)
            );
        }
        tracing::info!(publication = self.name, "creating a publication");
        db.run(&sql).await.map(drop)
    }

    /// Describes what `create` makes, or has made.
    pub(super) async fn objects(
        &self,
        db: &mut Connection,
        settings: &Settings,
    ) -> DbResult<Vec<String>> {
        let stem = &self.stem;
        let mut objects = vec![format!("the publication {}", self.name)];
        objects.extend(self.is_managed.then(|| format!("the publication {}", self.inserts())));
        if self.has_trigger(db, settings).await? {
            objects.push(format!("the schema {stem}, with the function publish"));
            objects.push(format!("the event trigger {stem}"));
        }
        Ok(objects)
    }

    /// Whether the event trigger exists, or `create` is going to make it.
    pub(super) async fn has_trigger(
        &self,
        db: &mut Connection,
        settings: &Settings,
    ) -> DbResult<bool> {
        Ok(match self.exists {
            true => !db.query(TRIGGER_BODY, &[&self.stem]).await?.is_empty(),
            false => self.may_have_trigger(db).await? && settings.config.boolean(EVENT_TRIGGER),
        })
    }

    async fn may_have_trigger(&self, db: &mut Connection) -> DbResult<bool> {
        let sql = "SELECT current_setting('is_superuser')::bool AND NOT pg_is_in_recovery()";
        Ok(self.is_managed && db.query_row(sql, &[]).await?.flag(0))
    }

    fn function_body(&self, settings: &Settings) -> String {
        let adds_tables = settings.config.string("publication.autocreate.mode") == "all_tables";
        expand(include_str!("trigger.sql"), "changes.pubname")
            .replace("{mark}", &format!("{MARK}{}", settings.slot))
            .replace("{inserts}", &self.inserts())
            .replace("{adds_tables}", &adds_tables.to_string())
    }

    fn define_function(&self, settings: &Settings) -> String {
        format!(
            "CREATE OR REPLACE FUNCTION {}.publish() RETURNS event_trigger LANGUAGE plpgsql
             SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off
             SET lock_timeout = '2s' AS {}",
            self.stem,
            escape_literal(&self.function_body(settings))
        )
    }

    /// Replaces the trigger of an earlier release or of other settings, or drops an unwanted one.
    pub(super) async fn update_trigger(
        &self,
        db: &mut Connection,
        settings: &Settings,
    ) -> DbResult<()> {
        if !self.may_have_trigger(db).await? {
            return Ok(());
        }
        let sql = match db.query_row(TRIGGER_BODY, &[&self.stem]).await?.get(0) {
            Some(_) if !settings.config.boolean(EVENT_TRIGGER) => self.drop_trigger(),
            Some(body) if body != self.function_body(settings) => self.define_function(settings),
            _ => return Ok(()),
        };
        db.run(&sql).await.map(drop)
    }

    fn drop_trigger(&self) -> String {
        let stem = &self.stem;
        format!("DROP FUNCTION IF EXISTS {stem}.publish() CASCADE; DROP SCHEMA IF EXISTS {stem};")
    }

    fn drop_helpers(&self) -> String {
        format!("{} DROP PUBLICATION IF EXISTS {};", self.drop_trigger(), self.inserts())
    }

    /// Removes what `create` made for a managed publication.
    pub(super) async fn remove(&self, db: &mut Connection) -> DbResult<()> {
        if self.is_managed {
            let name = escape_identifier(&self.name);
            db.run(&format!("{} DROP PUBLICATION IF EXISTS {name}", self.drop_helpers())).await?;
        }
        Ok(())
    }

    pub(super) async fn tables(
        &self,
        db: &mut Connection,
        settings: &Settings,
    ) -> DbResult<Vec<Listed>> {
        let schemas = match db.version {
            ..150_000 => "0",
            _ => "SELECT pnnspid FROM pg_publication_namespace JOIN pub ON pub.oid = pnpubid",
        };
        let sql = expand(TABLES, "$1").replace("{schemas}", schemas);
        let rows =
            db.query(&sql, &[&self.name, &self.inserts(), &self.via_root.to_string()]).await?;
        let listed = |row: &Row| Listed {
            oid: row.number(0),
            schema: row.text(1).to_owned(),
            name: row.text(2).to_owned(),
            quoted: row.text(3).to_owned(),
            is_partitioned: row.flag(4),
            is_logged: row.flag(5),
            has_identity: row.flag(6),
            declines_identity: row.flag(7),
            identity_lacks_key: row.flag(8),
            is_readable: row.flag(9),
            is_owned: row.flag(10),
            estimated_rows: row.number(11),
            is_published: row.flag(12),
            has_entry: row.flag(13),
            is_locked: row.flag(14),
            parts: Vec::new(),
            definition: Definition::default(),
            follows_migrations: settings.follows_migrations(row.text(1), row.text(2)),
            is_captured: settings.captures(row.text(1), row.text(2)),
            wants_snapshot: settings.snapshots(row.text(1), row.text(2)),
        };
        let mut tables: Vec<_> = rows.iter().map(listed).collect();
        route::load(db, self, &mut tables).await?;
        let read = tables.iter().filter(|it| !it.parts.is_empty()).map(|it| it.oid);
        let mut definitions = shape::definitions(db, self, read).await?;
        for table in &mut tables {
            table.definition = definitions.remove(&table.oid).unwrap_or_default();
        }
        Ok(tables)
    }

    /// The statements that give `table` its right place in the publications, if it lacks that.
    pub(super) fn correction(&self, table: &Listed) -> Option<String> {
        let alter = |name: &str, verb| {
            format!(
                "ALTER PUBLICATION {} {verb} TABLE ONLY {};",
                escape_identifier(name),
                table.quoted
            )
        };
        let is_wanted = self.adds_tables && table.is_captured && table.is_logged;
        // The trigger publishes excluded tables too. A snapshot makes up for it if one is renamed.
        let is_unwanted = self.is_managed && !table.is_captured && table.wants_snapshot;
        let mut sql = String::new();
        if is_unwanted && table.is_published {
            sql += &alter(&self.inserts(), "DROP");
        }
        if is_wanted && !table.is_published && (self.is_managed || table.has_identity) {
            sql += &alter(&self.inserts(), "ADD");
        }
        if self.is_managed && is_wanted && table.has_identity && !table.has_entry {
            sql += &alter(&self.name, "ADD");
        } else if self.is_managed && (is_unwanted || !table.has_identity) && table.has_entry {
            sql += &alter(&self.name, "DROP");
        }
        // The wait is longer than `deadlock_timeout`, after which autovacuum yields its lock.
        (table.is_owned && !sql.is_empty()).then(|| format!("SET LOCAL lock_timeout = '3s'; {sql}"))
    }
}
