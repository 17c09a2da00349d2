//! Lets eight days pass while a job, a dead letter and a committed offset wait.
//!
//! None of them may be deleted. What nobody waits for must be, which also shows that the checks of
//! the brokers have run.

use std::collections::BTreeMap;
use std::time::Duration;

use ottla_client::admin::{ConfigChange, NewTopic, OffsetSpec, ResourceKind};
use ottla_client::{
    AcknowledgeType, Admin, Consumer, ConsumerConfig, NewRecord, Offset, Producer, ProducerConfig,
    ResetPolicy, ShareConsumer, ShareConsumerConfig, TopicPartition,
};
use ottla_config::{DEAD_LETTER_ENABLE, DEAD_LETTER_TOPIC};
use ottla_runtime::now;
use ottla_wire::record::{DELIVER_AT_HEADER, Header};
use tokio::time::{Instant, sleep};

use crate::clients::{Clients, ensure_topics, one_in, one_of, text};
use crate::cluster::Cluster;
use crate::fault::Fault;
use crate::topics::with_settings;

const DAY_MS: i64 = 86_400_000;
const TIMEOUT: Duration = Duration::from_secs(90);
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// How long the brokers get to delete too much, after they have deleted what they should.
const GRACE: Duration = Duration::from_secs(4);

const JOBS: &str = "idle.jobs";
const LETTERS: &str = "dlq.idle";
const QUEUE: &str = "idle.workers";
/// A topic that keeps its records for a month, and the group that has read a part of it.
const KEPT: (&str, &str) = ("idle.kept", "idle.resting");
/// A topic with the default retention, and a group whose offset that overtakes.
const PLAIN: (&str, &str) = ("idle.plain", "idle.overtaken");

/// The job that is due in a year, the one that fails, and the one that comes after the last worker.
const DISTANT: &str = "distant";
const FAILING: &str = "failing";
const WAITING: &str = "waiting";
const FINISHED: &str = "finished";

fn first_partition(topic: &str) -> TopicPartition {
    TopicPartition::new(topic, 0)
}

/// Runs on a healthy cluster, whose clocks stay ahead afterwards.
pub(crate) async fn demand(cluster: &Cluster) -> Result<(), String> {
    let clients = &cluster.clients;
    let admin = Admin::start(clients.config("admin")).map_err(text)?;
    leave_work(clients, &admin).await?;

    cluster.env.log("eight days pass".to_owned());
    for id in cluster.members() {
        cluster.env.world.skew(&cluster.hold(id).await.clock, 8 * DAY_MS);
    }
    if one_in(2) {
        let fault = one_of(&[Fault::Restart, Fault::Kill]);
        cluster.hold(one_of(&cluster.brokers())).await.inject(fault).await?;
    }

    let deadline = Instant::now() + TIMEOUT;
    while let Err(left) = check_deleted(clients, &admin).await {
        if Instant::now() > deadline {
            return Err(format!("after eight days, {left}"));
        }
        sleep(POLL_INTERVAL).await;
    }
    sleep(GRACE).await;
    let kept = check_kept(clients, &admin).await;
    admin.close().await;
    kept.map_err(|lost| format!("after eight days, {lost}"))
}

async fn leave_work(clients: &Clients, admin: &Admin) -> Result<(), String> {
    let topic = |name, settings: &[_]| {
        with_settings(with_settings(NewTopic::new(name, 1), &[("retention.bytes", "-1")]), settings)
    };
    let month_ms = (30 * DAY_MS).to_string();
    let topics = [
        topic(JOBS, &[("min.cleanable.dirty.ratio", "0")]),
        topic(LETTERS, &[(DEAD_LETTER_ENABLE, "true")]),
        topic(KEPT.0, &[("retention.ms", &month_ms)]),
        topic(PLAIN.0, &[]),
    ];
    ensure_topics(admin, &topics).await?;
    let settings = [
        ("share.auto.offset.reset", "earliest"),
        (DEAD_LETTER_TOPIC, LETTERS),
        ("errors.deadletterqueue.copy.record.enable", "true"),
    ];
    let changes = settings.map(|(key, value)| ConfigChange::Set(key.into(), value.into()));
    admin.alter_configs(ResourceKind::Group, QUEUE, &changes).await.map_err(text)?.map_err(text)?;

    let mut config = ProducerConfig::new(&clients.bootstrap);
    config.client = clients.config("producer");
    let producer = Producer::start(config).map_err(text)?;
    let send = async |record| producer.send(record).await.map_err(text)?.await.map_err(text);
    for (topic, group) in [KEPT, PLAIN] {
        for _ in 0..2 {
            send(NewRecord::new(topic, "record")).await?;
        }
        let offsets = BTreeMap::from([(first_partition(topic), Offset(1))]);
        let results = admin.alter_group_offsets(group, &offsets).await.map_err(text)?;
        results.into_iter().try_for_each(|(_, result)| result.map_err(text))?;
    }
    let mut distant = NewRecord::new(JOBS, DISTANT);
    let value = Some((now().wall_ms + 365 * DAY_MS).to_string().into());
    distant.headers.push(Header { key: DELIVER_AT_HEADER.into(), value });
    send(distant).await?;
    for job in [FINISHED, FAILING, FINISHED] {
        send(NewRecord::new(JOBS, job)).await?;
    }
    work(clients, admin).await?;
    send(NewRecord::new(JOBS, WAITING)).await?;
    producer.close(TIMEOUT).await;
    Ok(())
}

