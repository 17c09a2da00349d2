//! What the source needs from the server, the role and the tables, each with its cure.

use std::collections::BTreeMap;

use ottla_connect::{Config, Problem};

use super::publication::{Listed, Publication};
use super::scan::{ATTRIBUTES, relation};
use super::settings::{MIGRATIONS, MigrationMode, NAMING, SIGNAL_TABLE, Settings, UNICODE_NAMING};
use super::slot::{Replication, Slot};
use super::state::State;
use super::table::Table;
use crate::connection::Connection;
use crate::error::{DbError, DbResult, LOGIN_FAILURE, TLS_FAILURE};

const HOST: &str = "database.hostname";
const USER: &str = "database.user";
const TABLES: &str = "table.include.list";
const VIA_ROOT: &str = "publish.via.partition.root";
/// The most tables that one report names.
pub(super) const MAX_FINDINGS: usize = 20;

const SERVER: &str = "
    SELECT current_setting('server_version_num'), current_setting('wal_level'),
        has_database_privilege(current_database(), 'CREATE'), quote_ident(current_user),
        quote_ident(current_database()),
        current_setting('max_replication_slots')::int
            > (SELECT count(*) FROM pg_replication_slots)";

/// Checks a configuration without changing the database.
pub(super) async fn validate(config: &Config) -> Vec<Problem> {
    let settings = match Settings::new(config) {
        Ok(settings) => settings,
        Err(problem) => return vec![problem],
    };
    let checked = async {
        let mut db = settings.connect(&[]).await?;
        let problems = problems(&mut db, &settings).await;
        db.close().await;
        problems
    };
    checked.await.unwrap_or_else(|error: DbError| {
        let key = match &*error.code {
            LOGIN_FAILURE => "database.password",
            TLS_FAILURE => "database.sslmode",
            "28000" | "42501" => USER,
            "3D000" => "database.dbname",
            _ => HOST,
        };
        vec![Problem::new(key, error)]
    })
}

async fn problems(db: &mut Connection, settings: &Settings) -> DbResult<Vec<Problem>> {
    let server = db.query_row(SERVER, &[]).await?;
    let (version, role) = (server.number::<u32>(0) / 10_000, server.text(3));
    if version < 13 {
        return Ok(vec![Problem::new(HOST, "the source needs PostgreSQL 13 or later")]);
    }
    let mut problems = Vec::new();
    let mut report = |key, message: &str| problems.push(Problem::new(key, message));
    if server.text(1) != "logical" {
        let cure = "run ALTER SYSTEM SET wal_level = logical, and restart PostgreSQL";
        report(HOST, &format!("wal_level is {}: {cure}", server.text(1)));
    }
    if version < 17 && settings.config.boolean("slot.failover") {
        report("slot.failover", "this needs PostgreSQL 17 or later: remove it");
    }
    match Replication::open(settings).await {
        Ok(replication) => replication.close().await,
        Err(error) if error.is(&["42501"]) => {
            report(USER, &format!("the role may not replicate: run ALTER ROLE {role} REPLICATION"));
        }
        Err(error) if error.is(&["08P01"]) => {
            report(HOST, &format!("{error}: give the address of the server, not that of a pooler"));
        }
        Err(error) => report(HOST, &error.to_string()),
    }
    let slot = Slot::find(db, &settings.slot).await?;
    let is_new = slot.is_none();
    match slot {
        Some(slot) if !slot.is_suitable => {
            report("slot.name", "this slot is for another database or plug-in: choose another name")
        }
        None if !server.flag(5) => {
            report("slot.name", "no slot is free: drop one, or raise max_replication_slots")
        }
        _ => {}
    }
    let publication = Publication::find(db, settings).await?;
    if let Some(prefix) = &publication.other_owner {
        let cure = format!("choose another name, or drop the publication {}", publication.name);
        report("slot.name", &format!("this slot belongs to the topic.prefix {prefix}: {cure}"));
    }
    if !publication.exists && settings.config.string("publication.autocreate.mode") == "disabled" {
        report(
            "publication.name",
            "create this publication, or change publication.autocreate.mode",
        );
    } else if !publication.exists && !server.flag(2) {
        let cure = format!("run GRANT CREATE ON DATABASE {} TO {role}", server.text(4));
        report(USER, &format!("the role may not create the publication: create it, or {cure}"));
    }
    // Masks and column lists that name the root would not apply to the partitions' own topics.
    if settings.config.boolean(VIA_ROOT) && !publication.via_root {
        let cure = "set its publish_via_partition_root, or remove this";
        report(VIA_ROOT, &format!("the publication {} says otherwise: {cure}", publication.name));
    }
    problems.extend(table_problems(db, settings, &publication, role, is_new).await?);
    Ok(problems)
}

