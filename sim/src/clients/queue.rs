//! The `queues` workload: a producer, the workers of a share group, and a reader of dead letters.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{join_all, try_join_all, try_join3};
use ottla_client::admin::{ConfigChange, ResourceKind};
use ottla_client::{
    AcknowledgeType, Admin, Consumer, ConsumerConfig, ConsumerRecord, NewRecord, Producer,
    ResetPolicy, Route, ShareConsumer, ShareConsumerConfig, ShareRecord, TopicPartition,
};
use ottla_config::{DEAD_LETTER_ENABLE, DEAD_LETTER_TOPIC};
use ottla_coordinator::share_partition::QueueStatistics;
use ottla_runtime::{now, random};
use ottla_wire::messages::share_offset_tags::{STATISTICS, flagged_request};
use ottla_wire::record::{DELIVER_AT_HEADER, Header};
use tokio::time::{Instant, sleep};

use super::{Clients, one_in, one_of, pause, text};
use crate::check::jobs::JobId;
use crate::net::ClientProcess;
use crate::topics::{DEAD_LETTERS, LOCK_MS, QUEUE, QUEUE_PARTITIONS, partitions_of};

pub(crate) const GROUP: &str = "workers";
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// How long the workers have for the remaining records once the producer has finished.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(120);
/// No fetch is in flight for longer: its wait plus the request timeout.
const LONGEST_FETCH: Duration = Duration::from_secs(6);

impl Clients {
    /// Gives the share group its settings.
    pub(super) async fn configure_queue(&self, admin: &Admin) -> Result<(), String> {
        let settings = [
            ("share.auto.offset.reset", "earliest"),
            ("share.delivery.count.limit", one_of(&["2", "4"])),
            ("share.partition.max.record.locks", one_of(&["100", "2000"])),
            ("ottla.share.backoff.ms", one_of(&["0", "100"])),
            ("ottla.share.key.order.enable", one_of(&["false", "false", "true"])),
            (DEAD_LETTER_TOPIC, DEAD_LETTERS),
            ("errors.deadletterqueue.copy.record.enable", "true"),
        ];
        alter_group(admin, &settings).await
    }

    /// Produces until the run ends, but at least once, and works until all records are finished.
    ///
    /// # Errors
    /// An invariant is violated, or a client cannot be started.
    pub(crate) async fn run_queue(self) -> Result<(), String> {
        // The consumers outlast the run, and so get a flag of their own.
        let consumers = Self { done: Default::default(), ..self.clone() };
        let workers = try_join_all((0..3).map(|_| consumers.keep_working()));
        let producer = async {
            let admin = Admin::start(self.config("admin")).map_err(text)?;
            // Leaders lose their counters in faults, and in the restarts after the run.
            let has_counters = self.is_fault_free && !self.done.get();
            let drops = has_counters && one_in(3);
            if drops {
                alter_group(&admin, &[(DEAD_LETTER_TOPIC, "")]).await?;
            }
            self.produce_jobs().await?;
            self.wait_until_drained(&admin, has_counters).await?;
            if drops {
                alter_group(&admin, &[(DEAD_LETTER_TOPIC, DEAD_LETTERS)]).await?;
            }
            admin.close().await;
            consumers.done.set(true);
            Ok(())
        };
        try_join3(producer, workers, consumers.read_dead_letters()).await.map(drop)
    }

    async fn produce_jobs(&self) -> Result<(), String> {
        let producer = Producer::start(self.producer_config(0)).map_err(text)?;
        loop {
            let partitions = (0..QUEUE_PARTITIONS).cycle().take(one_of(&[2, 3, 9]));
            join_all(partitions.map(|partition| self.produce_job(&producer, partition))).await;
            if self.done.get() {
                break;
            }
            pause(1_000).await;
        }
        producer.close(Duration::from_secs(60)).await;
        Ok(())
    }

