//! The worker's own thread. It follows the config and status topics and the group, and makes the
//! running tasks match them. After an error it loads everything again, while the tasks run on.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use actix::Addr;
use futures_util::FutureExt;
use futures_util::future::{join_all, try_join_all};
use ottla_client::admin::{NewTopic, ResourceKind};
use ottla_client::task::{self, Backoff, StopSignal, TableReader, TaskHandle};
use ottla_client::{Consumer, ConsumerRecord, TopicPartition};
use ottla_runtime::tell;
use serde_json::{Value as Json, json};
use tokio::time::{sleep, timeout};

use super::actor::{ConnectorActor, ResetTopics, STOP_TIMEOUT};
use super::assignor::{Assignor, Plan};
use super::migration;
use super::runner::Runner;
use super::shared::{Shared, record};
use super::tables::{CONNECTOR, STATUS, TOPICS_RESET, Tables, TaskId};
use crate::status::{Monitor, Report};
use crate::task::{STOP_GRACE, ensure_topic};
use crate::{Error, Result, TaskStatus};

const REPORT_INTERVAL: Duration = Duration::from_millis(500);
const POLL: Duration = Duration::from_secs(10);

struct Running {
    /// `None` once the task is told to stop.
    revision: Option<i64>,
    /// The offset of the last [`ResetTopics`] that the actor was told.
    topics_reset: Option<i64>,
    actor: Addr<ConnectorActor>,
    handle: TaskHandle,
}

type Tasks = BTreeMap<TaskId, Running>;

pub(super) async fn run(shared: Arc<Shared>, stop: StopSignal) {
    let mut tasks = Tasks::new();
    let attempt = async || {
        let mut member = None;
        let result = tokio::select! {
            result = session(&shared, &mut tasks, &mut member) => result,
            () = stop.requested() => Ok(()),
        };
        if stop.is_requested() {
            stop_all(std::mem::take(&mut tasks)).await;
        }
        if let Some(member) = member {
            _ = timeout(STOP_GRACE, member.shut_down()).await;
        }
        let Err(error) = result else { return Ok(()) };
        if shared.outage.send_replace(Some(error.clone())).as_ref() != Some(&error) {
            tracing::warn!(%error, "the connector worker is retrying");
        }
        // Even a missing right is retried, because the operator may grant it.
        Err(ottla_client::ClientError::Disconnected.into())
    };
    let backoff = Backoff { initial: Duration::from_millis(100), ..Backoff::default() };
    _ = task::supervise(&stop, backoff, attempt, |_| {}).await;
    stop_all(tasks).await;
}

async fn stop_all(tasks: Tasks) {
    tasks.values().for_each(|task| task.handle.stop());
    _ = timeout(STOP_TIMEOUT, join_all(tasks.values().map(|task| task.handle.finished()))).await;
}

async fn session(
    shared: &Arc<Shared>,
    tasks: &mut Tasks,
    member: &mut Option<Consumer>,
) -> Result<()> {
    create_topic(shared, "offset", &shared.storage.offsets).await?;
    if shared.is_standalone {
        shared.outage.send_replace(None);
        shared.tables.send_modify(|tables| _ = tables.position.get_or_insert(0));
        return herd(shared, tasks, None).await;
    }
    create_topic(shared, "status", &shared.storage.status).await?;
    create_topic(shared, "config", &shared.storage.configs).await?;
    let reader = load(shared).await?;
    let member = &*member.insert(join(shared).map_err(Error::of_client)?);
    let stay = async {
        loop {
            let error = |it| Error::of_client(it).within(format!("group {}", shared.storage.group));
            member.poll(REPORT_INTERVAL).await.map_err(error)?;
            shared.outage.send_if_modified(|outage| outage.take().is_some());
        }
    };
    tokio::select! {
        result = stay => result,
        result = follow(shared, reader) => result,
        result = herd(shared, tasks, Some(member)) => result,
        result = publish(shared) => result,
    }
}

