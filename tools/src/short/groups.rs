//! `ottla groups`: summarises all groups and their lag. Given a group name or an action, it
//! behaves as `ottla consumer-groups`.

use crate::kafka::consumer_groups;
use crate::kit::{Action, Added, Out, ParsedArgs, Spec, Stop, Tool, exception};

/// The definition of `ottla groups`.
pub const TOOL: Tool = Tool {
    name: "groups",
    about: "Show groups and queues, their members and their lag",
    actions: &consumer_groups::actions::common_and::<7>(&[Action::reads("")]),
    spec,
    run,
};

fn spec() -> Spec {
    Spec {
        example: "",
        examples: &[
            "list",
            "describe billing",
            "describe billing --members",
            "reset-offsets billing --topic orders --to-earliest --execute",
            "delete billing",
        ],
        ..(consumer_groups::TOOL.spec)()
    }
    .positional("group", "[GROUP]")
    .implicit(implicit_options)
}

/// Describes a named group by default. Without one, each group gets a summary line.
fn implicit_options(given: &ParsedArgs) -> Added {
    match given.has("group") || given.has("all-groups") {
        true => consumer_groups::implicit_options(given),
        false => Vec::new(),
    }
}

fn run(given: &ParsedArgs, out: &mut Out) -> Result<(), Stop> {
    exception::hide_class_names();
    out.send_errors_to_stderr();
    // Reject a negative `--to-offset`. Users often expect -1 to mean the log end, but Kafka's tool
    // would rewind the group to the first record.
    if let Some(offset) = given.values("to-offset").iter().find(|it| it.starts_with('-')) {
        let why = format!("{offset} is not an offset: use --to-earliest or --to-latest");
        return Err(given.usage(&why));
    }
    // A reader gets the same list with and without the verb.
    let is_summary = given.has("list")
        && given.lists_for_reader()
        && !["state", "type", "group", "zookeeper"].iter().any(|option| given.has(option));
    match consumer_groups::has_action(given) && !is_summary {
        true => consumer_groups::run(given, out),
        false => consumer_groups::summarise(given, out),
    }
}
