//! The options of `kafka-consumer-groups`, and their valid combinations.

use ottla_inspect::redrive::REDRIVE_POSITION;
use regex_syntax::ast::ErrorKind;

use super::ActionError;
use crate::kit::{Added, Kind, ParsedArgs, Spec, Stop, dashed};

/// The actions. Exactly one must be given.
const ACTIONS: [&str; 6] =
    ["list", "describe", "delete", "reset-offsets", "delete-offsets", "validate-regex"];

/// The options that select the target of an offset reset.
pub(crate) const SCENARIOS: [&str; 8] = [
    "by-duration",
    "to-datetime",
    "from-file",
    "shift-by",
    "to-offset",
    "to-earliest",
    "to-current",
    "to-latest",
];

/// The options shown in the short help: those needed to manage groups.
const SHOWN: [&str; 18] = [
    "list",
    "describe",
    "group",
    "all-groups",
    "members",
    "state",
    "reset-offsets",
    "topic",
    "to-earliest",
    "to-latest",
    "to-offset",
    "to-datetime",
    "execute",
    "delete",
    "output",
    "yes",
    "bootstrap-server",
    "context",
];

/// Adds the default action: describe if a group is given, otherwise list.
pub(crate) fn implicit_options(given: &ParsedArgs) -> Added {
    if has_action(given) {
        return Vec::new();
    }
    let describes = given.has("group") || given.has("all-groups");
    vec![(if describes { "describe" } else { "list" }, String::new())]
}

/// Whether an action is given.
pub(crate) fn has_action(given: &ParsedArgs) -> bool {
    ACTIONS.iter().any(|action| given.has(action))
}

pub(crate) fn spec() -> Spec {
    let spec = Spec::joptsimple()
        .example("--describe --group billing --bootstrap-server localhost:9092")
        .examples(&[
            "--describe --all-groups --output json",
            "--reset-offsets --group billing --topic orders --to-earliest --execute",
            "--delete --group billing",
        ])
        .short_help(&SHOWN)
        .verbs(&["list", "describe", "delete", "reset-offsets", "delete-offsets"], "group")
        .implicit(implicit_options)
        .bootstrap()
        .required()
        .zookeeper()
        .obsolete("new-consumer", Kind::Flag)
        .command_config()
        .value("timeout", Kind::Long, "ms", "How long to wait for the brokers.")
        .default("30000")
        .flag("list", "List the group ids.")
        .flag("describe", "Show the committed offsets and lag of groups.")
        .flag("delete", "Delete groups with all their offsets.")
        .flag("delete-offsets", "Delete the offsets that --group has committed for --topic.")
        .flag("reset-offsets", "Reset the offsets of a group without members; see --to-...")
        .value("group", Kind::Text, "id", "The consumer group; repeatable.")
        .flag("all-groups", "Every group.")
        .value(
            "topic",
            Kind::Text,
            "t:0,1",
            "The topic, or some of its partitions, whose offsets are reset or deleted; repeatable.",
        )
        .flag(
            "all-topics",
            "With --reset-offsets: every topic for which the group has committed offsets.",
        );
    reset_options(spec)
        .flag("offsets", "With --describe: show offsets and lag (the default).")
        .flag("members", "With --describe: show the group's members.")
        .value(
            "state",
            Kind::Text,
            "stable,empty",
            "With --describe: show the group's state. With --list: add a state column, or list \
             only groups in these states.",
        )
        .optional()
        .value(
            "type",
            Kind::Text,
            "classic,consumer",
            "With --list: add a type column, or list only groups of these types.",
        )
        .optional()
        .flag("verbose", "With --describe: show more columns.")
        .ignore(&[REDRIVE_POSITION])
        .value(
            "validate-regex",
            Kind::Text,
            "regex",
            "Check whether brokers would accept this topic subscription pattern; needs no broker.",
        )
        .output()
}

/// The options that select the target of a reset.
pub(crate) fn target_options(spec: Spec) -> Spec {
    spec.flag("to-earliest", "Reset to the earliest offset.")
        .flag("to-latest", "Reset to the latest offset, so that only new records are consumed.")
        .flag("to-current", "Reset to the committed offset, or to the latest if there is none.")
        .value("to-offset", Kind::Long, "offset", "Reset to this offset.")
        .value("to-datetime", Kind::Text, "2026-01-31T18:30:00.000", "Reset to this time, in UTC.")
        .value(
            "by-duration",
            Kind::Text,
            "PT2H",
            "Reset to this long ago: PT2H is two hours, P1D a day.",
        )
        .value(
            "shift-by",
            Kind::Long,
            "count",
            "Shift the offsets forward by this many records, or back if negative: -10.",
        )
        .value(
            "from-file",
            Kind::File,
            "file",
            "Reset to the offsets in a file of topic,partition,offset lines (as written by \
             --export).",
        )
}

pub(super) fn reset_options(spec: Spec) -> Spec {
    target_options(spec)
        .flag("execute", "With --reset-offsets: commit the new offsets.")
        .flag("dry-run", "With --reset-offsets: only show the new offsets (the default).")
        .flag("export", "With --reset-offsets: print the new offsets as lines for --from-file.")
}