/// Creates one of the worker's topics, or checks that it loses nothing to retention.
async fn create_topic(shared: &Shared, kind: &str, name: &str) -> Result<()> {
    let admin = shared.client.admin().await?;
    let brokers = admin.describe_cluster_with(true).await.map_err(Error::of_client)?.brokers.len();
    let mut topic =
        NewTopic { replication_factor: brokers.clamp(1, 3) as i16, ..NewTopic::new(name, 1) };
    // Every start reads these topics whole, so they are compacted early.
    let defaults = [("segment.bytes", "8388608"), ("delete.retention.ms", "3600000")];
    let own = shared.settings.section(&format!("{kind}.storage"));
    let defaults = defaults.into_iter().filter(|_| kind != "config");
    for (key, value) in defaults.chain(own.iter()).chain([("cleanup.policy", "compact")]) {
        match key {
            "topic" | "partitions" | "file.filename" => {}
            "replication.factor" => topic.replication_factor = value.parse().unwrap_or(-1),
            _ => _ = topic.configs.insert(key.to_owned(), value.to_owned()),
        }
    }
    ensure_topic(&shared.client, topic).await?;
    // As in Connect, a worker that may not describe the topic trusts it.
    let described = admin.describe_configs(ResourceKind::Topic, &[name.to_owned()], false).await;
    let mut entries = described.into_iter().flatten().flatten().flatten();
    if entries.any(|it| it.name == "cleanup.policy" && it.value.as_deref() != Some("compact")) {
        return Err(Error::fatal(format!(
            "topic {name} would lose records: set cleanup.policy=compact"
        )));
    }
    Ok(())
}

fn apply(shared: &Shared, reader: &TableReader, records: Vec<ConsumerRecord>, tables: &mut Tables) {
    let configs = shared.storage.configs.as_str();
    for record in records {
        let key = String::from_utf8_lossy(record.key.as_deref().unwrap_or_default());
        if *record.topic == *configs {
            tables.apply_config(&key, record.value.as_deref(), record.offset.0);
            let name = key.strip_prefix(CONNECTOR);
            if let Some(stored) = name.and_then(|it| tables.connectors.get_mut(it)) {
                migration::convert(stored, &|settings, key| shared.effective(settings, key));
            }
        } else {
            tables.apply_status(&key, record.value.as_deref());
        }
    }
    let position = reader.position(&TopicPartition::new(configs, 0));
    tables.position = position.map(|it| it.0).or(tables.position);
}

/// Reads the topics to their ends before anything acts on them.
pub(super) async fn load(shared: &Shared) -> Result<TableReader> {
    let topics = [&shared.storage.configs, &shared.storage.status];
    let partitions = topics.map(|topic| TopicPartition::new(topic.as_str(), 0));
    let (mut reader, mut tables) = (TableReader::start(&shared.client).await?, Tables::default());
    let ends = reader.high_watermarks(&partitions).await?;
    partitions.into_iter().for_each(|partition| reader.add(partition, None));
    while ends.iter().any(|(partition, end)| reader.position(partition) < Some(*end)) {
        let records = reader.poll(POLL).await?;
        apply(shared, &reader, records, &mut tables);
    }
    shared.tables.send_replace(tables);
    Ok(reader)
}

async fn follow(shared: &Shared, mut reader: TableReader) -> Result<()> {
    loop {
        let records = reader.poll(POLL).await?;
        shared.tables.send_modify(|tables| apply(shared, &reader, records, tables));
    }
}

fn join(shared: &Shared) -> Result<Consumer, ottla_client::Error> {
    let mut config = shared.client.consumer_config(Some(&shared.storage.group));
    config.auto_commit = None;
    config.client.auto_create_topics = false;
    if let Some(group) = &mut config.group {
        group.instance_id = None;
        group.session_timeout_ms = shared.settings.int("session.timeout.ms").unsigned_abs();
        let interval = shared.settings.int("heartbeat.interval.ms").unsigned_abs();
        group.heartbeat_interval_ms = interval.min(group.session_timeout_ms / 3);
    }
    let (tables, plan) = (shared.tables.subscribe(), shared.plan.clone());
    let assignor = Arc::new(Assignor { member: shared.member(), tables, plan });
    let consumer = Consumer::start_with_assignor(config, assignor)?;
    consumer.subscribe(&[&shared.storage.configs])?;
    Ok(consumer)
}

