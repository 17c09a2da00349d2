//! `ottla produce TOPIC`: an everyday shorthand for `ottla console-producer` that sends each line
//! promptly.

use ottla_inspect::records::{RETENTION, SCHEMA, TIME};

use crate::kafka::console_producer::{self, Input};
use crate::kit::{Action, Added, Kind, Out, ParsedArgs, Spec, Stop, Tool, exception};

/// The definition of `ottla produce`.
pub const TOOL: Tool = Tool {
    name: "produce",
    about: "Produce lines, a CSV table or JSON Lines to a topic",
    actions: &[Action::routine("")],
    spec,
    run,
};

/// The default `linger.ms`, short so that each line is sent promptly. Kafka's console producer
/// waits a second.
const LINGER: &str = "5";

/// The options shown in the help: those needed to produce records.
const SHOWN: [&str; 23] = [
    "file",
    "format",
    "key-field",
    "header-line",
    "decimal-comma",
    "date-format",
    "header",
    "encoding",
    "keep-partitions",
    "partitioner",
    "new-timestamps",
    "ignore",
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
            "customers --file customers.csv --key-field id",
            "copy --format records < consumed.jsonl",
        ],
        ..(console_producer::TOOL.spec)()
    };
    loading(spec)
        .value(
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
        .more("Add #Name to choose a Protobuf message. Default: the topic's latest.")
        .ottla_only()
        .value("key-schema", Kind::Text, "source", "The same for keys.")
        .ottla_only()
        .schema_registry()
        .output()
        .positional("topic", "TOPIC")
        .short_help(&SHOWN)
        .implicit(implicit_options)
}

/// Adds the options for tables, JSON Lines and whole records.
fn loading(spec: Spec) -> Spec {
    let formats = "lines, csv, jsonl, json-array, or records (from consume --output json).";
    spec.value("file", Kind::File, "file", "Read this file instead of standard input.")
        .ottla_only()
        .value("format", Kind::Text, "name", formats)
        .more("Default: by the extension of --file, or else lines.")
        .ottla_only()
        .value("key-field", Kind::Text, "name", "The column or JSON field that gives the key.")
        .ottla_only()
        .value("header-line", Kind::Integer, "number", "The line of a table's header, from 1.")
        .ottla_only()
        .flag("decimal-comma", "Read 1.234,5 in a table as a number, where the schema has one.")
        .ottla_only()
        .value("date-format", Kind::Text, "format", "That of a table's dates, such as %d.%m.%Y.")
        .ottla_only()
        .value("header", Kind::Text, "name=value", "Add a header to each record; repeatable.")
        .ottla_only()
        .value("encoding", Kind::Text, "name", "The input's encoding, such as windows-1252.")
        .ottla_only()
        .flag("keep-partitions", "Send copied records to the partitions that they came from.")
        .ottla_only()
        .value("partitioner", Kind::Text, "name", "Hash keys with murmur2, crc32 or fnv1a.")
        .more("Default: as a compacted topic has them already, and else murmur2.")
        .ottla_only()
        .flag("new-timestamps", "Give copied records the current time.")
        .ottla_only()
        .ignore(&[RETENTION, SCHEMA, TIME])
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
    console_producer::run(given, Input::Text, out)
}
