//! `ottla consume TOPIC`: an everyday shorthand for `ottla console-consumer` that starts at the
//! earliest offset, skips aborted records, and joins no group unless one is named.

use std::time::Duration;

use ottla_client::Admin;
use ottla_client::admin::OffsetSpec;
use ottla_config::spelling::time_ms;
use ottla_inspect::lag;
use ottla_inspect::records::Period;
use ottla_wire::base::TopicPartition;

use crate::clients::producing::now_ms;
use crate::kafka::console_consumer::{self, Range, Start, is_table};
use crate::kit::{self, Action, Added, Kind, Out, ParsedArgs, Spec, Stop, Tool, block_on};

/// The definition of `ottla consume`.
pub const TOOL: Tool = Tool {
    name: "consume",
    about: "Print the records of a topic from the beginning",
    actions: &[Action::reads(""), Action::routine("--group")],
    spec,
    run,
};

/// How long the search for open transactions may take. An offline partition would block it.
const WARNING_TIMEOUT: Duration = Duration::from_secs(1);

/// The options shown in the help: those needed to inspect records.
const SHOWN: [&str; 27] = [
    "new",
    "tail",
    "since",
    "until",
    "stop-early",
    "to-end",
    "contains",
    "ignore-case",
    "with-key",
    "filter",
    "latest",
    "max-messages",
    "timeout-ms",
    "key",
    "decode",
    "raw",
    "schema-registry",
    "output",
    "keep-formulas",
    "group",
    "partition",
    "offset",
    "include",
    "isolation-level",
    "bootstrap-server",
    "context",
    "command-config",
];

fn spec() -> Spec {
    let spec = Spec {
        example: "orders",
        examples: &[
            "orders --new",
            "orders --tail 5",
            "orders --since 2h --until 1h",
            "orders --since 2026-12-01 --until 2027-01-01",
            "orders --to-end --filter 'value.cents > 1000'",
            "customers --with-key 007 --latest",
            "orders --max-messages 10 --key",
            "orders --partition 0 --offset 500",
            "orders --group billing",
            "orders --to-end --output json | jq .value",
            "orders --output csv > orders.csv",
        ],
        ..(console_consumer::TOOL.spec)()
    };
    spec.flag("new", "Print only records produced from now on.")
        .ottla_only()
        .value("tail", Kind::Integer, "count", "Start with the last records of each partition.")
        .ottla_only()
        .value("since", Kind::Text, "time", "Only records from an age (2h, 7d) or a UTC time on.")
        .ottla_only()
        .value("until", Kind::Text, "time", "End before this time. A date means its first instant.")
        .more("With --group, a partition ends at its first record from then on.")
        .ottla_only()
        .flag("stop-early", "End a partition at its first record after --until, missing late ones.")
        .ottla_only()
        .flag("to-end", "Exit after the records that exist now.")
        .ottla_only()
        .value("contains", Kind::Text, "text", "Only records with this in key, value or a header.")
        .ottla_only()
        .flag("ignore-case", "Let --contains treat upper and lower case alike.")
        .ottla_only()
        .value("with-key", Kind::Text, "key", "Only records with this key.")
        .ottla_only()
        .value("filter", Kind::Text, "expression", "Only records that satisfy this CEL expression.")
        .ottla_only()
        .flag("latest", "Only the last record of each key. Implies --to-end.")
        .ottla_only()
        .flag("key", "Print the key before the value.")
        .ottla_only()
        .flag("decode", "Print records that have a schema as JSON. Default on a terminal.")
        .ottla_only()
        .flag("raw", "Do not decode records.")
        .ottla_only()
        .flag("keep-formulas", "In CSV, do not escape what a spreadsheet would run.")
        .ottla_only()
        .help_of(
            "output",
            "text|json|csv",
            "json: a line for each record. csv: a column per field.",
        )
        .schema_registry()
        .default_of("offset", "earliest")
        .default_of("isolation-level", "read_committed")
        .positional("topic", "TOPIC")
        .short_help(&SHOWN)
        .implicit(implicit_options)
}

