//! The source: a snapshot of each captured table, then its changes from logical replication.
//!
//! ```text
//! scan ─► snapshot ─┐
//!                   ├─► table, column, codec ─► events ─► the runtime's transaction
//! slot ─► stream ─► decoder                      state ─┘
//! ```
//!
//! `state` has the invariant behind exactly-once delivery, `snapshot` says how it is kept, and
//! `route` finds the rows that have bypassed the stream. `shape` does that for migrations, and
//! `history` for restores and failovers.

mod catalog;
mod checks;
mod codec;
mod column;
mod decoder;
mod definitions;
mod events;
mod filter;
mod geometry;
mod hidden;
mod history;
mod literals;
mod mask;
mod order;
mod partitions;
mod publication;
mod resources;
mod review;
mod route;
mod rows;
mod scan;
mod schemas;
mod settings;
mod shape;
mod signal;
mod slot;
mod snapshot;
mod state;
mod stream;
mod table;
mod task;
mod topics;

use std::collections::BTreeMap;
use std::time::Duration;

use ottla_connect::{Config, Error, Problem, Progress, Result, Setting, Source, SourceContext};

pub(crate) use self::rows::{CapturedTable, SourceDatabase};
use self::settings::Settings;
pub use self::settings::request_definitions;
use self::slot::{Replication, Slot};
use self::snapshot::{Snapshot, Turns, WAITING};
use self::state::{Coverage, Position};
use self::task::Task;
use crate::endpoint::Endpoint;

const CLASS: &str = "io.debezium.connector.postgresql.PostgresConnector";
const READER_GRACE_SECONDS: u32 = 5;

/// Captures every change of PostgreSQL's tables, in Debezium's format.
pub struct PostgresSource;

/// The settings `connector.class` and `database.*` for a libpq or JDBC URL.
///
/// # Errors
/// The URL is malformed. The message does not repeat it.
pub fn source_config_from_url(url: &str) -> Result<BTreeMap<String, String>, String> {
    let Endpoint(mut parameters) = Endpoint::from_url(url)?;
    let user = parameters.entry("user".into()).or_insert_with(|| "postgres".into()).clone();
    parameters.entry("dbname".into()).or_insert(user);
    let settings = parameters.into_iter().map(|(name, value)| (format!("database.{name}"), value));
    Ok(settings.chain([("connector.class".to_owned(), CLASS.to_owned())]).collect())
}

impl Source for PostgresSource {
    const CLASSES: &'static [&'static str] = &[CLASS];
    const SETTINGS: &'static [Setting] = settings::SETTINGS;

    fn uses_setting(_: &Config, key: &str) -> bool {
        Setting::is_among(Self::SETTINGS, key)
            || crate::endpoint::is_parameter(key, &["database.", "driver."])
            || matches!(mask::Mask::of(key), Ok(Some(_)))
    }

    async fn verify_copy(request: ottla_connect::Verification) -> Result<serde_json::Value> {
        crate::verify::run(request).await
    }

    async fn validate(config: &Config) -> Vec<Problem> {
        checks::validate(config).await
    }

    async fn review(config: &Config) -> Result<serde_json::Value> {
        review::run(&Settings::new(config)?).await
    }

    async fn planned_resources(config: &Config) -> Result<Vec<String>> {
        resources::planned(&Settings::new(config)?).await
    }

    async fn remove_resources(config: &Config, has_offsets: bool) -> Result<Vec<String>> {
        resources::remove(&Settings::new(config)?, has_offsets).await
    }

    async fn run(config: &Config, context: &mut SourceContext) -> Result<()> {
        let mut settings = Settings::new(config).map_err(crate::error::invalid)?;
        settings.has_nullable_keys = crate::upgrade::mark_nullable_keys(context, settings.prefix());
        // `ottla connect wait` ends when a running task shows no progress for a second.
        context.progress(Some(Progress::new("checking the slot and the tables", 0, 0)));
        let mut task = Task::open(&settings, context).await?;
        let is_once = settings.snapshot_mode() == "initial_only";
        if !(is_once && task.state.position.finished) {
            Box::pin(start(&mut task)).await?;
            Box::pin(capture(&mut task, is_once)).await?;
            task.state.position.finished = true;
            task.state.commit(task.context).await?;
        }
        Slot::remove(&mut task.db, &settings.slot).await?;
        Ok(task.publication.remove(&mut task.db).await?)
    }
}

/// Alternates between snapshots and the stream. Returns only if `is_once`.
async fn capture(task: &mut Task<'_>, is_once: bool) -> Result<()> {
    signal::read_setting(task).await?;
    let mut turns = Turns::default();
    loop {
        if task.review().await? {
            Snapshot::take(task).await?.run(task, &mut turns).await?;
            if task.state.position.has_streamed {
                continue;
            }
            task.state.abandon_cursor();
        }
        turns = Turns::default();
        task.context.progress(None);
        if is_once {
            return Ok(());
        }
        task.state.position.has_streamed = true;
        stream::run(task, None).await?;
    }
}

