//! `ottla rewind`: moves a group, a queue or a sink, after a preview of its old and new offsets.
//! A group is moved through the brokers, and a sink through its worker, which can reach its target.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use ottla_client::Admin;
use ottla_config::spelling::time_ms;
use ottla_connect::{Properties, sink_of_group};
use ottla_inspect::views::{NewOffset, NewOffsets, Positions, Reader, Viewer};
use ottla_inspect::{OUTDATED, counted, now_ms};
use ottla_tools::kit::{Stop, Target, printable_lines, remember_cluster, require_consent};
use serde_json::{Value, json};
use tokio::time::timeout;

use super::connect::rest::{Rest, path_of};
use super::connect::{server, show};
use crate::failure::Failure;
use crate::output::Output;

/// How long the rewind of a group waits to learn whether that is a sink's.
const WORKER_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Debug, clap::Args)]
#[group(skip)]
pub(crate) struct Arguments {
    /// A consumer group, or the group of a queue
    #[arg(required_unless_present = "sink")]
    group: Option<String>,
    /// A sink connector, instead of a group
    #[arg(long, value_name = "NAME", conflicts_with = "group")]
    sink: Option<String>,
    #[command(flatten)]
    destination: Destination,
    /// Only in this topic [default: all that it reads]
    #[arg(long, value_name = "NAME")]
    topic: Option<String>,
    /// Only in these partitions
    #[arg(long, value_name = "NUMBER", value_delimiter = ',')]
    partition: Vec<i32>,
    /// Only show the old and the new offsets
    #[arg(long)]
    dry_run: bool,
    /// Do not ask for confirmation
    #[arg(long)]
    yes: bool,
    #[command(flatten)]
    server: server::Options,
    /// The output format
    #[arg(long, value_enum, default_value = "table")]
    output: Output,
}

#[derive(Debug, clap::Args)]
#[group(required = true, multiple = false)]
struct Destination {
    /// To an age (3h), a UTC time (2026-01-31T18:30), earliest or latest
    #[arg(long, value_name = "TIME", value_parser = time)]
    to: Option<Value>,
    /// To this offset, or the nearest one in the log
    #[arg(long, value_parser = clap::value_parser!(i64).range(0..))]
    offset: Option<i64>,
    /// By this many offsets; a negative number goes back
    #[arg(long, value_name = "COUNT", allow_negative_numbers = true)]
    shift: Option<i64>,
}

fn time(text: &str) -> Result<Value, String> {
    match text {
        "earliest" | "latest" => Ok(json!(text)),
        _ => time_ms(text, now_ms()).map(|ms| json!({"timestamp": ms})),
    }
}

impl Arguments {
    /// The cluster or the worker, for the guard.
    pub(crate) fn targets(&self) -> Result<Vec<Target>, Stop> {
        if self.sink.is_some() { self.server.targets() } else { self.server.connection.targets() }
    }

    /// The body that the HTTP API takes for a preview.
    fn request(&self) -> Value {
        let Destination { to, offset, shift } = &self.destination;
        let offset = offset.map(|it| json!({"offset": it}));
        let to = to.clone().or(offset).unwrap_or_else(|| json!({"shift": shift}));
        let partitions = Some(&self.partition).filter(|it| !it.is_empty());
        json!({"topic": self.topic, "partitions": partitions, "to": to})
    }
}

/// What is moved.
struct Subject {
    name: String,
    /// The cluster, as a question or a report names it.
    place: String,
    access: Access,
}

enum Access {
    Group { viewer: Viewer, is_name_of_sink: bool },
    Sink(Box<Rest>),
}

fn text(error: impl Into<Stop>) -> String {
    error.into().into()
}

impl Subject {
    async fn find(arguments: &Arguments) -> Result<Self, String> {
        let server = &arguments.server;
        if let Some(name) = arguments.sink.clone() {
            let rest = server.connect().await?;
            return Ok(Self {
                name,
                place: rest.0.url().to_owned(),
                access: Access::Sink(Box::new(rest)),
            });
        }
        let name = arguments.group.clone().unwrap_or_default();
        let cluster = server.connection.cluster()?;
        let mut config = cluster.client()?;
        remember_cluster(&mut config);
        let place = match &cluster.context {
            Some((context, _)) => format!("{context} ({})", cluster.bootstrap),
            None => cluster.bootstrap.clone(),
        };
        let transport = Arc::clone(&config.transport);
        let admin = Admin::start(config).map_err(text)?;
        let worker = timeout(WORKER_TIMEOUT, Worker::find(server, &admin)).await.ok().flatten();
        let is_name_of_sink = worker.as_ref().is_some_and(|it| it.sinks.contains_key(&name));
        if let Some(Worker { rest, sinks }) = worker
            && let Some(name) = sink_of_group(&sinks, &name)
        {
            return Ok(Self { name, place, access: Access::Sink(Box::new(rest)) });
        }
        let viewer = Viewer { admin, transport, may: Box::new(|_, _| true) };
        Ok(Self { name, place, access: Access::Group { viewer, is_name_of_sink } })
    }

    fn label(&self) -> String {
        let kind = if matches!(self.access, Access::Sink(_)) { "sink" } else { "group" };
        format!("the {kind} {}", self.name)
    }

    /// A reset would create the group, and so report success for a misspelt name.
    async fn positions(&self, viewer: &Viewer) -> Result<Positions, String> {
        let (name, found) = (&self.name, viewer.positions(&self.name).await.map_err(text)?);
        if found.reader == Reader::Absent {
            return Err(match self.access {
                Access::Group { is_name_of_sink: true, .. } => {
                    format!("there is no group {name}; for the sink, write --sink {name}")
                }
                _ => format!("there is no group {name}"),
            });
        }
        Ok(found)
    }

