//! Feeds the monitors of key placement, and stops an application before it commits results of keys
//! that are not where their state is.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use ottla_client::admin::OffsetSpec;
use ottla_client::machine::partition_for_key;
use ottla_client::task::definitions::Definition;
use ottla_client::{Client, Error, TopicPartition};
use ottla_streams_core::placement::{CACHED_KEYS, CopartitionGroup, Finding, Monitor, Sample};
use ottla_streams_core::plan::{Plan, StoreSpec};
use ottla_wire::record::RecordCursor;
use parking_lot::Mutex;

use crate::topology::Config;
use crate::{StreamsError, sample};

/// Bounds the bytes of a sample of large records.
const MIN_OFFSETS_PER_FETCH: i64 = 512;

/// A property of each changelog, which releases without the check did not record.
pub(crate) const PLACEMENT: &str = "placement";
const CHECKED: &str = "checked";
/// Such a release has built the state from misplaced keys, which may be intended.
const TRUSTED: &str = "trusted";

/// Tells whether a changelog may have records. One that has none may not exist yet.
type IsWritten<'a> = &'a (dyn Fn(&str) -> bool + Sync);

/// The check of one co-partition group, which all workers of an instance share.
pub(crate) struct KeyCheck {
    /// `None` for a global table.
    subtopology: Option<usize>,
    partitions: i32,
    group: CopartitionGroup,
    /// The group's topics that other programs write.
    inputs: Vec<String>,
    pub(crate) monitor: Mutex<Monitor>,
    stops_on_conflict: bool,
    is_trusted: AtomicBool,
    has_warned: AtomicBool,
}

#[derive(Default)]
pub(crate) struct Placement(Vec<Arc<KeyCheck>>);

impl Placement {
    pub(crate) fn new(plan: &Plan, config: &Config, tasks: &[i32]) -> Self {
        let mut checks = Vec::new();
        for (subtopology, &partitions) in tasks.iter().enumerate() {
            for group in CopartitionGroup::all(plan, subtopology) {
                let sources = group.sources.iter().map(|source| &plan.sources[*source]);
                let inputs = sources.filter(|source| source.repartition.is_none());
                let inputs = Vec::from_iter(inputs.map(|source| source.topic.clone()));
                // With repartitioned inputs, the state may date from before they were.
                if inputs.is_empty() && !plan.origins.repartitions_inputs {
                    continue;
                }
                checks.push(Arc::new(KeyCheck {
                    subtopology: Some(subtopology),
                    inputs,
                    stops_on_conflict: !config.trusts_partitioning && !group.stores.is_empty(),
                    ..KeyCheck::new(plan, group, partitions)
                }));
            }
        }
        Self(checks)
    }

    pub(crate) fn add_global(
        &mut self,
        plan: &Plan,
        config: &Config,
        store: usize,
        partitions: i32,
    ) {
        self.0.push(Arc::new(KeyCheck {
            stops_on_conflict: !config.trusts_partitioning,
            ..KeyCheck::new(plan, CopartitionGroup::of_global(store), partitions)
        }));
    }

    pub(crate) fn of_global(&self, store: usize) -> Option<Arc<KeyCheck>> {
        self.0
            .iter()
            .find(|it| it.subtopology.is_none() && it.group.stores.contains(&store))
            .cloned()
    }

    /// The value of `PLACEMENT` for a changelog.
    pub(crate) fn property(&self, plan: &Plan, changelog: &str) -> &'static str {
        let trusted = self.0.iter().filter(|check| check.is_trusted.load(Ordering::Relaxed));
        let mut stores = trusted.flat_map(|check| &check.group.stores);
        if stores.any(|it| plan.stores[*it].topic == changelog) { TRUSTED } else { CHECKED }
    }

    /// The input topics whose partitions decide where state is, or what a watermark waits for.
    pub(crate) fn inputs(&self, plan: &Plan) -> Vec<String> {
        let inputs = plan.sources.iter().enumerate().filter(|(index, source)| {
            let has_state = self.0.iter().any(|check| check.group.sources.contains(index));
            source.repartition.is_none() && (has_state || plan.time.depends_on(*index))
        });
        inputs.map(|(_, source)| source.topic.clone()).collect()
    }

    pub(crate) fn of_source(&self, source: usize) -> Option<Arc<KeyCheck>> {
        self.0.iter().find(|it| it.partitions > 1 && it.group.sources.contains(&source)).cloned()
    }

    /// A processor's store is taken to have the keys of its task's input.
    pub(crate) fn of_store(&self, plan: &Plan, store: usize) -> Option<Arc<KeyCheck>> {
        let found = self.0.iter().find(|check| match check.subtopology {
            None => false,
            Some(_) if plan.stores[store].is_keyed_by_input() => {
                check.group.stores.contains(&store)
            }
            Some(subtopology) => plan.subtopologies[subtopology].stores.contains(&store),
        });
        found.cloned()
    }

    /// Takes the samples that are due, and fails if keys are misplaced. A start passes the
    /// `recorded` definitions, so that an upgrade stops no application for the state that it has.
    pub(crate) async fn check(
        &self,
        client: &Client,
        plan: &Plan,
        is_written: IsWritten<'_>,
        recorded: &BTreeMap<String, Definition>,
    ) -> Result<(), StreamsError> {
        for check in &self.0 {
            while check.partitions > 1 && check.monitor.lock().needs_sample() {
                check.sample(client, plan, is_written).await?;
            }
            for old in
                check.group.stores.iter().filter_map(|it| recorded.get(&plan.stores[*it].topic))
            {
                let monitor = check.monitor.lock();
                let is_trusted = match old.properties.get(PLACEMENT) {
                    Some(placement) => placement == TRUSTED,
                    None => monitor.has_irregular_state() && monitor.finding().is_some(),
                };
                check.is_trusted.fetch_or(is_trusted, Ordering::Relaxed);
            }
            check.report(plan)?;
        }
        Ok(())
    }
}