/// The slot, if it exists. A connector without offsets has never streamed, so a lasting reader is
/// another connector. A retry would take that one's slot at its next pause.
async fn idle_slot(task: &mut Task<'_>) -> Result<Option<Slot>> {
    let name = &task.settings.slot;
    let message = format!("the slot {name} is in use: each connector needs its own slot.name");
    for _ in 0..READER_GRACE_SECONDS {
        match Slot::find(&mut task.db, name).await? {
            Some(slot) if slot.is_active => {
                // A slot without a position is still being created, perhaps by a predecessor.
                if task.state.position.lsn != 0 || slot.confirmed_lsn == 0 {
                    return Err(Error::retriable(message));
                }
            }
            slot => return Ok(slot),
        }
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
    Err(Error::fatal(message))
}

/// Makes sure that the slot continues where the offsets end, or starts from the beginning.
async fn start(task: &mut Task<'_>) -> Result<()> {
    let (name, mode) = (&task.settings.slot, task.settings.snapshot_mode());
    let mut replication = Replication::open(task.settings).await?;
    let slot = idle_slot(task).await?;
    task.publication.update_trigger(&mut task.db, task.settings).await?;
    let position = &mut task.state.position;
    if position.lsn == 0 {
        return begin(task, replication, slot).await;
    }
    // These offsets are Debezium's or an operator's, and the snapshot is behind them.
    let is_adopted = position.system.is_empty();
    if is_adopted {
        position.system.clone_from(&replication.system);
    }
    if let Some(slot) = slot.as_ref().filter(|it| replication.gap(Some(it), position).is_none()) {
        if replication.is_standby && replication.flushed_lsn < position.lsn {
            return Err(Error::retriable("this standby is behind the connector's offsets"));
        }
        if history::has_diverged(task, &mut replication, slot).await? {
            task.state.position.history.has_diverged = true;
            task.state.commit(task.context).await?;
        }
    }
    let position = &task.state.position;
    if let Some(reason) = replication.gap(slot.as_ref(), position) {
        if mode == "when_needed" || signal::is_pending(task).await? {
            tracing::warn!("the replication slot {name} {reason}: taking a new snapshot");
            return begin(task, replication, slot).await;
        }
        // A request that names no captured table gets its answer.
        signal::read_setting(task).await?;
    }
    task.check_slot(&replication).await?;
    history::adopt(task, &replication);
    replication.close().await;
    if !task.publication.exists {
        return Err(Error::fatal(format!(
            "the publication {} no longer exists, so changes may be missing: for a new snapshot, \
             stop the connector and delete its offsets",
            task.publication.name
        )));
    }
    let tables = task.tables().await?;
    task.follow_routes(tables.iter().filter(|it| !it.is_locked)).await?;
    let repeats = mode == "always" && !tables.iter().any(|it| task.needs_snapshot(it));
    for table in &tables {
        let is_read = table.is_captured && table.is_published;
        if is_read && repeats && table.wants_snapshot {
            task.state.cover(table.oid, Coverage::Stale);
        } else if is_adopted && task.state.coverage(table.oid).is_none() {
            match is_read {
                true => {
                    task.state.complete(table);
                    task.state.topics.note_record(table.label(), table.oid);
                }
                false => task.state.cover(table.oid, Coverage::Missing),
            }
        }
    }
    Ok(())
}

/// The first start. The publication comes before the slot, which decodes with the catalog of the
/// time of each change.
async fn begin(
    task: &mut Task<'_>,
    mut replication: Replication,
    mut slot: Option<Slot>,
) -> Result<()> {
    let settings = task.settings;
    if !task.publication.exists {
        if settings.config.string("publication.autocreate.mode") == "disabled" {
            return Err(Error::fatal(format!("create the publication {}", task.publication.name)));
        }
        task.publication.create(&mut task.db, settings).await?;
    }
    let tables = task.tables().await?;
    for sql in tables.iter().filter_map(|it| task.publication.correction(it)) {
        task.db.run(&sql).await?;
    }
    if slot.take_if(|it| it.is_invalid).is_some() {
        Slot::remove(&mut task.db, &settings.slot).await?;
    }
    task.context.progress(Some(Progress::new(WAITING, 0, 0)));
    let exported = match slot {
        Some(_) => replication.export().await?,
        None => replication.create_slot(settings).await?,
    };
    // Without a snapshot, the changes that an existing slot holds are all that a table gets.
    let needs_backlog =
        task.publication.exists && tables.iter().any(|it| it.is_captured && !it.wants_snapshot);
    let lsn = slot.filter(|_| needs_backlog).map_or(exported.lsn, |it| it.confirmed_lsn);
    // The offsets were deleted, and the topics still have the rows of the earlier run.
    if task.state.position.lsn == 0 && task.publication.exists && task.publication.is_managed {
        for table in tables.iter().filter(|it| it.is_captured && it.is_published) {
            task.state.topics.note_record(table.label(), table.oid);
        }
    }
    if task.state.position.lsn != 0 {
        // The snapshot closes the gap for the tables that it reads.
        tables.iter().for_each(|it| task.state.topics.note_gap(it.label()));
    }
    let mut signals = task.state.position.signals.clone();
    if task.state.position.lsn == 0 {
        signals.request = settings.config.get(settings::REQUEST).map(str::to_owned);
    }
    let system = replication.system.clone();
    task.state.reset(Position { lsn, system, signals, ..Position::default() });
    history::adopt(task, &replication);
    let snapshot = Snapshot::import(task, replication, &exported).await?;
    snapshot.tables.iter().for_each(|it| task.state.cover(it.oid, Coverage::Missing));
    signal::read_setting(task).await?;
    task.state.checkpoint(task.context).await?;
    snapshot.run(task, &mut Turns::default()).await
}