    async fn plan(&self, request: Value) -> Result<NewOffsets, String> {
        let plan: NewOffsets = match &self.access {
            Access::Group { viewer, .. } => {
                let request = serde_json::from_value(request).map_err(|it| it.to_string())?;
                viewer.plan_reset(&self.positions(viewer).await?, &request).await.map_err(text)?
            }
            Access::Sink(rest) => {
                let path = format!("/api{}", path_of(&self.name, "/offsets/plan"));
                let plan = rest.call("POST", &path, Some(request)).await?;
                serde_json::from_value(plan).map_err(|it| it.to_string())?
            }
        };
        if plan.offsets.is_empty() {
            let advice = "name a topic with --topic, and a place with --to or --offset";
            return Err(format!("{} has no position to move: {advice}", self.label()));
        }
        Ok(plan)
    }

    async fn apply(&self, plan: &NewOffsets) -> Result<(), String> {
        match &self.access {
            Access::Group { viewer, .. } => {
                let from = self.positions(viewer).await?;
                viewer.reset_group(&self.name, &from, plan).await.map_err(text)
            }
            Access::Sink(rest) => {
                let path = format!("/api{}", path_of(&self.name, "/offsets"));
                rest.call("PUT", &path, Some(json!(plan))).await.map(drop)
            }
        }
    }

    /// The command of `ottla connect` that a sink needs next, as a sentence.
    fn next_step(&self, verb: &str) -> String {
        match self.access {
            Access::Group { .. } => String::new(),
            Access::Sink(_) => format!(" Run `ottla connect {verb} {}`.", self.name),
        }
    }
}

/// The server that runs the cluster's connectors.
struct Worker {
    rest: Rest,
    /// The settings of each sink.
    sinks: BTreeMap<String, Properties>,
}

impl Worker {
    /// `None` unless a server of this cluster responds.
    async fn find(server: &server::Options, admin: &Admin) -> Option<Self> {
        let rest = server.connect().await.ok()?;
        let cluster = admin.describe_cluster().await.ok()?.cluster_id;
        rest.get("/").await.ok().filter(|it| it["kafka_cluster_id"] == cluster.as_str())?;
        let all = rest.get("/connectors?expand=info").await.ok()?;
        let sinks = all.as_object()?.iter().filter(|(_, it)| it["info"]["type"] == "sink");
        let sinks = sinks.filter_map(|(name, it)| {
            Some((name.clone(), serde_json::from_value(it["info"]["config"].clone()).ok()?))
        });
        Some(Self { rest, sinks: sinks.collect() })
    }
}

fn table(plan: &NewOffsets) -> String {
    let row = |it: &NewOffset| {
        let effect = match (it.repeated, it.skipped) {
            (None, _) => "starts there".to_owned(),
            (Some(count @ 1..), _) => format!("reads {count} again"),
            (_, Some(count @ 1..)) => format!("skips {count}"),
            _ => "stays".to_owned(),
        };
        let old = it.current().map_or(json!("-"), Value::from);
        json!({
            "topic": it.topic, "partition": it.partition, "old": old, "new": it.offset.0,
            "effect": effect,
        })
    };
    let rows = Vec::from_iter(plan.offsets.iter().map(row));
    show::table(&["topic", "partition", "old", "new", "effect"], &rows)
}

fn document(plan: &NewOffsets, executed: bool) -> Value {
    let rows = plan.offsets.iter().map(|it| {
        json!({
            "topic": it.topic, "partition": it.partition, "oldOffset": it.current(),
            "newOffset": it.offset.0, "repeated": it.repeated, "skipped": it.skipped,
        })
    });
    json!({"executed": executed, "offsets": Vec::from_iter(rows), "obstacle": plan.obstacle})
}

/// `protected` names the cluster if the guard has found it to be protected.
pub(crate) fn run(arguments: &Arguments, protected: Option<String>) -> Result<(), Failure> {
    let outcome = actix::System::new().block_on(rewind(arguments, protected));
    let (text, json) =
        outcome.map_err(|why| Failure::Rewind(printable_lines(&why).into_owned()))?;
    arguments.output.print(&text, &json)
}

async fn rewind(
    arguments: &Arguments,
    protected: Option<String>,
) -> Result<(String, Value), String> {
    let subject = Subject::find(arguments).await?;
    let (label, place) = (subject.label(), &subject.place);
    let mut plan = subject.plan(arguments.request()).await?;
    loop {
        let obstacle =
            plan.obstacle.as_ref().map(|it| format!("{it}.{}", subject.next_step("stop")));
        if arguments.dry_run {
            obstacle.inspect(|it| eprintln!("WARN {}", printable_lines(it)));
            let text = format!("{}Would move {label} on {place}.\n", table(&plan));
            return Ok((text, document(&plan, false)));
        }
        obstacle.map_or(Ok(()), Err)?;
        let what = format!("{label} in {}", counted(plan.offsets.len(), "partition"));
        let mut shown = table(&plan);
        if !arguments.yes {
            eprint!("{}", printable_lines(&std::mem::take(&mut shown)));
            require_consent(&format!("Move {what}"), protected.as_ref().unwrap_or(place))?;
        }
        let Err(error) = subject.apply(&plan).await else {
            let text = format!("{shown}Moved {what} on {place}.{}\n", subject.next_step("resume"));
            return Ok((text, document(&plan, true)));
        };
        if arguments.yes || !error.ends_with(OUTDATED) {
            return Err(error);
        }
        eprintln!("WARN {}", printable_lines(&error));
        plan = subject.plan(arguments.request()).await?;
    }
}
