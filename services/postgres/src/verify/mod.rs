//! Compares captured tables with their topics, or with a sink's tables, while writes go on.
//!
//! For each table, it notes the offsets that the copy has reached, and then reads both sides. A row
//! may rightly differ only if the topic has a change of it after those offsets. So if any row
//! differs, it waits until the source has sent all that the reads can have seen, and looks there.

mod definitions;
mod ledger;
mod plan;
mod rows;

use std::cell::RefCell;
use std::pin::Pin;
use std::time::Duration;

use ottla_connect::{Error, Record, Result, Verification};
use serde::Serialize;
use serde_json::{Value as Json, json};
use tokio::time::{Instant, sleep, sleep_until};

use self::ledger::{Difference, Ledger, Operation, Tally};
use self::plan::Plan;
use self::rows::{Event, Rows};
use crate::connection::{Connection, Row};
use crate::cutoff::{Cutoff, Stamp, header};
use crate::definition;
use crate::placeholder::{self, Placeholder};
use crate::sink::SinkDatabase;
use crate::source::{CapturedTable, SourceDatabase};

/// A connector that makes no progress for this long counts as stalled.
const STALL_TIMEOUT: Duration = Duration::from_secs(30);
const SHORT_STALL_TIMEOUT: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// An asynchronous commit is visible before it is flushed, for up to three `wal_writer_delay`s.
const FLUSH_DELAY: Duration = Duration::from_millis(700);

#[derive(Default, Serialize)]
struct Report {
    table: String,
    copy: String,
    rows: u64,
    different: u64,
    changing: u64,
    differences: Vec<Json>,
    /// How the definition of the sink's table differs.
    definition_differences: Vec<String>,
    ignored_columns: Vec<String>,
    /// Why the comparison failed, or why its differences may not be the copy's fault.
    problem: Option<String>,
    #[serde(skip)]
    should_repeat: bool,
}

impl Report {
    fn new(plan: &Plan, tally: Tally, problem: Option<&str>) -> Self {
        let fields = Vec::from_iter(plan.fields());
        let describe = |(key, difference): (String, Difference)| match difference {
            Difference::Missing => json!({ "key": key, "kind": "missing" }),
            Difference::Extra => json!({ "key": key, "kind": "extra" }),
            Difference::Columns(indexes) => {
                let columns = Vec::from_iter(indexes.iter().filter_map(|it| fields.get(*it)));
                json!({ "key": key, "kind": "unequal", "columns": columns })
            }
        };
        Self {
            table: String::new(),
            copy: plan.copy.clone(),
            rows: tally.rows,
            different: tally.different,
            changing: tally.changing,
            differences: tally.examples.into_iter().map(describe).collect(),
            definition_differences: Vec::new(),
            ignored_columns: plan.ignored_fields(),
            problem: problem.map(str::to_owned),
            // A copy that was far behind has caught up by now.
            should_repeat: problem == Some(RELOADED) || tally.changing * 100 > tally.rows,
        }
    }
}

const RELOADED: &str = "a snapshot or a truncate was under way: verify again";
const SOURCE_STALLED: &str = "the source is not streaming, so the copy may only be behind";
const SINK_STALLED: &str = "the sink is not writing, so the copy may only be behind";
const EXPIRED: &str = "the topic's oldest records have been deleted";

struct Verifier {
    request: Verification,
    source: SourceDatabase,
    sink: Option<SinkDatabase>,
    /// Shortened once a connector has stalled, so that not every table waits long for it.
    patience: Duration,
    /// Until when a definition may still be on its way; `None` before the first that differs.
    definitions_due: Option<Instant>,
}

/// The future is boxed so that this crate compiles it.
pub(crate) fn run(request: Verification) -> Pin<Box<dyn Future<Output = Result<Json>>>> {
    Box::pin(compare_all(request))
}