fn run(given: &ParsedArgs, out: &mut Out) -> Result<(), Stop> {
    kit::exception::hide_class_names();
    given.exclude("tail", &["since", "new", "offset", "group", "include"])?;
    given.exclude("since", &["new", "offset", "group", "include"])?;
    given.exclude("latest", &["new", "group", "include"])?;
    given.exclude("to-end", &["new"])?;
    if given.has("ignore-case") && !given.has("contains") {
        return Err(given.usage("--ignore-case needs --contains"));
    }
    if given.has("stop-early") && !given.has("until") {
        return Err(given.usage("--stop-early needs --until"));
    }
    if is_table(given)? {
        // The header needs all records, so the table must end, and nothing may be committed early.
        let unfit = ["new", "group", "formatter", "key-deserializer", "value-deserializer"];
        if let Some(option) = unfit.iter().find(|it| given.has(it)) {
            return Err(given.usage(&format!("--{option} does not apply to --output csv")));
        }
    } else if given.has("keep-formulas") {
        return Err(given.usage("--keep-formulas needs --output csv"));
    }
    let mut range = range(given)?;
    if let Some(topic) = given.value("topic")? {
        block_on(fit_to_topic(given, topic, &mut range))?;
    }
    let warning =
        async { _ = tokio::time::timeout(WARNING_TIMEOUT, warn_if_held_back(given)).await };
    console_consumer::run_without_generated_group(given, range, warning, out)
}

fn range(given: &ParsedArgs) -> Result<Range, Stop> {
    let now = now_ms();
    let time = |option| {
        let time = given.value(option)?.map(|text| time_ms(text, now)).transpose();
        time.map_err(|why| given.usage(&format!("--{option}: {why}")))
    };
    let since = time("since")?;
    let until = time("until")?;
    let earliest = since.or(given.has("new").then_some(now));
    if earliest.zip(until).is_some_and(|(earliest, until)| until <= earliest) {
        return Err(given.usage(
            "--until is not after the start; an age such as 1h is in the past, and a date means \
             its first instant",
        ));
    }
    let ends_now = given.has("to-end") || given.has("latest") || is_table(given)?;
    Ok(Range {
        start: given.number("tail")?.map(Start::Tail).or(since.map(Start::Since)),
        period: Period::new(since, until, given.has("stop-early")),
        follow_until: if ends_now { Some(0) } else { until },
        offline: Vec::new(),
    })
}

/// Names the open transactions that hide records of the topic.
async fn warn_if_held_back(given: &ParsedArgs) -> Result<(), Stop> {
    if let (Some(topic), Some("read_committed")) =
        (given.value("topic")?, given.value("isolation-level")?)
    {
        let admin = Admin::start(given.client_with(&given.properties()?)?)?;
        let partitions = kit::partitions(&admin, topic, given.number("partition")?).await?;
        let ends = lag::offsets(&admin, partitions.iter(), OffsetSpec::Latest).await?;
        kit::warn_if_held_back(&admin, &ends, &lag::stable_offsets(&admin, ends.keys()).await?)
            .await;
    }
    Ok(())
}

/// Validates the topic, partition and offset, and completes the range. After a typo the consumer
/// would wait forever, and the broker might auto-create the topic.
async fn fit_to_topic(given: &ParsedArgs, topic: &str, range: &mut Range) -> Result<(), Stop> {
    // `client_with` does not warn about unused settings. The console consumer does that later, once
    // it has read its own settings.
    let admin = Admin::start(given.client_with(&given.properties()?)?)?;
    let only = given.number("partition")?;
    let partitions = kit::partitions(&admin, topic, only).await?;
    let described = admin.describe_topics(&[topic.to_owned()], i32::MAX).await.unwrap_or_default();
    for found in described.into_iter().flatten().flat_map(|it| it.partitions) {
        if found.leader.is_none() && only.is_none_or(|only| only == found.partition) {
            let partition = TopicPartition::new(topic, found.partition);
            eprintln!("WARN {partition} has no leader; waiting for it");
            range.offline.push(partition);
        }
    }
    range.period = range.period.in_topic(&admin, topic).await;
    let Some(at) = only.and(partitions.first()) else { return Ok(()) };
    let Some(Ok(wanted)) = given.value("offset")?.map(str::parse::<i64>) else { return Ok(()) };
    let offset = async |spec| {
        Ok::<_, Stop>(kit::offsets(&admin, &partitions, spec).await?.remove(at).unwrap_or(0))
    };
    let (start, end) = (offset(OffsetSpec::Earliest).await?, offset(OffsetSpec::Latest).await?);
    if (start..=end).contains(&wanted) {
        return Ok(());
    }
    Err(Stop::error(format!(
        "{at} has no offset {wanted}: its log starts at {start} and ends at {end}"
    )))
}

fn implicit_options(given: &ParsedArgs) -> Added {
    let mut added = Vec::new();
    if !given.has("new") && !given.has("offset") && !given.has("from-beginning") {
        added.push(("from-beginning", String::new()));
    }
    if given.has("key") {
        added.push(("formatter-property", "print.key=true".to_owned()));
    }
    added
}
