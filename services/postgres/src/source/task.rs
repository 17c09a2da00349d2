//! What the snapshot and the stream share, and the periodic review of the database's tables.

use std::collections::BTreeSet;
use std::rc::Rc;

use ottla_connect::{Error, Result, SourceContext};

use super::checks::{self, MAX_FINDINGS};
use super::definitions::{self, Definitions};
use super::order::Order;
use super::publication::{Listed, Publication};
use super::route;
use super::settings::{MigrationMode, Settings};
use super::signal;
use super::slot::{Replication, Slot};
use super::state::{Coverage, State};
use super::stream::Session;
use crate::connection::Connection;

const END_OF_LOG: &str = "SELECT CASE WHEN pg_is_in_recovery() THEN pg_last_wal_replay_lsn() \
    ELSE pg_current_wal_insert_lsn() END - '0/0'";

/// Tables that no longer exist. Their changes can arrive until the stream has reached `lsn`.
struct Dropped {
    lsn: u64,
    tables: BTreeSet<u32>,
}

pub(super) struct Task<'a> {
    pub(super) settings: &'a Settings,
    pub(super) context: &'a mut SourceContext,
    pub(super) db: Connection,
    pub(super) publication: Publication,
    pub(super) state: State,
    /// The stream's connection between two of its turns.
    pub(super) session: Option<Box<Session>>,
    /// The order of the cursor's table, without which its changes cannot be streamed.
    pub(super) order: Option<Rc<Order>>,
    pub(super) signal_failure: Option<String>,
    pub(super) definitions: Definitions,
    dropped: Option<Dropped>,
    warnings: Vec<String>,
}

impl<'a> Task<'a> {
    pub(super) async fn open(
        settings: &'a Settings,
        context: &'a mut SourceContext,
    ) -> Result<Self> {
        context.keep_order();
        let state = State::load(context, settings.prefix())?;
        let mut db = settings.connect(&[]).await?;
        let publication = Publication::find(&mut db, settings).await?;
        Ok(Self {
            settings,
            context,
            db,
            publication,
            state,
            session: None,
            order: None,
            signal_failure: None,
            definitions: Definitions::default(),
            dropped: None,
            warnings: Vec::new(),
        })
    }

    /// Fails unless the slot has every change after the position.
    pub(super) async fn check_slot(&mut self, replication: &Replication) -> Result<()> {
        let name = &self.settings.slot;
        let slot = Slot::find(&mut self.db, name).await?;
        let Some(reason) = replication.gap(slot.as_ref(), &self.state.position) else {
            return Ok(());
        };
        let message = format!("the replication slot {name} {reason}, so changes may be missing");
        Err(match self.settings.snapshot_mode() {
            "when_needed" => Error::retriable(message),
            _ => Error::needing_snapshot(format!(
                "{message}: for a new snapshot of all tables, run `ottla connect snapshot {} \
                 TABLE`, stop the connector and delete its offsets, or set \
                 snapshot.mode=when_needed",
                self.settings.config.name()
            )),
        })
    }

    pub(super) async fn tables(&mut self) -> Result<Vec<Listed>> {
        Ok(self.publication.tables(&mut self.db, self.settings).await?)
    }

    pub(super) fn needs_snapshot(&self, table: &Listed) -> bool {
        table.is_readable && !self.state.due(table).is_empty()
    }

    /// Whether the stream may run although a snapshot is due.
    pub(super) fn can_stream(&self) -> bool {
        let position = &self.state.position;
        position.has_streamed && (position.cursor.is_none() || self.order.is_some())
    }

    /// Records each route and shape that needs no snapshot. The parts with others stay due.
    pub(super) async fn follow_routes(
        &mut self,
        tables: impl Iterator<Item = &Listed>,
    ) -> Result<()> {
        let ignores_migrations = self.settings.migration_mode == MigrationMode::Ignore;
        for table in tables.filter(|it| !it.parts.is_empty()) {
            if !matches!(self.state.coverage(table.oid), Some(Coverage::Complete(_))) {
                continue;
            }
            self.state.compare(table, ignores_migrations);
            let (new, mut due) = (self.state.uncovered(table), Vec::new());
            if !new.is_empty() {
                due = route::unproven(&mut self.db, &self.publication, table, &new).await?;
            }
            let followed = table.parts.iter().filter(|it| !due.contains(&it.oid));
            followed.for_each(|it| self.state.follow(it));
        }
        Ok(())
    }

