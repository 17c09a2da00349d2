//! The framework shared by all Kafka-compatible commands.
//!
//! A command is a [`Tool`]: a name, a [`Spec`] that mirrors Kafka's option declarations, and a
//! function. It lives in `tools/src/kafka/NAME.rs` (or a folder) and is registered with one line in
//! `tools/cli/src/tools.rs`. Both `ottla NAME …` and a link called `kafka-NAME` or `kafka-NAME.sh`
//! run it. Ottla's own commands (`doctor`, `top`, …) are clap commands in `tools/cli/src/lib.rs`.
//!
//! ```ignore
//! //! `kafka-log-dirs`: …
//! use crate::kit::{Action, Kind, Out, ParsedArgs, Spec, Stop, Tool, block_on};
//!
//! pub const TOOL: Tool =
//!     Tool { name: "log-dirs", about: "Show …", actions: &[Action::reads("")], spec, run };
//!
//! fn spec() -> Spec {
//!     Spec::joptsimple()
//!         .example("--describe --bootstrap-server localhost:9092")
//!         .bootstrap().required()
//!         .command_config()
//!         .flag("describe", "Print what the directories hold.").required()
//!         .value("topic-list", Kind::Text, "t1,t2", "Only these topics.")
//! }
//!
//! fn run(given: &ParsedArgs, out: &mut Out) -> Result<(), Stop> {
//!     given.require(&["bootstrap-server", "describe"])?;         // exit 1 if one is missing
//!     let topics = given.value("topic-list")?;                   // Option<&str>; twice: error
//!     block_on(async {
//!         let admin = given.admin()?;                            // file, --bootstrap-server
//!         let all = admin.list_topics().await?;                  // ClientError becomes a Stop
//!         out.line(format!("{}", all.len()))?;                   // a closed pipe ends the command
//!         Ok(())
//!     })
//! }
//! ```
//!
//! - **Modes** (`ParsedArgs::is_native`): invoked by a Kafka script name, a command behaves like
//!   Kafka's tool; invoked as `ottla NAME` (native mode), it is adapted to interactive use.
//!   Machine-readable output is the same in both. For native mode, a command adds
//!   `Spec::examples`, `Spec::short_help` and `Spec::implicit`, reports where it changed
//!   something (`ParsedArgs::cluster_label`), and calls `Out::fail` where Kafka's tool would exit
//!   with 0 despite an error.
//! - **Actions** ([`Action`]): a command declares what each of its actions changes. `--dry-run`,
//!   `--yes` and protected contexts are enforced from that before `run` is called.
//! - **Wording**: options, values, columns, error names and exit codes are Kafka's, and so are the
//!   line prefixes that scripts match on. The sentences are our own, and say what went wrong and
//!   what to do.
//! - **Options** ([`Spec`], [`ParsedArgs`]): [`Spec::joptsimple`] and `Spec::argparse4j` accept
//!   what the parsers of Kafka's tools accept, including `--help` and `--version`. `run` is called
//!   once the command line has been parsed. Each command chooses the order of its checks:
//!   `ParsedArgs::require`, `ParsedArgs::require_one`, `ParsedArgs::exclude` and
//!   [`ParsedArgs::usage`]. For argparse4j subcommands, see `ParsedArgs::command`. Options that
//!   Kafka lacks are marked [`Spec::ottla_only`].
//! - **Addresses**: `--bootstrap-server a:1,b:2` (the first may be down). `--broker-list` is
//!   accepted as its old name unless the spec uses that name itself. `--zookeeper`, where declared,
//!   is resolved to brokers before `run` is called. Without `--bootstrap-server`, the address
//!   is filled in from client settings, a context or the default (see `address.rs`).
//! - **Settings** ([`Properties`]): options that carry client settings are declared with
//!   `Spec::command_config`, `Spec::command_property` and `Spec::old_name`, and read only
//!   through `ParsedArgs::properties`, `ParsedArgs::client` or `ParsedArgs::admin`. For
//!   producers: `let p = given.properties()?;` then `ProducerConfig { client:
//!   given.client_with(&p)?, .. }`, `Properties::producer`, and [`Properties::warn_of_unused`]
//!   once all settings have been read.
//! - **Running** ([`block_on`], [`interrupted`]): one actix system on the current thread. Ctrl-C
//!   exits the process unless the command awaits `interrupted()`.
//! - **Output** ([`Out`], `left`, `widest`, `Output`): stdout is buffered and flushed at the
//!   end; flush it explicitly where a reader waits for a line. With `--output json`, only
//!   `Output::print` and `ParsedArgs::report` write to it. For stderr, use `eprintln!`.
//! - **Errors** ([`Stop`]): [`Stop::error`] prints one message to stderr and exits with 1, never
//!   with a stack trace. Where Kafka's tool prints its error elsewhere, print `Stop::reason` and
//!   return [`Stop::Exit`]. [`exception`] has the names of Kafka's errors, [`java`] reproduces the
//!   iteration order of Java hash maps, and [`times`] parses dates and durations.

mod action;
mod address;
mod argparse;
mod clap;
pub(crate) mod client_files;
mod client_settings;
pub mod contexts;
pub mod exception;
mod formats;
mod guard;
pub mod http_access;
mod identity;
pub mod java;
mod joptsimple;
mod json_file;
pub mod local_start;
mod lookup;
mod native;
mod out;
mod parsed_args;
mod progress;
mod protection;
mod reach;
mod runtime;
pub(crate) mod secrets;
mod size_limit;
mod spec;
mod stale;
mod stop;
pub mod times;
mod tool;
mod units;
mod usage;
pub mod verbs;
pub(crate) mod zookeeper;
mod zookeeper_option;

pub use action::{Action, Effect};
pub use address::{Cluster, Source, cluster_id};
pub(crate) use formats::Output;
pub use guard::{CommandLine, require_consent};
pub(crate) use json_file::JsonFile;
pub use lookup::{absolute, listed};
pub(crate) use lookup::{offsets, partitions};
pub use native::Added;
pub use ottla_client::Properties;
pub use ottla_inspect::counted;
pub use ottla_inspect::probe::{NO_QUORUM, is_quorum_lost, is_without_quorum, reach};
pub use out::{Out, is_unprintable, printable, printable_lines, write_stdout};
pub(crate) use out::{aligned, left, widest};
pub use parsed_args::ParsedArgs;
pub(crate) use parsed_args::dashed;
pub use progress::Progress;
pub(crate) use progress::length_of;
pub use protection::Target;
pub use reach::{check_address, remember_cluster, startup_delay};
pub use runtime::{block_on, interrupted};
pub(crate) use runtime::{signalled, warn_of_unreachable};
pub(crate) use size_limit::warn_of_size_limit;
pub use spec::{Kind, Spec};
pub(crate) use stale::{warn_if_held_back, warn_if_stale, warn_of_hidden_topics};
pub use stop::Stop;
pub use tool::Tool;

#[cfg(test)]
mod tests;
