//! The `ottla` binary.

mod cli;

use std::process::ExitCode;
use std::time::Instant;

fn main() -> ExitCode {
    cli::allocator::adapt_to_data_limit();
    ottla_cli::run(Instant::now(), cli::LIBRARY)
}
