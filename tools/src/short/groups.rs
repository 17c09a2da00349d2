//! `ottla groups`: who reads what, and how far behind. With the name of a group or an action it is
//! `ottla consumer-groups`.

use crate::kafka::consumer_groups;
use crate::kit::{Added, Given, Out, Spec, Stop, Tool, exception};

/// The command.
/// The command.
pub const TOOL: Tool = Tool {
    name: "groups",
    about: "Show consumer groups: who reads, and how far they lag behind",
    spec,
    run,
};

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

/// A group is described; all of them get a line each.
fn usual(given: &Given) -> Added {
    match given.has("group") || given.has("all-groups") {
        true => consumer_groups::usual(given),
        false => Vec::new(),
    }
}

fn run(given: &Given, out: &mut Out) -> Result<(), Stop> {
    exception::leave_names_out();
    out.keep_errors_out();
    // Many take -1 for the end; Kafka's tool rewinds the group to the first record.
    if let Some(offset) = given.values("to-offset").iter().find(|it| it.starts_with('-')) {
        let why = format!("{offset} is not an offset: use --to-earliest or --to-latest");
        return Err(given.usage(&why));
    }
    match consumer_groups::asks_for_action(given) {
        true => consumer_groups::run(given, out),
        false => consumer_groups::summarise(given, out),
    }
}