/// Reconciles after each change, and asks for a new plan if a connector is newer than the plan.
async fn herd(shared: &Arc<Shared>, tasks: &mut Tasks, member: Option<&Consumer>) -> Result<()> {
    let (mut table_changes, mut plans) = (shared.tables.subscribe(), shared.plan.subscribe());
    let mut has_asked = true;
    loop {
        let plan = plans.borrow().clone();
        {
            let tables = table_changes.borrow_and_update();
            match (tables.connectors.values().any(|it| it.offset >= plan.position), member) {
                (true, Some(member)) if !std::mem::replace(&mut has_asked, true) => {
                    member.enforce_rebalance()
                }
                (true, None) => {
                    shared.plan.send_replace(Plan::new(
                        &tables,
                        [(String::new(), shared.member())].into(),
                    ));
                }
                _ => {}
            }
            reconcile(shared, &tables, &plan, tasks)?;
        }
        tokio::select! {
            _ = table_changes.changed() => {}
            _ = plans.changed() => has_asked = false,
        }
    }
}

fn reconcile(shared: &Arc<Shared>, tables: &Tables, plan: &Plan, tasks: &mut Tasks) -> Result<()> {
    let (member, mut monitors) = (shared.member(), shared.monitors.lock());
    let wanted =
        plan.own_tasks().into_iter().filter_map(|id| Some((id.clone(), tables.revision(&id)?)));
    let wanted = BTreeMap::from_iter(
        wanted.filter(|(id, _)| member.can_run(&tables.connectors[&id.connector])),
    );
    for (_, task) in tasks.iter_mut().filter(|(id, it)| wanted.get(id) != it.revision.as_ref()) {
        task.revision = None;
        task.handle.stop();
    }
    tasks.retain(|_, it| it.revision.is_some() || it.handle.finished().now_or_never().is_none());
    monitors.retain(|id, _| wanted.contains_key(id));
    for (id, revision) in wanted {
        if tasks.get(&id).is_none_or(|task| task.revision.is_none()) {
            let last = monitors.get(&id).map(|it| it.0.lock().clone());
            let last = last.or_else(|| tables.reports.get(&id).cloned()).unwrap_or_default();
            let status =
                TaskStatus { id: id.number, worker_id: shared.id.clone(), ..TaskStatus::default() };
            let monitor = Monitor(Arc::new(Report { status, revision, ..last }.into()));
            monitors.insert(id.clone(), monitor.clone());
            let (stored, target) =
                (tables.connectors[&id.connector].clone(), tables.target(&id.connector));
            let runner = Runner {
                shared: Arc::clone(shared),
                id: id.clone(),
                revision,
                stored,
                target,
                monitor,
            };
            let predecessor = tasks.remove(&id).map(|it| it.handle);
            let (actor, handle) = ConnectorActor::spawn(runner, predecessor)?;
            let task = Running { revision: Some(revision), topics_reset: None, actor, handle };
            tasks.insert(id, task);
        }
    }
    for (id, task) in tasks {
        let offset = tables.mark(TOPICS_RESET, &id.connector);
        if task.topics_reset.replace(offset) != Some(offset) {
            tell(&task.actor, ResetTopics { offset });
        }
    }
    Ok(())
}

/// Writes each report that differs from the status topic, which also corrects a late write of a
/// former owner, and deletes those of removed tasks.
async fn publish(shared: &Shared) -> Result<()> {
    loop {
        sleep(REPORT_INTERVAL).await;
        let mut records = Vec::new();
        {
            let tables = shared.tables.borrow();
            let mut add = |id: &TaskId, value| {
                records.push(record(&shared.storage.status, format!("{STATUS}{id}"), &value))
            };
            for (id, monitor) in &*shared.monitors.lock() {
                let report = monitor.0.lock();
                if tables.reports.get(id) != Some(&*report) {
                    add(id, json!(*report));
                }
            }
            let removed = tables.reports.keys().filter(|id| tables.revision(id).is_none());
            removed.for_each(|id| add(id, Json::Null));
        }
        try_join_all(records.into_iter().map(|record| shared.client.send(record))).await?;
    }
}