async fn compare_all(request: Verification) -> Result<Json> {
    let mut source = SourceDatabase::open(&request).await?;
    let mut parents = source.parents().await?;
    parents.retain(|_, _| request.sink.is_some());
    let names = source.names();
    let qualify = |it: &String| if it.contains('.') { it.clone() } else { format!("public.{it}") };
    let wanted = Vec::from_iter(request.tables.iter().map(qualify));
    if let Some(name) = wanted.iter().find(|it| !names.contains(it) && !parents.contains_key(*it)) {
        return Err(Error::fatal(format!("the source captures no table {name}")));
    }
    let sink = open_sink(&request).await?;
    let mut verifier =
        Verifier { request, source, sink, patience: STALL_TIMEOUT, definitions_due: None };
    let mut reports = Vec::new();
    let mut not_copied = Vec::new();
    for (index, table) in names.into_iter().enumerate() {
        if !wanted.is_empty() && !wanted.contains(&table) {
            continue;
        }
        let mut outcome = verifier.compare(index).await;
        if matches!(&outcome, Ok(Some(report)) if report.should_repeat) {
            outcome = verifier.compare(index).await;
        }
        match outcome {
            Ok(Some(report)) => reports.push(Report { table, ..report }),
            Ok(None) if wanted.is_empty() => not_copied.push(table),
            Ok(None) => return Err(Error::fatal(format!("the connectors do not copy {table}"))),
            Err(error) => {
                reports.push(Report {
                    table,
                    problem: Some(error.to_string()),
                    ..Report::default()
                });
                // A query may still be sending rows.
                verifier.source.reconnect().await?;
                verifier.sink = open_sink(&verifier.request).await?;
            }
        }
    }
    // Only a mirror promises the definitions. For another sink, their differences are notes.
    let is_mirror = verifier.sink.as_ref().is_some_and(SinkDatabase::takes_definitions);
    parents.retain(|name, _| is_mirror && (wanted.is_empty() || wanted.contains(name)));
    for (table, event) in parents {
        reports.extend(verifier.compare_definition(&event).await?.map(|it| Report { table, ..it }));
    }
    if reports.is_empty() {
        return Err(Error::fatal("the connectors copy no table"));
    }
    let is_equal = reports.iter().all(|it| {
        it.different == 0
            && it.problem.is_none()
            && (it.definition_differences.is_empty() || !is_mirror)
    });
    Ok(json!({ "equal": is_equal, "tables": reports, "not_copied": not_copied }))
}

async fn open_sink(request: &Verification) -> Result<Option<SinkDatabase>> {
    if let Some(sink) = &request.sink {
        return SinkDatabase::open(sink.config()).await.map(Some);
    }
    let config = request.source.config();
    if config.string("value.converter.decimal.format").eq_ignore_ascii_case("numeric") {
        return Err(Error::fatal("topics with decimal.format=NUMERIC cannot be compared"));
    }
    Ok(None)
}

async fn scan(
    db: &mut Connection,
    sql: Option<&str>,
    mut visit: impl FnMut(Row) -> Result<()>,
) -> Result<()> {
    let Some(sql) = sql else { return Ok(()) };
    db.start_query(sql, [])?;
    while let Some(row) = db.next_row().await? {
        visit(row)?;
    }
    Ok(())
}

/// Waits until `remaining` gives zero. False if it has stopped falling.
async fn catch_up(
    patience: &mut Duration,
    mut remaining: impl AsyncFnMut() -> Result<u64>,
) -> Result<bool> {
    let mut least = u64::MAX;
    let mut moved_at = Instant::now();
    loop {
        match remaining().await? {
            0 => return Ok(true),
            amount if amount < least => {
                least = amount;
                moved_at = Instant::now();
            }
            _ if moved_at.elapsed() > *patience => {
                *patience = SHORT_STALL_TIMEOUT;
                return Ok(false);
            }
            _ => {}
        }
        sleep(POLL_INTERVAL).await;
    }
}

impl Verifier {
    async fn compare(&mut self, index: usize) -> Result<Option<Report>> {
        let table = self.source.table(index).await?;
        let definition = self.compare_definition(&table.definition).await?.unwrap_or_default();
        let report = self.compare_rows(table).await?;
        Ok(report
            .map(|it| Report { definition_differences: definition.definition_differences, ..it }))
    }