/// Works until the three jobs that are due are finished, one of them as a dead letter.
async fn work(clients: &Clients, admin: &Admin) -> Result<(), String> {
    let mut config = ShareConsumerConfig::new(&clients.bootstrap, QUEUE);
    config.client = clients.config("worker");
    let worker = ShareConsumer::start(config).map_err(text)?;
    worker.subscribe(&[JOBS]);
    let (mut finished, deadline) = (0, Instant::now() + TIMEOUT);
    while finished < 3 || end_offset(admin, LETTERS).await? == Offset::ZERO {
        if Instant::now() > deadline {
            return Err(format!("the queue {QUEUE} has finished only {finished} of 3 jobs"));
        }
        let jobs = worker.poll(POLL_INTERVAL).await.unwrap_or_default();
        for job in &jobs {
            let kind = match job.value.as_deref().unwrap_or_default() {
                value if value == FINISHED.as_bytes() => AcknowledgeType::Accept,
                value if value == FAILING.as_bytes() => AcknowledgeType::Reject,
                _ => return Err("a job that is due in a year was delivered".to_owned()),
            };
            worker.acknowledge(job, kind);
        }
        if worker.commit().await.values().all(Result::is_ok) {
            finished += jobs.len();
        }
    }
    worker.close().await;
    Ok(())
}

async fn check_deleted(clients: &Clients, admin: &Admin) -> Result<(), String> {
    if !read(clients, admin, PLAIN.0).await?.is_empty() {
        return Err("a topic without a queue still has its records".to_owned());
    }
    if !admin.group_offsets(PLAIN.1).await.map_err(text)?.is_empty() {
        return Err("an offset below the log start offset has not expired".to_owned());
    }
    if read(clients, admin, JOBS).await?.iter().any(|job| job == FINISHED) {
        return Err("a distant job still keeps finished jobs in the log".to_owned());
    }
    Ok(())
}

async fn check_kept(clients: &Clients, admin: &Admin) -> Result<(), String> {
    let jobs = read(clients, admin, JOBS).await?;
    for job in [DISTANT, WAITING] {
        if !jobs.iter().any(|kept| kept == job) {
            return Err(format!("the {job} job is deleted, although it never ran"));
        }
    }
    if read(clients, admin, LETTERS).await?.is_empty() {
        return Err("a dead letter is deleted, although nobody has redriven it".to_owned());
    }
    if admin.group_offsets(KEPT.1).await.map_err(text)?.is_empty() {
        return Err("an offset has expired, although it lies within the log".to_owned());
    }
    Ok(())
}

async fn end_offset(admin: &Admin, topic: &str) -> Result<Offset, String> {
    let end = admin.offset(&first_partition(topic), OffsetSpec::Latest).await.map_err(text)?;
    Ok(end.map_or(Offset::ZERO, |(offset, _)| offset))
}

/// The values that a topic has.
async fn read(clients: &Clients, admin: &Admin, topic: &str) -> Result<Vec<String>, String> {
    let (partition, end) = (first_partition(topic), end_offset(admin, topic).await?);
    let mut config = ConsumerConfig::new(&clients.bootstrap);
    config.client = clients.config("reader");
    config.fetching.reset = ResetPolicy::Earliest;
    let reader = Consumer::start(config).map_err(text)?;
    reader.assign(std::slice::from_ref(&partition));
    let (mut values, deadline) = (Vec::new(), Instant::now() + TIMEOUT);
    while reader.position(&partition).await.map_err(text)? < end {
        if Instant::now() > deadline {
            return Err(format!("cannot read {partition} up to offset {end}"));
        }
        for record in reader.poll(POLL_INTERVAL).await.map_err(text)? {
            values.push(String::from_utf8_lossy(&record.value.unwrap_or_default()).into_owned());
        }
    }
    reader.close().await;
    Ok(values)
}
