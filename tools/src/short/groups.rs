//! `ottla groups`: summarises consumer groups and their lag. Given a group name or an action, it
//! behaves as `ottla consumer-groups`.

use crate::kafka::consumer_groups;
use crate::kit::{Added, Given, Out, Spec, Stop, Tool, exception};

/// The command.
/// The command.
pub const TOOL: Tool =
    Tool { name: "groups", about: "Show consumer groups, their members and their lag", spec, run };

fn spec() -> Spec {
    Spec {
        example: "",
        examples: &[
            "",
            "billing",
            "billing --members",
            "billing --reset-offsets --topic orders --to-earliest --execute",
            "billing --delete",
        ],
        ..(consumer_groups::TOOL.spec)()
    }
    .word("group", "[GROUP]")
    .usual(usual)
}

/// Describes a named group by default. Without one, each group gets a summary line.
fn usual(given: &Given) -> Added {
    match given.has("group") || given.has("all-groups") {
        true => consumer_groups::usual(given),
        false => Vec::new(),
    }
}

fn run(given: &Given, out: &mut Out) -> Result<(), Stop> {
    exception::leave_names_out();
    out.keep_errors_out();
    // Users often expect -1 to mean the log end, but Kafka's tool rewinds the group to the first
    // record.
    if let Some(offset) = given.values("to-offset").iter().find(|it| it.starts_with('-')) {
        let why = format!("{offset} is not an offset: use --to-earliest or --to-latest");
        return Err(given.usage(&why));
    }
    match consumer_groups::asks_for_action(given) {
        true => consumer_groups::run(given, out),
        false => consumer_groups::summarise(given, out),
    }
}