    async fn compare_rows(&mut self, table: CapturedTable) -> Result<Option<Report>> {
        let Some(plan) = Plan::new(table, &mut self.request, self.sink.as_mut()).await? else {
            return Ok(None);
        };
        let placeholder = Placeholder::new(self.request.source.config().string(placeholder::KEY));
        let mut rows = Rows::new(plan, placeholder);
        let topic = rows.plan.topic.clone();
        let query = rows.plan.query();
        let mut reached = self.request.source.end_offsets(&topic).await?;
        let mut problem = None;
        if let Some(sink) = &mut self.sink {
            if !reached.is_empty() {
                let name = self.request.source.stored_name(&topic).await?;
                reached = sink.offsets(&name, reached.len()).await?;
            }
            let copy_query = rows.plan.copy_query.clone();
            let rows = RefCell::new(&mut rows);
            let expect = |row| rows.borrow_mut().add_text(Operation::Expect, row);
            let add = |row| rows.borrow_mut().add_text(Operation::Add, row);
            let table = scan(&mut self.source.db, Some(&query), expect);
            let copy = scan(&mut sink.db, copy_query.as_deref(), add);
            tokio::try_join!(table, copy)?;
        } else {
            let starts = self.request.source.start_offsets(&topic).await?;
            problem = starts.iter().any(|it| *it > 0).then_some(EXPIRED);
            self.replay(&mut rows, &starts, &reached).await?;
            scan(&mut self.source.db, Some(&query), |row| rows.expect_fields(row)).await?;
        }
        let read_at = Instant::now();
        let mut tally = rows.ledger.tally()?;
        if tally.different == 0 {
            return Ok(Some(Report::new(&rows.plan, tally, None)));
        }
        sleep_until(read_at + FLUSH_DELAY).await;
        let obstacle = self.mark_later_changes(&mut rows, &reached).await?;
        if obstacle.is_none() {
            tally = rows.ledger.tally()?;
        }
        let problem = obstacle.or(problem.filter(|_| tally.different > 0));
        Ok(Some(Report::new(&rows.plan, tally, problem)))
    }

    /// Enters the rows that the topic has up to `ends` into the empty ledger.
    async fn replay(&mut self, rows: &mut Rows, starts: &[i64], ends: &[i64]) -> Result<()> {
        let topic = rows.plan.topic.clone();
        let mut cutoff = Cutoff::default();
        // Truncates are in partition 0, which is read first.
        let mut visit = |record: &Record| {
            let event = Event::of(record);
            let stamp = Stamp::of(record, event.source);
            if rows.is_foreign(&event) {
                return Err(Error::fatal("its topic also holds another table"));
            } else if cutoff.supersedes(stamp) || header(record, definition::HEADER).is_some() {
                return Ok(());
            }
            if stamp.generation > cutoff.generation {
                cutoff = Cutoff::of_generation(stamp.generation);
                rows.ledger = Ledger::default();
            }
            if !event.is_truncate {
                rows.replay(&event)?;
            } else if !stamp.is_snapshot {
                cutoff.truncate(stamp);
                rows.ledger = Ledger::default();
            }
            Ok(())
        };
        self.request.source.read(&topic, starts, ends, &mut visit).await.map(drop)
    }

    /// Marks the rows that have changed after `reached`, and waits until the copy has these
    /// changes. Returns what has prevented that.
    async fn mark_later_changes(
        &mut self,
        rows: &mut Rows,
        reached: &[i64],
    ) -> Result<Option<&'static str>> {
        let Self { request, source, sink, patience, .. } = self;
        let Some(goal) = source.progress().await? else { return Ok(Some(SOURCE_STALLED)) };
        let source_lag = async || -> Result<u64> {
            let confirmed = source.progress().await?.map_or(0, |it| it.confirmed_lsn);
            Ok(goal.flushed_lsn.saturating_sub(confirmed))
        };
        if !catch_up(patience, source_lag).await? {
            return Ok(Some(SOURCE_STALLED));
        }
        let topic = rows.plan.topic.clone();
        let ends = request.source.end_offsets(&topic).await?;
        let mut is_reloaded = false;
        let mut visit = |record: &Record| {
            let event = Event::of(record);
            if rows.is_foreign(&event) || header(record, definition::HEADER).is_some() {
                return Ok(());
            }
            let stamp = Stamp::of(record, event.source);
            is_reloaded |= event.is_truncate || stamp.is_snapshot || stamp.is_stale;
            rows.touch(&event)
        };
        let goals = request.source.read(&topic, reached, &ends, &mut visit).await?;
        if let Some(sink) = sink.as_mut().filter(|_| !goals.is_empty()) {
            let name = request.source.stored_name(&topic).await?;
            let sink_lag = async || -> Result<u64> {
                let offsets = sink.offsets(&name, goals.len()).await?;
                Ok(goals.iter().zip(offsets).map(|(goal, at)| (goal - at).max(0) as u64).sum())
            };
            if !catch_up(patience, sink_lag).await? {
                return Ok(Some(SINK_STALLED));
            }
        }
        Ok(is_reloaded.then_some(RELOADED))
    }
}
