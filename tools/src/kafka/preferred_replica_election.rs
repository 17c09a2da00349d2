//! `kafka-preferred-replica-election`: what `kafka-leader-election` replaced in Kafka 3.0.

use super::leader_election::{JSON_FILE_HELP, elect, partitions_in_file};
use crate::kit::{Action, Kind, Out, ParsedArgs, Spec, Stop, Tool};

/// The definition of `ottla preferred-replica-election`, also run by Kafka's script name.
pub const TOOL: Tool = Tool {
    name: "preferred-replica-election",
    about: "Elect the preferred leaders, like Kafka's tool before 3.0",
    actions: &[Action::interrupts("", "Elect the preferred leaders")],
    spec,
    run,
};

fn spec() -> Spec {
    Spec::joptsimple()
        .example("--zookeeper localhost:2181")
        .bootstrap()
        .required()
        .zookeeper()
        .value("path-to-json-file", Kind::File, "file", JSON_FILE_HELP)
        .more("Default: all partitions.")
        .command_config()
        .old_name("admin.config", Kind::File, "command-config")
        .output()
}

fn run(given: &ParsedArgs, out: &mut Out) -> Result<(), Stop> {
    given.require(&["bootstrap-server"])?;
    elect(given, partitions_in_file(given)?.as_deref(), false, out)
}
