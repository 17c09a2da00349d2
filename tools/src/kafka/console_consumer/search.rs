//! Selects the records to print, with the filter that the console uses.

use std::collections::BTreeSet;
use std::sync::Arc;

use ottla_client::{Consumer, ConsumerRecord};
use ottla_inspect::records::{self, Criteria, Decoder, Filter, Formats, LatestOffsets};
use parking_lot::Mutex;

use super::bounds::{Bounds, CHECK_INTERVAL};
use super::fatal;
use crate::kit::{ParsedArgs, Stop};
use crate::schemas::registry_for_reading;

/// The memory for the keys of `--latest`.
const MAX_KEY_BYTES: usize = 1 << 30;
/// How many records share the time limit of an expression.
const RECORDS_PER_MATCHER: usize = 500;

pub(super) struct Search {
    filter: Arc<Filter>,
    /// Only with `--latest`. Locked by one worker at a time.
    latest: Option<Arc<Mutex<LatestOffsets>>>,
    printed_warnings: BTreeSet<String>,
}

impl Search {
    /// The search that the options of `ottla consume` ask for, if any.
    pub(super) async fn of(given: &ParsedArgs) -> Result<Option<Self>, Stop> {
        if !["contains", "with-key", "filter", "latest"].iter().any(|it| given.has(it)) {
            return Ok(None);
        }
        let text = |option| match given.value(option)? {
            // An unset shell variable would select all records.
            Some("") => Err(given.usage(&format!("--{option} is empty"))),
            text => Ok(text.unwrap_or_default().to_owned()),
        };
        let criteria = Criteria {
            contains: text("contains")?,
            ignore_case: given.has("ignore-case"),
            key: text("with-key")?,
            filter: text("filter")?,
            ..Criteria::default()
        };
        let decoder = Decoder::new(registry_for_reading(given).await?, Formats::default());
        let filter = Filter::new(criteria, decoder).map_err(|error| given.usage(&error.message))?;
        Ok(Some(Self {
            filter: Arc::new(filter),
            latest: given.has("latest").then(|| Arc::new(LatestOffsets::new(MAX_KEY_BYTES).into())),
            printed_warnings: BTreeSet::new(),
        }))
    }

    /// For `--latest`, reads all records for their keys, and returns the consumer to its start.
    pub(super) async fn index_keys(
        &self,
        consumer: &Consumer,
        bounds: &mut Bounds,
    ) -> Result<(), Stop> {
        let Some(latest) = &self.latest else { return Ok(()) };
        let partitions = Vec::from_iter(consumer.assignment());
        let mut starts = Vec::new();
        for partition in &partitions {
            starts.push(consumer.position(partition).await.map_err(fatal)?);
        }
        while let Some(mut records) = bounds.poll(consumer, CHECK_INTERVAL).await.map_err(fatal)? {
            records.retain(|record| bounds.period.contains(record));
            let filter = Arc::clone(&self.filter);
            let latest = Arc::clone(latest);
            on_worker(move || {
                let mut wanted = records.iter().filter(|record| filter.has_key(record));
                wanted.try_for_each(|record| latest.lock().note(record).map(drop))
            })
            .await?;
        }
        for (partition, start) in partitions.iter().zip(starts) {
            consumer.seek(partition, start).map_err(fatal)?;
        }
        consumer.resume(&partitions).map_err(fatal)
    }

    /// Returns the records that match, and says once why others may have been missed.
    pub(super) async fn select(
        &mut self,
        records: Vec<ConsumerRecord>,
    ) -> Result<Vec<ConsumerRecord>, Stop> {
        let filter = Arc::clone(&self.filter);
        let latest = self.latest.clone();
        let found = on_worker(move || {
            let is_current = |record| latest.as_ref().map_or(Ok(true), |it| it.lock().note(record));
            let mut found = Vec::new();
            for chunk in records.chunks(RECORDS_PER_MATCHER) {
                let matches = filter.matcher();
                for record in chunk {
                    if filter.has_key(record) && is_current(record)? && matches(record)? {
                        found.push(record.clone());
                    }
                }
            }
            Ok(found)
        })
        .await;
        for warning in self.filter.warnings() {
            if self.printed_warnings.insert(warning.clone()) {
                eprintln!("WARN {warning}");
            }
        }
        found
    }
}

/// The filter blocks while it asks the registry, which needs this thread.
async fn on_worker<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, records::Error> + Send + 'static,
) -> Result<T, Stop> {
    tokio::task::spawn_blocking(work).await.map_err(fatal)?.map_err(fatal)
}