async fn table_problems(
    db: &mut Connection,
    settings: &Settings,
    publication: &Publication,
    role: &str,
    is_new: bool,
) -> DbResult<Vec<Problem>> {
    let tables = publication.tables(db, settings).await?;
    let obstacles = tables.iter().filter_map(|table| obstacle(table, publication, role));
    let mut problems = Vec::from_iter(obstacles.take(MAX_FINDINGS));
    let is_read = |it: &&Listed| it.is_captured && (it.is_published || publication.adds_tables);
    // A connector that has run must stay configurable, and its status has the same text.
    if is_new {
        let shared = shared_topics(tables.iter().filter(is_read), settings).into_iter();
        problems.extend(shared.take(MAX_FINDINGS).map(|it| Problem::new(NAMING, it)));
    }
    for table in tables.iter().filter(|_| settings.hides_columns()).filter(is_read) {
        let relation = relation(table, &db.query(ATTRIBUTES, &[&table.oid.to_string()]).await?);
        let conflict = Table::load(db, &relation, settings).await?.conflict;
        problems.extend(conflict.filter(|_| problems.len() < MAX_FINDINGS));
    }
    Ok(problems)
}

/// Names the tables whose rows would mix in one topic.
pub(super) fn shared_topics<'a>(
    tables: impl Iterator<Item = &'a Listed>,
    settings: &Settings,
) -> Vec<String> {
    let mut owners = BTreeMap::new();
    let shared = tables.filter_map(|table| {
        let topic = settings.table_topic(&table.schema, &table.name);
        let other = owners.insert(topic.clone(), &table.quoted)?;
        Some(format!(
            "{other} and {} share the topic {topic}: exclude one, or set {NAMING}={UNICODE_NAMING}",
            table.quoted
        ))
    });
    shared.collect()
}

/// Names the entries of the settings that match none of the `captured` tables.
pub(super) fn idle_entries(captured: &[Listed], settings: &Settings) -> Vec<String> {
    let paths = Vec::from_iter(captured.iter().map(Listed::path));
    let schemas = Vec::from_iter(captured.iter().map(|it| it.schema.clone()));
    let mut warnings = Vec::new();
    for entry in settings.tables.include.unmatched(&paths) {
        warnings.push(format!(
            "{entry} in {TABLES} captures nothing: write SCHEMA.TABLE. A partitioned table has \
             its own name with {VIA_ROOT}=true, and otherwise those of its partitions"
        ));
    }
    for entry in settings.schemas.include.unmatched(&schemas) {
        warnings.push(format!("{entry} in schema.include.list captures nothing"));
    }
    if let Some(name) = settings.signal_table.as_ref().filter(|it| !paths.contains(it)) {
        warnings.push(format!("the table {name} in {SIGNAL_TABLE} does not exist"));
    }
    if captured.is_empty() && warnings.is_empty() {
        warnings.push("no table is captured".to_owned());
    }
    warnings
}

fn identity_cure(table: &Listed) -> String {
    format!(
        "{0} has no replica identity, so its updates and deletes cannot be captured: add a \
         primary key that is neither deferrable nor generated, run \
         ALTER TABLE {0} REPLICA IDENTITY FULL (or NOTHING, to capture only \
         inserts), or name it in table.exclude.list. From PostgreSQL 18 on, FULL does not count \
         with a generated column that is virtual or outside publish_generated_columns",
        table.quoted
    )
}