    /// Notes and publishes added tables, and says whether a snapshot should start now.
    pub(super) async fn review(&mut self) -> Result<bool> {
        signal::read_topic(self).await?;
        let mut tables = self.tables().await?;
        let Publication { adds_tables, has_new_tables, .. } = self.publication;
        for table in &tables {
            let is_stream_only = table.is_captured && !table.wants_snapshot;
            let complete = Coverage::Complete(table.label());
            let coverage = match self.state.coverage(table.oid) {
                Some(Coverage::Stale) => Coverage::Stale,
                // A new table's rows are changes, which were written before it is published.
                None if is_stream_only && !table.is_published && adds_tables => Coverage::Stale,
                _ if is_stream_only => complete,
                None if table.is_published && (has_new_tables || !table.has_entry) => complete,
                // The stream may still bring its changes from before it left an ancestor or schema.
                None if !table.is_published && !has_new_tables && !adds_tables => continue,
                None | Some(Coverage::Missing) => Coverage::Missing,
                Some(it) if table.is_published && (it == complete || !table.is_captured) => it,
                Some(Coverage::Complete(_)) => Coverage::Stale,
            };
            self.state.cover(table.oid, coverage);
        }
        self.forget_dropped(&tables).await?;
        self.state.topics.prune(&tables);
        let mut warnings = Vec::from_iter(self.signal_failure.clone());
        let corrections: Vec<_> =
            tables.iter().filter_map(|it| self.publication.correction(it)).collect();
        if !corrections.is_empty() {
            // After a crash, a published table that the offsets do not list would pass for new.
            self.state.commit(self.context).await?;
            for sql in corrections {
                let failure = self.db.run(&sql).await.err();
                warnings.extend(failure.map(|it| format!("cannot alter the publication: {it}")));
            }
            tables = self.tables().await?;
        }
        tables.retain(|it| it.is_captured);
        self.state.hidden.review(&mut self.db, self.settings, &tables).await?;
        self.state.retain_routes(&tables);
        self.follow_routes(tables.iter().filter(|it| !it.is_locked)).await?;
        if self.settings.sends_definitions {
            definitions::review(self, &tables).await?;
        }
        let published = tables.iter().filter(|it| it.is_published);
        warnings
            .extend(published.filter_map(|it| checks::difference(it, &self.state, self.settings)));
        warnings.extend(
            tables.iter().filter_map(|it| checks::warning(it, &self.publication, self.settings)),
        );
        warnings.extend(checks::shared_topics(
            tables.iter().filter(|it| it.is_published),
            self.settings,
        ));
        warnings.extend(checks::idle_entries(&tables, self.settings));
        self.report(warnings);
        tables.retain(|it| self.needs_snapshot(it));
        if tables.is_empty() {
            self.state.abandon_cursor();
        }
        let is_postponed = self.can_stream() && tables.iter().any(|it| it.is_locked);
        Ok(!tables.is_empty() && !is_postponed)
    }

    fn report(&mut self, mut warnings: Vec<String>) {
        warnings.truncate(MAX_FINDINGS);
        if warnings != self.warnings {
            self.context.warn((!warnings.is_empty()).then(|| warnings.join("\n")).as_deref());
            self.warnings = warnings;
        }
    }

    async fn forget_dropped(&mut self, listed: &[Listed]) -> Result<()> {
        let existing: BTreeSet<_> = listed.iter().map(|it| it.oid).collect();
        let parts: BTreeSet<_> = listed.iter().flat_map(|it| &it.parts).map(|it| it.oid).collect();
        let hidden = self.state.hidden.tables().filter(|it| !parts.contains(it));
        let tables: BTreeSet<_> =
            self.state.tables().chain(hidden).filter(|it| !existing.contains(it)).collect();
        if let Some(dropped) = self.dropped.take_if(|it| it.lsn <= self.state.position.lsn) {
            for table in dropped.tables.intersection(&tables) {
                self.state.forget(*table);
                if !parts.contains(table) {
                    self.state.hidden.forget(*table);
                }
            }
        } else if self.dropped.is_none() && !tables.is_empty() {
            let lsn = self.db.query_row(END_OF_LOG, &[]).await?.number(0);
            self.dropped = Some(Dropped { lsn, tables });
        }
        Ok(())
    }
}
