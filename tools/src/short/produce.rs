//! `ottla produce TOPIC`: an everyday shorthand for `ottla console-producer` that sends each line
//! promptly.

use crate::kafka::console_producer::{self, Input};
use crate::kit::{Action, Added, Kind, Out, ParsedArgs, Spec, Stop, Tool, exception};

/// The definition of `ottla produce`.
pub const TOOL: Tool = Tool {
    name: "produce",
    about: "Produce each line of standard input to a topic",
    actions: &[Action::routine("")],
    spec,
    run,
};

/// The default `linger.ms`, short so that each line is sent promptly. Kafka's console producer
/// waits a second.
const LINGER: &str = "5";

/// The options shown in the help: those needed to produce records.
const SHOWN: [&str; 11] = [
    "key-separator",
    "schema",
    "key-schema",
    "schema-registry",
    "compression-codec",
    "reader-property",
    "command-property",
    "output",
    "bootstrap-server",
    "context",
    "command-config",
];

fn spec() -> Spec {
    let spec = Spec {
        example: "orders < orders.txt",
        examples: &[
            "orders",
            "orders --key-separator : < pairs.txt",
            "orders --schema order.avsc < orders.jsonl",
        ],
        ..(console_producer::TOOL.spec)()
    };
    spec.value(
        "key-separator",
        Kind::Text,
        "text",
        "The separator between key and value in each line.",
    )
    .ottla_only()
    .value(
        "schema",
        Kind::Text,
        "source",
        "Encode JSON values: latest, an id, subject[:version], or a file to register.",
    )
    .more("Add #Name for a Protobuf message other than the first.")
    .ottla_only()
    .value("key-schema", Kind::Text, "source", "The same for keys.")
    .ottla_only()
    .schema_registry()
    .output()
    .positional("topic", "TOPIC")
    .short_help(&SHOWN)
    .implicit(implicit_options)
}

fn implicit_options(given: &ParsedArgs) -> Added {
    let mut added = Vec::new();
    if !given.has("timeout") {
        added.push(("timeout", LINGER.to_owned()));
    }
    if let Some(separator) = given.values("key-separator").first() {
        added.push(("reader-property", "parse.key=true".to_owned()));
        added.push(("reader-property", format!("key.separator={separator}")));
    }
    added
}

fn run(given: &ParsedArgs, out: &mut Out) -> Result<(), Stop> {
    exception::hide_class_names();
    console_producer::run(given, Input::Text(Vec::new()), out)
}