/// What keeps the connector from starting to capture `table`.
fn obstacle(table: &Listed, publication: &Publication, role: &str) -> Option<Problem> {
    let (name, is_added) = (&table.quoted, publication.adds_tables && !table.is_published);
    if !table.is_captured || !table.is_logged || !(is_added || table.is_published) {
        None
    } else if is_added && !table.has_identity && !table.declines_identity {
        Some(Problem::new(TABLES, identity_cure(table)))
    } else if is_added && !table.is_owned {
        let cure = format!("grant the owner's role to {role}, or create the publication yourself");
        Some(Problem::new(USER, format!("only its owner may publish {name}: {cure}")))
    } else if table.wants_snapshot && !table.is_readable {
        let cure = "with USAGE on its schema, and BYPASSRLS if it has row security";
        let message = format!("the snapshot needs GRANT SELECT ON {name} TO {role}, {cure}");
        Some(Problem::new(USER, message))
    } else {
        None
    }
}

/// What the operator of a running connector should know about a captured table.
pub(super) fn warning(
    table: &Listed,
    publication: &Publication,
    settings: &Settings,
) -> Option<String> {
    let name = &table.quoted;
    if let Some(problem) = obstacle(table, publication, settings.endpoint.get("user")) {
        Some(problem.message)
    } else if !table.is_logged {
        Some(format!("{name} is unlogged, so it is not captured"))
    } else if !table.is_published {
        let is_expected = publication.adds_tables || settings.config.get(TABLES).is_some();
        is_expected.then(|| format!("{name} is not in the publication {}", publication.name))
    } else if table.parts.iter().any(|it| !it.is_logged) {
        Some(format!("{name} has an unlogged or foreign partition, whose changes are not captured"))
    } else if !table.has_identity && !table.declines_identity {
        Some(identity_cure(table))
    } else {
        let cure = "its deletes have no key: use REPLICA IDENTITY DEFAULT or FULL";
        table
            .identity_lacks_key
            .then(|| format!("the identity of {name} lacks the primary key, so {cure}"))
    }
}

/// Why the topic of a published table differs from it, if no snapshot is about to end that.
pub(super) fn difference(table: &Listed, state: &State, settings: &Settings) -> Option<String> {
    let name = &table.quoted;
    if !state.due(table).is_empty() {
        return match (table.is_readable, table.is_locked) {
            (false, _) => Some(format!("{name} needs a snapshot, but the role may not read it")),
            (_, true) => Some(format!("the snapshot of {name} waits for a lock")),
            _ => None,
        };
    }
    let topic = state.topics.get(table.label())?;
    let is_strict = settings.migration_mode != MigrationMode::Ignore;
    let cure = || {
        let command = format!("ottla connect snapshot {} {}", settings.config.name(), table.path());
        format!("run `{command}`, or set {MIGRATIONS}=ignore")
    };
    if state.migration(table.oid, &table.definition).is_some() {
        Some(format!("a migration has changed the rows of {name} without events: {}", cure()))
    } else if topic.has_gap && is_strict {
        Some(format!(
            "{name} has lost a partition or was unpublished for a time, so its topic may lack \
             deletes: {}",
            cure()
        ))
    } else if state.partitions.has_new_file(table) && is_strict {
        Some(format!(
            "a partition of {name} was truncated or rewritten, so its topic may lack deletes: {}",
            cure()
        ))
    } else if topic.is_empty && is_strict {
        Some(format!(
            "{name} is empty, which its topic does not say: that needs \
             skipped.operations=none and ottla.snapshot.truncate=true"
        ))
    } else {
        let is_wanted = |it: &&String| settings.columns.allows(&format!("{}.{it}", table.path()));
        let column = table.definition.unsent.iter().find(is_wanted)?;
        Some(format!(
            "PostgreSQL sends no changes of the generated column {column} of {name}: name it in \
             column.exclude.list"
        ))
    }
}
