//! Feeds the monitors of key placement, and stops an application before it commits results of keys
//! that are not where their state is.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use ottla_client::admin::OffsetSpec;
use ottla_client::machine::partition_for_key;
use ottla_client::{Client, Error, TopicPartition};
use ottla_streams_core::placement::{CopartitionGroup, Finding, Monitor};
use ottla_streams_core::plan::{Plan, StoreSpec};
use ottla_wire::record::RecordCursor;
use parking_lot::Mutex;

use crate::topology::Config;
use crate::{StreamsError, sample};

/// Bounds the bytes of a sample of large records.
const MIN_OFFSETS_PER_FETCH: i64 = 512;

/// Tells whether a changelog may have records. One that has none may not exist yet.
type IsWritten<'a> = &'a (dyn Fn(&str) -> bool + Sync);

/// The check of one co-partition group, which all workers of an instance share.
pub(crate) struct KeyCheck {
    subtopology: usize,
    partitions: i32,
    group: CopartitionGroup,
    /// The group's topics that other programs write.
    inputs: Vec<String>,
    pub(crate) monitor: Mutex<Monitor>,
    stops_on_conflict: bool,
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
                    subtopology,
                    partitions,
                    inputs,
                    monitor: Mutex::new(Monitor::new(plan, &group, partitions, partition_for_key)),
                    stops_on_conflict: !config.trusts_partitioning && !group.stores.is_empty(),
                    group,
                    has_warned: AtomicBool::new(false),
                }));
            }
        }
        Self(checks)
    }

    /// The input topics whose partitions decide where state is.
    pub(crate) fn inputs(&self) -> Vec<String> {
        self.0.iter().flat_map(|check| check.inputs.clone()).collect()
    }

    pub(crate) fn of_source(&self, source: usize) -> Option<Arc<KeyCheck>> {
        self.0.iter().find(|it| it.partitions > 1 && it.group.sources.contains(&source)).cloned()
    }

    /// A processor's store is taken to have the keys of its task's input.
    pub(crate) fn of_store(&self, plan: &Plan, store: usize) -> Option<Arc<KeyCheck>> {
        let found = self.0.iter().find(|check| match plan.stores[store].is_keyed_by_input() {
            true => check.group.stores.contains(&store),
            false => plan.subtopologies[check.subtopology].stores.contains(&store),
        });
        found.cloned()
    }

    /// Takes the samples that are due, and fails if keys are misplaced.
    pub(crate) async fn check(
        &self,
        client: &Client,
        plan: &Plan,
        is_written: IsWritten<'_>,
    ) -> Result<(), StreamsError> {
        for check in &self.0 {
            while check.partitions > 1 && check.monitor.lock().needs_sample() {
                check.sample(client, plan, is_written).await?;
            }
            check.report(plan)?;
        }
        Ok(())
    }
}

impl KeyCheck {
    pub(crate) fn observe(&self, input: &TopicPartition, batches: &[RecordCursor]) {
        for batch in batches {
            self.monitor.lock().on_batch(&input.topic, input.partition, batch.clone());
        }
    }

    fn report(&self, plan: &Plan) -> Result<(), StreamsError> {
        const CURE: &str = "call repartition_inputs() on the topology, which input needs unless \
                            it was all written with the same partitioner and partition count";
        let Some(finding) = self.monitor.lock().finding() else { return Ok(()) };
        let application = &plan.application;
        match finding {
            Finding::Conflict(reason) if self.inputs.is_empty() => {
                Err(StreamsError::Conflict(format!(
                    "{reason}; build the state again with: ottla streams-application-reset \
                     --application-id {application} --input-topics TOPICS"
                )))
            }
            Finding::Conflict(reason) if self.stops_on_conflict => {
                Err(StreamsError::Conflict(format!(
                    "{reason}, so results would be wrong; {CURE} (if this placement is intended, \
                     call trust_partitioning())"
                )))
            }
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
        let size = self.monitor.lock().sample_size();
        let committed = client.admin().await?.group_offsets(&plan.application).await?;
        for store in &self.group.stores {
            if is_written(&plan.stores[*store].topic) {
                self.sample_state(client, &plan.stores[*store], size).await?;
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
        self.monitor.lock().on_sampled(size);
        Ok(())
    }

    async fn sample_state(
        &self,
        client: &Client,
        store: &StoreSpec,
        size: i64,
    ) -> Result<(), Error> {
        let changelogs = self.partitions_of(&store.topic);
        for (changelog, end) in client.offsets(&changelogs, OffsetSpec::Latest).await? {
            let mut entries = BTreeSet::new();
            let range = end.plus(-size.min(end.0))..end;
            sample::read(client, &changelog, range, 1 + size / MIN_OFFSETS_PER_FETCH, |record| {
                let entry = record.key.unwrap_or_default().to_vec();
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
