//! Decides for how long a table keeps the earlier versions of its rows.
//!
//! Without a repartitioning, a row waits for the older records that its stream has at that moment,
//! and for no others. With one, the row is applied at once, and its predecessor is kept until those
//! records have arrived, or until the stream's watermark has passed it. So no result waits, and an
//! idle stream keeps no versions. On a backlog, the table pauses when it is far ahead.

use std::collections::BTreeSet;
use std::sync::Arc;

use ottla_wire::record::crc32c;

use super::barrier::sources_of;
use super::delivery::{Delivery, Stages};
use super::snapshot::Report;
use super::{Route, Snapshot, Target, TimeGraph};
use crate::plan::Plan;
use crate::store::versions::{self, HIGHEST, RowVersion};
use crate::store::{Register, Store};
use crate::task::Input;

/// Raises the time of one table's store, below which its versions expire.
#[derive(Clone, Debug)]
pub(crate) struct TableHistory {
    pub(crate) store: usize,
    /// Names it in committed offsets.
    id: u32,
    /// The input with whose offset its progress is published.
    pub(crate) source: usize,
    /// The way of the streams that look it up.
    pub(super) stages: Stages,
    round: Option<Round>,
}

#[derive(Clone, Debug)]
struct Round {
    /// The table's highest timestamp at `wall_ms`.
    highest: i64,
    wall_ms: i64,
    /// Begins with the first snapshot that was read after that.
    delivery: Option<Delivery>,
}

/// How a stream chooses a version of the rows in `store`; `None` if it takes the current one.
pub(crate) fn version_choice(
    plan: &Plan,
    stream: &[Route],
    table: &[Route],
    store: usize,
) -> Option<fn(i64) -> RowVersion> {
    let stream = plan.time.ancestry(plan, stream);
    let table = plan.time.ancestry(plan, table);
    // A table that is computed from the stream is expected to include the record.
    let is_independent = stream.inputs.is_disjoint(&table.inputs);
    // After a repartitioning, the timestamp of an aggregate does not say which records it includes.
    let needs_versions =
        if table.is_repartitioned { !is_computed(plan, store) } else { stream.is_repartitioned };
    // Times from the payload may be far older than the times at which the rows were written.
    let has_other_clock = stream.has_own_time && !table.has_own_time;
    let choice = if has_other_clock { RowVersion::AtOrNext } else { RowVersion::At };
    (is_independent && needs_versions).then_some(choice)
}

/// Whether the rows of a store are the results of an aggregate, a join of tables or a processor.
fn is_computed(plan: &Plan, store: usize) -> bool {
    let last = plan.stores[store].node;
    let mut nodes = BTreeSet::from([last]);
    for (index, node) in plan.nodes[..=last].iter().enumerate().rev() {
        if nodes.contains(&index) {
            nodes.extend(node.parents.iter().chain(&node.remote));
        }
    }
    let mut stores = plan.stores.iter().filter(|it| nodes.contains(&it.node) && !it.is_global);
    stores.any(|it| !it.definition.starts_with("table,"))
}

impl TableHistory {
    /// Adds the history of each versioned table, and a gate that gives it its streams' watermark.
    pub(super) fn add_all(plan: &Plan, graph: &mut TimeGraph) {
        let lookups = &plan.time.lookups;
        for store in BTreeSet::from_iter(lookups.iter().filter_map(|it| it.versioned_store)) {
            let lookups = lookups.iter().filter(|it| it.versioned_store == Some(store));
            let routes = Vec::from_iter(lookups.clone().flat_map(|it| it.routes.iter().copied()));
            // A join measures no time itself, so only the writers can provide a watermark.
            let topics = routes.iter().map(|route| route.repartition_source(plan));
            let sources = match topics.collect::<Option<BTreeSet<usize>>>() {
                Some(sources) => {
                    graph.add_gate(Target::Store(store), routes);
                    sources
                }
                None => lookups.flat_map(|it| sources_of(plan, it.stream)).collect(),
            };
            graph.histories.push(Self {
                store,
                id: crc32c(plan.stores[store].topic.as_bytes()),
                source: *sources.first().expect("a stream has a source"),
                stages: Stages::leading_to(plan, sources),
                round: None,
            });
        }
    }

    /// Whether the task should wait for its streams, because the versions have used up the table's
    /// lead. It never waits while it has input on which their expiry may depend.
    pub(crate) fn is_ahead(&self, inputs: &[Input], stores: &[Store], lead_bytes: usize) -> bool {
        let mut awaited =
            inputs.iter().filter(|it| it.is_needed || self.stages.contains(it.source));
        versions::bytes(&stores[self.store]) > lead_bytes && awaited.all(Input::is_empty)
    }

    pub(crate) fn on_snapshot(
        &mut self,
        now: &Arc<Snapshot>,
        task: i32,
        wall_ms: i64,
        store: &mut Store,
    ) {
        let highest = store.register(HIGHEST);
        while store.register(Register::TIME) < highest {
            let round = self.round.get_or_insert(Round { highest, wall_ms, delivery: None });
            // The wall clock may have been set back.
            round.wall_ms = round.wall_ms.min(wall_ms);
            if now.wall_ms < round.wall_ms {
                return;
            }
            let delivery = round.delivery.get_or_insert_with(|| self.stages.begin(now));
            if !self.stages.advance(delivery, now, task) {
                return;
            }
            store.set_register(Register::TIME, round.highest.max(store.register(Register::TIME)));
            self.round = None;
        }
    }

    /// Its word for the metadata of a committed offset.
    pub(crate) fn report(&self, store: &Store) -> String {
        let watermark = store.register(Register::TIME);
        Report { watermark, highest: store.register(HIGHEST), due: i64::MAX }.format(self.id)
    }

    /// Whether new records of any age meet the rows that the table had in `earlier`.
    pub(super) fn has_caught_up(&self, now: &Snapshot, earlier: &Snapshot) -> bool {
        let mut tasks = now.partitions[self.source].iter().zip(&earlier.partitions[self.source]);
        tasks.all(|(now, earlier)| {
            let now = Report::parse(&now.metadata, self.id);
            let earlier = Report::parse(&earlier.metadata, self.id);
            now.zip(earlier).is_none_or(|(now, earlier)| now.watermark >= earlier.highest)
        })
    }
}