impl KeyCheck {
    fn new(plan: &Plan, group: CopartitionGroup, partitions: i32) -> Self {
        Self {
            subtopology: None,
            partitions,
            inputs: Vec::new(),
            monitor: Mutex::new(Monitor::new(plan, &group, partitions, partition_for_key)),
            group,
            stops_on_conflict: false,
            is_trusted: AtomicBool::new(false),
            has_warned: AtomicBool::new(false),
        }
    }

    pub(crate) fn observe(&self, input: &TopicPartition, batches: &[RecordCursor]) {
        for batch in batches {
            self.monitor.lock().on_batch(&input.topic, input.partition, batch.clone());
        }
    }

    fn can_stop(&self) -> bool {
        self.stops_on_conflict && !self.is_trusted.load(Ordering::Relaxed)
    }

    fn report(&self, plan: &Plan) -> Result<(), StreamsError> {
        const CURE: &str = "call repartition_inputs() on the topology, which input needs unless \
                            it was all written with the same partitioner and partition count";
        const GLOBAL: &str = "so its global table may load an outdated row; write the rows to a \
                              new topic with one partitioner, or use table() and \
                              repartition_inputs()";
        const TRUST: &str = "(if this placement is intended, call trust_partitioning())";
        let Some(finding) = self.monitor.lock().finding() else { return Ok(()) };
        let application = &plan.application;
        match finding {
            Finding::Conflict(reason) if self.subtopology.is_none() && self.can_stop() => {
                Err(StreamsError::Conflict(format!("{reason}, {GLOBAL} {TRUST}")))
            }
            Finding::Conflict(reason) | Finding::Doubt(reason) if self.subtopology.is_none() => {
                if !self.has_warned.swap(true, Ordering::Relaxed) {
                    tracing::warn!(application, "{reason}, {GLOBAL}");
                }
                Ok(())
            }
            Finding::Conflict(reason) if self.inputs.is_empty() => Err(StreamsError::Conflict(
                format!("{reason}; build the state again with: {}", plan.reset_command()),
            )),
            Finding::Conflict(reason) if self.can_stop() => Err(StreamsError::Conflict(format!(
                "{reason}, so results would be wrong; {CURE} {TRUST}"
            ))),
            Finding::Conflict(reason) | Finding::Doubt(reason) => {
                if !self.has_warned.swap(true, Ordering::Relaxed) {
                    tracing::warn!(application, "{reason}, so it may miss its state; {CURE}");
                }
                Ok(())
            }
        }
    }

    fn partitions_of(&self, topic: &str) -> Vec<TopicPartition> {
        (0..self.partitions).map(|it| TopicPartition::new(topic, it)).collect()
    }

    /// Shows the monitor the newest state and the oldest uncommitted input of all tasks. Earlier
    /// input matters only through the state that it has left. The offsets are read first, so that
    /// no commit falls between the two.
    pub(crate) async fn sample(
        &self,
        client: &Client,
        plan: &Plan,
        is_written: IsWritten<'_>,
    ) -> Result<(), Error> {
        let wanted = self.monitor.lock().next_sample();
        let size = wanted.size;
        let committed = client.admin().await?.group_offsets(&plan.application).await?;
        for store in &self.group.stores {
            if is_written(&plan.stores[*store].topic) {
                self.sample_state(client, &plan.stores[*store], wanted).await?;
            }
        }
        let inputs = Vec::from_iter(self.inputs.iter().flat_map(|it| self.partitions_of(it)));
        let ends = client.offsets(&inputs, OffsetSpec::Latest).await?;
        for (input, start) in client.offsets(&inputs, OffsetSpec::Earliest).await? {
            let from = committed.get(&input).map_or(start, |offset| start.max(*offset));
            let range = from..ends[&input].min(from.plus(size));
            sample::read(client, &input, range, 1 + size / MIN_OFFSETS_PER_FETCH, |record| {
                let key = record.key.unwrap_or_default();
                self.monitor.lock().on_key(&input.topic, input.partition, &key);
            })
            .await?;
        }
        self.monitor.lock().on_sampled(wanted);
        Ok(())
    }

    async fn sample_state(
        &self,
        client: &Client,
        store: &StoreSpec,
        wanted: Sample,
    ) -> Result<(), Error> {
        let changelogs = self.partitions_of(&store.topic);
        let starts = client.offsets(&changelogs, OffsetSpec::Earliest).await?;
        for (changelog, end) in client.offsets(&changelogs, OffsetSpec::Latest).await? {
            let mut entries = BTreeSet::new();
            let mut range = starts[&changelog]..end;
            let mut max_fetches = end.0;
            if !wanted.has_all_state || !self.can_stop() {
                range.start = range.start.max(end.plus(-wanted.size));
                max_fetches = 1 + wanted.size / MIN_OFFSETS_PER_FETCH;
            }
            sample::read(client, &changelog, range, max_fetches, |record| {
                let entry = record.key.unwrap_or_default().to_vec();
                if record.value.is_some() && entries.len() >= CACHED_KEYS / 2 {
                    let mut monitor = self.monitor.lock();
                    monitor.has_overflowed = true;
                    if !store.input_key(&entry).is_some_and(|key| monitor.is_outlier(key)) {
                        return;
                    }
                }
                match record.value {
                    Some(_) => entries.insert(entry),
                    None => entries.remove(&entry),
                };
            })
            .await?;
            for key in entries.iter().filter_map(|entry| store.input_key(entry)) {
                self.monitor.lock().on_key(&store.topic, changelog.partition, key);
            }
        }
        Ok(())
    }
}
