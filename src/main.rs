//! The `ottla` binary.

mod cli;

use std::process::ExitCode;
use std::time::Instant;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    ottla_cli::run(Instant::now(), cli::LIBRARY)
}
