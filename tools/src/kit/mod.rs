//! What every command of Kafka's name shares.
//!
//! A command is a [`Tool`]: a name, a [`Spec`] that repeats Kafka's option declarations, and a
//! function. It lives in `src/cli/NAME.rs` (or a folder) and stands as one line in
//! `src/cli/tools.rs`; `ottla NAME …` and a link called `kafka-NAME` or `kafka-NAME.sh` run it.
//! Commands that are only Ottla's (`doctor`, `top`, …) are plain clap commands in `src/cli/mod.rs`.
//!
//! ```ignore
//! //! `kafka-log-dirs`: …
//! use super::kit::{Given, Kind, Out, Spec, Stop, Tool, block_on};
//!
//! pub const TOOL: Tool =
//!     Tool { name: "log-dirs", about: "Show how much …", spec, run };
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
//! fn run(given: &Given, out: &mut Out) -> Result<(), Stop> {
//!     given.require(&["bootstrap-server", "describe"])?;         // what is missing, exit 1
//!     let topics = given.value("topic-list")?;                   // Option<&str>; twice: error
//!     block_on(async {
//!         let admin = given.admin("command-config")?;            // file, --bootstrap-server
//!         let all = admin.list_topics().await?;                  // ClientError becomes a Stop
//!         out.line(format!("{}", all.len()))?;                   // a closed pipe ends the command
//!         Ok(())
//!     })
//! }
//! ```
//!
//! - **Manners** ([`Given::is_own`]): by a name of Kafka's a command is Kafka's; called as
//!   `ottla NAME` it serves people. What programs read is the same in both; a command adds
//!   [`Spec::examples`], [`Spec::shown`] and [`Spec::usual`], tells what it has changed
//!   ([`Given::place`]), asks before it deletes ([`Given::confirm`]), and says [`Out::fail`] where
//!   Kafka's tool would end with 0 all the same.
//! - **Words**: options, values, columns, names of errors and exit codes are Kafka's, and so are
//!   the first words of a line that scripts look for. Sentences are our own: what it means, and
//!   what helps.
//! - **Options** ([`Spec`], [`Given`]): [`Spec::joptsimple`] and [`Spec::argparse4j`] accept what
//!   the parsers of Kafka's tools accept, `--help` and `--version` included; `run` is called when
//!   the line was understood. Order of checks is the command's own: [`Given::require`],
//!   [`Given::require_one`], [`Given::exclude`] and [`Given::usage`]. Subcommands of argparse4j:
//!   [`Given::command`]. Options that Kafka lacks are marked [`Spec::ours`].
//! - **Addresses**: `--bootstrap-server a:1,b:2` (the first may be dead); `--broker-list` is
//!   understood as its old name wherever the spec does not use that word; `--zookeeper` is answered
//!   before `run` is called.
//!   `--context NAME`, or the context in use, gives what is left open, before `run` is called; for
//!   `ottla NAME` the last resort is `localhost:9092`.
//! - **Settings** ([`Properties`]): [`Given::client`] and [`Given::admin`] read the property file
//!   that an option names. For producers: `let mut p = given.properties("command-config")?;
//!   p.pairs(given.values("command-property"));` then `ProducerConfig { client:
//!   given.client_with(&p)?, .. }`, [`Properties::producer`], and [`Properties::warn_of_unused`]
//!   when everything has been asked for.
//! - **Running** ([`block_on`], [`interrupted`]): one actix system on this thread. Ctrl-C ends the
//!   process unless the command waits for `interrupted()`.
//! - **Output** ([`Out`], [`left`], [`widest`], [`Output`]): buffered and flushed at the end; flush
//!   it yourself where somebody waits for a line. With `--output json` only [`Output::print`] and
//!   [`Given::report`] reach it. Standard error: `eprintln!`.
//! - **Errors** ([`Stop`]): [`Stop::error`] is one message on standard error and exit code 1, never
//!   a stack trace. Where Kafka's tool prints its error elsewhere, take [`Stop::reason`] and return
//!   [`Stop::Exit`]. [`exception`] has the names of Kafka's errors. [`java`] has what the order of
//!   a Java hash map asks for, [`times`] reads dates and durations.

mod argparse;
mod clap;
pub mod contexts;
pub mod exception;
mod formats;
mod given;
pub mod java;
mod joptsimple;
mod json_file;
mod lookup;
mod out;
mod own;
mod progress;
mod properties;
mod protection;
mod reach;
mod runtime;
mod spec;
mod stop;
pub mod times;
mod tool;
mod usage;
mod zookeeper;

pub use formats::Output;
pub use given::{Given, dashed};
pub use json_file::JsonFile;
pub use lookup::{absolute, is_missing, listed, offsets, partitions};
pub use out::{Out, left, say, widest};
pub use own::{Added, counted};
pub use progress::{Progress, length_of_input};
pub use properties::Properties;
pub use reach::{NO_QUORUM, check_form, is_without_quorum, note, reach};
pub use runtime::{block_on, interrupted, signalled, warn_of_dead};
pub use spec::{Kind, Spec};
pub use stop::Stop;
pub use tool::Tool;

#[cfg(test)]
mod tests;
