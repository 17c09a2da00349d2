//! `ottla version`.

use crate::failure::Failure;
use crate::output::Output;

#[derive(Debug, clap::Args)]
#[group(skip)]
pub(crate) struct Arguments {
    /// Output format
    #[arg(long, value_enum, default_value_t = Output::Table)]
    output: Output,
}

/// Prints the version.
pub(crate) fn run(arguments: &Arguments) -> Result<(), Failure> {
    let version = env!("CARGO_PKG_VERSION");
    arguments.output.print(&format!("ottla {version}\n"), &serde_json::json!({"version": version}))
}
