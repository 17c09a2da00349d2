//! Checks batches against their topic's schemas, on worker threads. The schema registry is behind
//! [`RecordValidator`]. Without one, a topic that asks for validation accepts no records.

use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use futures_util::future::BoxFuture;
use kafka_protocol::error::ResponseError;
use ottla_config::SchemaRules;
use ottla_runtime::{blocking, fit_memory_limit, now, timeout};
use ottla_wire::base::TopicName;
use ottla_wire::record::{
    Compression, RecordError, RecordIter, Records, Validated, ValidationRules, decompress,
    validate, validate_built,
};
use tokio::sync::Semaphore;

/// How long a batch with an unknown schema may hold up its partition.
const REFRESH_TIMEOUT: Duration = Duration::from_secs(5);

/// Under a memory limit, fewer threads validate, so that each can decompress a batch of this size.
const THREAD_BYTES: usize = 32 << 20;

pub(crate) const UNSUPPORTED: &str = "schema validation needs a build with the feature `schemas`";

/// A record that breaks a rule.
pub struct Violation {
    /// Its index in the batch.
    pub index: i32,
    /// What is wrong.
    pub reason: String,
    /// Whether it would pass if its schema had just been registered.
    pub is_unknown_schema: bool,
}

/// The schema registry, as the broker needs it.
pub trait RecordValidator: Send + Sync {
    /// Returns the first few violations, by the schemas known now. Called on a worker thread.
    ///
    /// # Errors
    /// The records cannot be checked now, and the producer should retry.
    fn check(
        &self,
        topic: &str,
        rules: SchemaRules,
        records: RecordIter,
    ) -> Result<Vec<Violation>, &'static str>;

    /// Learns of every schema that was registered before this call.
    fn refresh(&self) -> BoxFuture<'_, Result<(), String>>;
}

/// Why a batch is not appended.
#[derive(Clone)]
pub(crate) struct Refusal {
    pub(crate) code: ResponseError,
    pub(crate) message: String,
    pub(crate) records: Vec<(i32, Option<String>)>,
    is_final: bool,
}

impl Refusal {
    fn invalid(message: impl ToString) -> Self {
        let (code, message) = (ResponseError::InvalidRecord, message.to_string());
        Self { code, message, records: Vec::new(), is_final: true }
    }

    /// Every producer retries NOT_ENOUGH_REPLICAS, without refreshing its metadata.
    fn unavailable(cause: &str) -> Self {
        let message = format!("cannot validate the records yet: {cause}");
        Self { code: ResponseError::NotEnoughReplicas, ..Self::invalid(message) }
    }
}

/// The records to append, whose format need not be checked again.
pub(crate) type Verdict = Result<Records, Refusal>;

/// The rules of one topic.
#[derive(Clone)]
pub(crate) struct Rules {
    pub(crate) topic: TopicName,
    pub(crate) schemas: SchemaRules,
    pub(crate) format: Arc<ValidationRules>,
}

/// The schema validation of one broker.
#[derive(Debug)]
pub struct Validation {
    /// Weak, because the registry is a client of this broker.
    validator: OnceLock<Option<Weak<dyn RecordValidator>>>,
    /// Limits the worker threads, and so the decompressed batches in memory.
    turns: Semaphore,
    /// Each thread's share of the memory limit, for a decompressed batch.
    batch_bytes: usize,
}

impl Validation {
    pub(crate) fn new(threads: usize) -> Arc<Self> {
        let bytes = fit_memory_limit(usize::MAX, 8);
        let threads = threads.min(bytes / THREAD_BYTES).max(1);
        Arc::new(Self {
            validator: OnceLock::new(),
            turns: Semaphore::new(threads),
            batch_bytes: bytes / threads,
        })
    }

    /// Sets the validator once, or states that this build has none. Until then, producers retry.
    pub fn install(&self, validator: Option<Weak<dyn RecordValidator>>) {
        self.validator.get_or_init(|| validator);
    }

    pub(crate) fn is_unsupported(&self) -> bool {
        self.validator.get().is_some_and(Option::is_none)
    }

    /// Returns one verdict for each batch.
    pub(crate) async fn judge(&self, rules: &Rules, batches: Vec<Records>) -> Vec<Verdict> {
        let Some(validator) = self.validator.get().and_then(|it| it.as_ref()?.upgrade()) else {
            let refusal = match self.is_unsupported() {
                true => Refusal::invalid(UNSUPPORTED),
                false => Refusal::unavailable("the schema registry is not running"),
            };
            return vec![Err(refusal); batches.len()];
        };
        let mut verdicts = self.on_worker(&validator, rules, batches.clone()).await;
        let is_open = |verdict: &Verdict| verdict.as_ref().is_err_and(|it| !it.is_final);
        if !verdicts.iter().any(is_open) {
            return verdicts;
        }
        let cause = match timeout(REFRESH_TIMEOUT, validator.refresh()).await {
            Some(Ok(())) => return self.on_worker(&validator, rules, batches).await,
            Some(Err(cause)) => cause,
            None => "the topic _schemas does not respond".to_owned(),
        };
        verdicts
            .iter_mut()
            .filter(|it| is_open(it))
            .for_each(|it| *it = Err(Refusal::unavailable(&cause)));
        verdicts
    }

    async fn on_worker(
        &self,
        validator: &Arc<dyn RecordValidator>,
        rules: &Rules,
        batches: Vec<Records>,
    ) -> Vec<Verdict> {
        // The semaphore is never closed.
        let _turn = self.turns.acquire().await;
        let validator = Arc::clone(validator);
        let count = batches.len();
        let mut rules = rules.clone();
        if self.batch_bytes < rules.format.decompressed_limit {
            Arc::make_mut(&mut rules.format).decompressed_limit = self.batch_bytes;
        }
        let work = move || batches.into_iter().map(|it| rules.check(&*validator, it)).collect();
        blocking(work)
            .await
            .unwrap_or_else(|error| vec![Err(Refusal::unavailable(&error.to_string())); count])
    }
}

impl Rules {
    /// A malformed batch passes with its error, which the log then reports as for any topic.
    fn check(&self, validator: &dyn RecordValidator, records: Records) -> Verdict {
        let checked = match records {
            Records::Untrusted(bytes) => validate(bytes, &self.format, now().wall_ms),
            Records::Built(batch) => validate_built(*batch, &self.format, now().wall_ms),
            Records::Checked(checked) => *checked,
        };
        if let Ok(batch) = &checked {
            let records = self.unpack(batch).map_err(Refusal::invalid)?;
            let violations = validator
                .check(&self.topic, self.schemas, records)
                .map_err(Refusal::unavailable)?;
            if let Some(Violation { index, reason, .. }) = violations.first() {
                let refusal = Refusal::invalid(format!("record {index} of the batch: {reason}"));
                let is_final = !violations.iter().any(|it| it.is_unknown_schema);
                let records =
                    violations.into_iter().map(|it| (it.index, Some(it.reason))).collect();
                return Err(Refusal { records, is_final, ..refusal });
            }
        }
        Ok(Records::Checked(Box::new(checked)))
    }

    fn unpack(&self, batch: &Validated) -> Result<RecordIter, RecordError> {
        let section = match batch.header.compression()? {
            Compression::None => batch.payload.clone(),
            codec => decompress(codec, &batch.payload, self.format.decompressed_limit)?,
        };
        Ok(RecordIter::new(section, batch.header.records_count))
    }
}