/// Rejects invalid combinations of options, in the same order as Kafka's tool.
pub(crate) fn check(given: &ParsedArgs) -> Result<(), Stop> {
    available(given)?;
    if !given.has("validate-regex") {
        given.require(&["bootstrap-server"])?;
    }
    let chosen = given.has("group") || given.has("all-groups");
    let no_group = |action: &str| given.usage(&format!("--{action} needs --group or --all-groups"));
    if given.has("describe") {
        if !chosen {
            return Err(no_group("describe"));
        }
        let views = ["members", "offsets", "state"];
        if views.iter().any(|view| given.has(view)) {
            given.require_one(&views)?;
        }
        if given.has("state") && given.value("state")?.is_some_and(|value| !value.is_empty()) {
            return Err(given.usage("--state takes a value only with --list"));
        }
    }
    if given.has("delete") {
        if !chosen {
            return Err(no_group("delete"));
        }
        if given.has("topic") {
            return Err(
                given.usage("--delete deletes whole groups; for one topic, use --delete-offsets")
            );
        }
    }
    if given.has("delete-offsets") && !(given.has("group") && given.has("topic")) {
        return Err(given.usage("--delete-offsets needs --group and --topic"));
    }
    if given.has("reset-offsets") {
        check_reset(given)?;
        if !chosen {
            return Err(no_group("reset-offsets"));
        }
    }
    given.exclude("group", &["all-groups"])?;
    given.exclude("group", &["list"])?;
    given.exclude("topic", &["list", "describe"])?;
    if ACTIONS.iter().filter(|action| given.has(action)).count() != 1 {
        return Err(given.usage(&format!("specify exactly one action: {}", dashed(&ACTIONS))));
    }
    Ok(())
}

/// Rejects options that are given without the action they belong to.
fn available(given: &ParsedArgs) -> Result<(), Stop> {
    let describes = given.has("describe");
    let wrong = ["members", "verbose", "offsets"].into_iter().filter(|_| !describes);
    let wrong = wrong.chain((!describes && !given.has("list")).then_some("state"));
    let wrong = wrong.chain((!given.has("list")).then_some("type"));
    let wrong: Vec<&str> = wrong.filter(|option| given.has(option)).collect();
    if wrong.is_empty() {
        return Ok(());
    }
    let what = if wrong.contains(&"type") { "--list" } else { "--describe" };
    Err(given.usage(&format!("only {what} takes {}", dashed(&wrong))))
}

fn check_reset(given: &ParsedArgs) -> Result<(), Stop> {
    given.exclude("dry-run", &["execute"])?;
    if !given.has("dry-run") && !given.has("execute") {
        eprintln!(
            "WARN: this is a dry run, nothing is changed: pass --execute to reset the offsets"
        );
    }
    for scenario in SCENARIOS {
        let others: Vec<&str> = SCENARIOS.into_iter().filter(|other| *other != scenario).collect();
        given.exclude(scenario, &others)?;
    }
    Ok(())
}

/// The numeric options.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Numbers {
    pub(crate) to_offset: Option<i64>,
    pub(crate) shift_by: Option<i64>,
    pub(crate) timeout_ms: u64,
}

impl Numbers {
    /// Parses the numeric options. Kafka's tool does this late, so errors are reported as action
    /// failures rather than usage errors.
    pub(crate) fn read(given: &ParsedArgs) -> Result<Self, ActionError> {
        let failed = |stop: Stop| match stop.reason() {
            Some(message) => ActionError::Failed(message.to_owned()),
            None => ActionError::Stop(stop),
        };
        let number = |name: &str| given.number::<i64>(name).map_err(failed);
        let timeout = number("timeout")?.unwrap_or(30_000);
        Ok(Self {
            to_offset: number("to-offset")?,
            shift_by: number("shift-by")?,
            timeout_ms: u64::try_from(timeout).unwrap_or(0),
        })
    }
}

/// Returns the result line of `--validate-regex`.
pub(crate) fn validate_regex(regex: &str) -> String {
    let parsed = regex_syntax::ast::parse::Parser::new().parse(regex);
    match parsed.map_err(|error| regex_error_text(error.kind())) {
        Ok(_) => format!("The regular expression `{regex}` is valid."),
        Err(why) => format!("The regular expression `{regex}` is invalid: {why}."),
    }
}

/// Describes a regular expression syntax error.
fn regex_error_text(error: &ErrorKind) -> String {
    match error {
        ErrorKind::GroupUnclosed => "a ( without its )".to_owned(),
        ErrorKind::GroupUnopened => "a ) without its (".to_owned(),
        ErrorKind::RepetitionMissing => "nothing to repeat before * + or ?".to_owned(),
        ErrorKind::ClassUnclosed => "a [ without its ]".to_owned(),
        ErrorKind::EscapeUnexpectedEof => "nothing behind the last backslash".to_owned(),
        ErrorKind::EscapeUnrecognized => "no such sign behind a backslash".to_owned(),
        ErrorKind::ClassRangeInvalid | ErrorKind::ClassRangeLiteral => {
            "a range in brackets that is none".to_owned()
        }
        ErrorKind::UnsupportedLookAround | ErrorKind::FlagUnrecognized => {
            "look-around and other signs behind (? that brokers do not know".to_owned()
        }
        other => other.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn regular_expressions_are_judged_as_re2_judges_them() {
        assert_eq!(validate_regex("a.*b"), "The regular expression `a.*b` is valid.");
        let unclosed = "The regular expression `a(b` is invalid: a ( without its ).";
        assert_eq!(validate_regex("a(b"), unclosed);
        assert!(validate_regex("(?=a)").starts_with("The regular expression `(?=a)` is invalid: "));
    }
}
