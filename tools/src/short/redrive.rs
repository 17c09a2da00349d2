//! `ottla redrive GROUP`: produces a group's dead letters to their source topics again.

use std::pin::pin;

use futures_util::FutureExt;
use ottla_client::{Admin, ProducerConfig};
use ottla_inspect::records::SCHEMA;
use ottla_inspect::redrive::{
    Obstacle, PRODUCER_DEFAULTS, Redrive, RedriveError, RedriveRequest, Redriven,
};
use serde_json::json;

use crate::clients::producing::{self, Target};
use crate::kit::{Action, Kind, Out, ParsedArgs, Spec, Stop, Tool, block_on, counted, signalled};
use crate::schemas::encoder_for;

/// The definition of `ottla redrive`.
pub const TOOL: Tool = Tool {
    name: "redrive",
    about: "Queue the dead letters of a group again",
    actions: &[Action::changes("", "Redrive the dead letters of {group}").previews()],
    spec,
    run,
};

fn spec() -> Spec {
    Spec::joptsimple()
        .example("workers --dry-run")
        .examples(&["workers", "billing --from orders.dlq --to orders.retry"])
        .positional("group", "GROUP")
        .value("group", Kind::Text, "id", "The group, if it is not given as the first argument.")
        .value("from", Kind::Text, "topic", "The dead-letter topic. Default: the group's setting.")
        .value(
            "to",
            Kind::Text,
            "topic",
            "The target. Default: each record's source topic, where all groups see it again.",
        )
        .value(
            "source",
            Kind::Text,
            "topic",
            "A topic that letters may name; repeatable. Default: the group's only topic.",
        )
        .value("max-messages", Kind::Long, "count", "Stop after this many records.")
        .flag(
            "skip-missing",
            "Pass over dead letters whose source is deleted, outdated or not allowed.",
        )
        .flag("overwrite", "Also redrive records whose key has changed in a compacted topic.")
        .ignore(&[SCHEMA])
        .flag("dry-run", "Only count what would be redriven.")
        .bootstrap()
        .command_config()
        .command_property("Set a producer property.")
        .output()
}

fn producer_config(given: &ParsedArgs) -> Result<ProducerConfig, Stop> {
    let mut properties = given.properties()?;
    for (key, value) in PRODUCER_DEFAULTS {
        if properties.get(key).is_none() {
            properties.set(key, value);
        }
    }
    producing::configure(given.client_with(&properties)?, &properties)
}

fn run(given: &ParsedArgs, out: &mut Out) -> Result<(), Stop> {
    let group = given.value("group")?.ok_or_else(|| given.usage("the group is missing"))?;
    let request = RedriveRequest {
        from: given.value("from")?.map(str::to_owned),
        to: given.value("to")?.map(str::to_owned),
        sources: given.values("source").into_iter().map(str::to_owned).collect(),
        max_records: given.number("max-messages")?,
        skip_missing: given.has("skip-missing"),
        overwrite: given.has("overwrite"),
        ranges: None,
        dry_run: given.has("dry-run"),
    };
    let config = producer_config(given)?;
    let explain = |error| with_remedy(given, group, &error);
    block_on(async {
        let admin = &Admin::start(config.client.clone())?;
        let mut redrive = Redrive::prepare(admin, group, &request).await.map_err(explain)?;
        if let Some(to) = &request.to {
            let (target, ignored) = (Target::connect(&config, to).await?, given.values("ignore"));
            redrive.encoder =
                Some(encoder_for(&target, None, given.properties()?, &ignored).await?);
        }
        if !request.dry_run {
            redrive.start_producer(config).await?;
        }
        let mut signal = pin!(signalled());
        let mut exit_code = None;
        let mut is_signalled = || {
            exit_code = signal.as_mut().now_or_never();
            exit_code.is_some()
        };
        let result = redrive.run(&mut is_signalled).await;
        report(given, &redrive.into_outcome(), out)?;
        result.map_err(explain)?;
        exit_code.map_or(Ok(()), |code| Err(Stop::Exit(code)))
    })
}

fn with_remedy(given: &ParsedArgs, group: &str, error: &RedriveError) -> Stop {
    const SKIP: &str = "--skip-missing passes over such dead letters";
    Stop::error(match error {
        RedriveError::SameTopic => return given.usage("--to names the dead-letter topic itself"),
        RedriveError::NoDeadLetterTopic(_) => format!("{error}: name one with --from"),
        RedriveError::Blocked { obstacle: Obstacle::NotAllowed(source), .. } => {
            let topic = &source.topic;
            format!("{error}: add --source {topic} if {group} should consume that topic; {SKIP}")
        }
        RedriveError::Blocked { obstacle: Obstacle::Superseded(..), .. } => {
            format!("{error}; --overwrite writes the old value again, and {SKIP}")
        }
        RedriveError::Blocked { obstacle: Obstacle::Misfit(_), .. } => {
            format!("{error}; {SKIP}, and --ignore {SCHEMA} sends them as they are")
        }
        RedriveError::Blocked { .. } => format!("{error}; {SKIP}"),
        RedriveError::Failed(_) => error.to_string(),
    })
}

fn report(given: &ParsedArgs, done: &Redriven, out: &mut Out) -> Result<(), Stop> {
    for warning in &done.warnings {
        eprintln!("WARN {warning}");
    }
    let verb = if given.has("dry-run") { "Would redrive" } else { "Redrove" };
    let records = counted(done.total(), "record");
    let mut text = format!("{verb} {records} from {}{}.", done.from, given.context_suffix());
    for (topic, count) in &done.topics {
        text += &format!("\n  {count} to {topic}: every group of that topic receives them");
    }
    let skipped = [
        (done.missing, "no source"),
        (done.foreign, "not of this group"),
        (done.aborted, "aborted"),
    ];
    for (count, why) in skipped {
        if count > 0 {
            text += &format!("\n  {count} skipped: {why}");
        }
    }
    let result = json!({
        "executed": !given.has("dry-run"),
        "from": done.from,
        "redriven": done.total(),
        "topics": done.topics,
        "missing": done.missing,
        "foreign": done.foreign,
        "aborted": done.aborted,
    });
    given.report(&result, &text, out)
}