    async fn produce_job(&self, producer: &Producer, partition: i32) {
        // A broker can only go by its own clock.
        let is_delayed = one_in(5) && !self.env.config.has_clock_skew;
        let due_ms = is_delayed.then(|| now().wall_ms + (random() % 10_000).cast_signed());
        let id = self.env.jobs.borrow_mut().add(due_ms);
        let mut record = NewRecord::new(QUEUE, id.to_string()).with_key((id % 23).to_string());
        record.partition = Some(partition);
        record.headers.extend(due_ms.map(|due_ms| Header {
            key: DELIVER_AT_HEADER.into(),
            value: Some(due_ms.to_string().into()),
        }));
        if let Ok(delivery) = producer.send(record).await
            && let Ok(stored) = delivery.await
        {
            tracing::debug!("job {id} is at {partition}:{}", stored.offset.0);
            self.env.jobs.borrow_mut().on_produced(id);
        }
    }

    async fn wait_until_drained(&self, admin: &Admin, has_counters: bool) -> Result<(), String> {
        let deadline = Instant::now() + DRAIN_TIMEOUT;
        while let Err(violation) = self.check_drained(admin, has_counters).await {
            if Instant::now() > deadline {
                return Err(violation);
            }
            sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    async fn check_drained(&self, admin: &Admin, has_counters: bool) -> Result<(), String> {
        if has_counters {
            let reported = queue_statistics(admin).await?;
            return self.env.jobs.borrow_mut().check_balance(&reported);
        }
        let unfinished = self.env.jobs.borrow().unfinished();
        let Some(first) = unfinished.first() else { return Ok(()) };
        let count = unfinished.len();
        Err(format!("{count} jobs, from {first}, are neither accepted nor dead letters"))
    }

    /// Runs one worker after another. Each ends with a close or a crash.
    async fn keep_working(&self) -> Result<(), String> {
        while !self.done.get() {
            let process = Arc::new(ClientProcess::new(self.net.clone()));
            let mut config = ShareConsumerConfig::new(&self.bootstrap, GROUP);
            config.client = self.config("worker");
            config.client.transport = process.clone();
            config.record_limit = one_in(2);
            config.max_poll_records = one_of(&[3, 500]);
            let worker = ShareConsumer::start(config).map_err(text)?;
            worker.subscribe(&[QUEUE]);
            self.work(&worker).await?;
            if self.done.get() || one_in(2) {
                worker.close().await;
            }
            process.crash();
        }
        Ok(())
    }

    /// Works until the run ends or, at random, stops with records in hand. Some workers fetch
    /// ahead, like franz-go. Now and then one hangs beyond its locks, and acknowledges too late.
    async fn work(&self, worker: &ShareConsumer) -> Result<(), String> {
        let started = Instant::now();
        let mut requested_after = started;
        let prefetches = one_in(3);
        let mut prefetched = (Vec::new(), started);
        while !self.done.get() {
            let records = match worker.poll(POLL_INTERVAL).await {
                Ok(records) => records,
                Err(error) => {
                    self.forbid_without_faults(format!("a share consumer's poll failed: {error}"));
                    sleep(POLL_INTERVAL).await;
                    continue;
                }
            };
            for record in &records {
                let id = job_of(record)?;
                tracing::debug!("job {id} is delivered, count {}", record.delivery_count);
                self.env.jobs.borrow_mut().on_delivered(id, requested_after, now().wall_ms)?;
            }
            if records.is_empty() {
                requested_after = started + started.elapsed().saturating_sub(LONGEST_FETCH);
            } else if one_in(30) {
                break;
            }
            let mut next = (records, Instant::now());
            if prefetches {
                std::mem::swap(&mut next, &mut prefetched);
            }
            let (records, received_at) = next;
            if !records.is_empty() {
                pause(if one_in(20) { 2 * LOCK_MS } else { 50 }).await;
                self.acknowledge(worker, &records, received_at).await?;
            }
        }
        Ok(())
    }

    async fn acknowledge(
        &self,
        worker: &ShareConsumer,
        records: &[ShareRecord],
        received_at: Instant,
    ) -> Result<(), String> {
        let mut finished = Vec::new();
        for record in records {
            let id = job_of(record)?;
            let kind = match id % 10 {
                0 => AcknowledgeType::Reject,
                1 => AcknowledgeType::Release,
                _ if one_in(8) => AcknowledgeType::Release,
                _ => AcknowledgeType::Accept,
            };
            worker.acknowledge(record, kind);
            if matches!(kind, AcknowledgeType::Accept) {
                self.env.jobs.borrow_mut().on_accepted(id);
            }
            if !matches!(kind, AcknowledgeType::Release) {
                finished.push((TopicPartition::new(QUEUE, record.partition), id));
            }
        }
        let results = worker.commit().await;
        for (partition, id) in finished {
            tracing::debug!("job {id} is acknowledged: {:?}", results.get(&partition));
            if results.get(&partition).is_some_and(Result::is_ok) {
                self.env.jobs.borrow_mut().on_confirmed(id, received_at)?;
            }
        }
        Ok(())
    }

    /// Lets the topic take dead letters only after a while, so that the first ones have to wait.
    async fn enable_dead_letters(&self) -> Result<(), String> {
        let admin = Admin::start(self.config("admin")).map_err(text)?;
        let change = [ConfigChange::Set(DEAD_LETTER_ENABLE.into(), "true".into())];
        while !self.done.get() {
            pause(6_000).await;
            if let Ok(Ok(())) =
                admin.alter_configs(ResourceKind::Topic, DEAD_LETTERS, &change).await
            {
                break;
            }
        }
        admin.close().await;
        Ok(())
    }

    /// Reads the dead letters, and starts over after an error.
    async fn read_dead_letters(&self) -> Result<(), String> {
        self.enable_dead_letters().await?;
        while !self.done.get() {
            let mut config = ConsumerConfig::new(&self.bootstrap);
            config.client = self.config("dead-letter-reader");
            config.fetching.reset = ResetPolicy::Earliest;
            let reader = Consumer::start(config).map_err(text)?;
            reader.assign(&partitions_of(DEAD_LETTERS, 1));
            while !self.done.get()
                && let Ok(letters) = reader.poll(POLL_INTERVAL).await
            {
                // The letter of a record that the log has lost has no value.
                for letter in letters.iter().filter(|letter| letter.value.is_some()) {
                    self.env.jobs.borrow_mut().on_dead_letter(job_of(letter)?);
                }
            }
            reader.close().await;
            sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }
}

async fn alter_group(admin: &Admin, settings: &[(&str, &str)]) -> Result<(), String> {
    let changes = settings.iter().map(|&(key, value)| ConfigChange::Set(key.into(), value.into()));
    let changes: Vec<_> = changes.collect();
    let result = admin.alter_configs(ResourceKind::Group, GROUP, &changes).await;
    result.map_err(text)?.map_err(|refusal| format!("cannot configure the queue: {refusal}"))
}

/// The depth and the counters that the brokers report, summed over all partitions.
async fn queue_statistics(admin: &Admin) -> Result<QueueStatistics, String> {
    let request = flagged_request(GROUP, None, &[]);
    let route = Route::Coordinator(GROUP.to_owned());
    let response = admin.request_with(
        route,
        1,
        move |_| request.clone(),
        |response| response.groups.first().map_or(0, |it| it.error_code),
    );
    let topics = response.await.map_err(text)?.groups.into_iter().flat_map(|it| it.topics);
    let mut sum = QueueStatistics::default();
    for partition in topics.flat_map(|it| it.partitions) {
        let statistics = QueueStatistics::decode(&STATISTICS.get(&partition.unknown_tagged_fields));
        let statistics = statistics.ok_or("a partition of the queue has no statistics")?;
        sum.depth += statistics.depth;
        sum.exits += statistics.exits;
    }
    Ok(sum)
}

fn job_of(record: &ConsumerRecord) -> Result<JobId, String> {
    let value = String::from_utf8_lossy(record.value.as_deref().unwrap_or_default());
    value.parse().map_err(|_| format!("{} has a record that nobody sent: {value}", record.topic))
}
