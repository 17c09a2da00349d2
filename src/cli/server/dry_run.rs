//! `ottla start --dry-run`: says what taking over a Kafka broker would do, and changes nothing.

use std::process::ExitCode;
use std::sync::Arc;

use ottla_broker::broker::plan_takeover;
use ottla_log::storage::RealDisk;

use super::start::Arguments;
use crate::cli::failure::Failure;
use crate::cli::output::print;
use crate::cli::settings::ProcessEnv;

pub(crate) fn run(arguments: &Arguments) -> Result<ExitCode, Failure> {
    let settings = Arc::new(arguments.load(&ProcessEnv::current())?.settings);
    let plan = actix::System::new().block_on(plan_takeover(settings, Arc::new(RealDisk)));
    let plan = plan.map_err(|error| Failure::Start { error, hints: Vec::new() })?;
    let kinds = [("", &plan.summary), ("warning: ", &plan.warnings), ("refused: ", &plan.refusals)];
    for (label, lines) in kinds {
        lines.iter().try_for_each(|line| print(&format!("{label}{line}\n")))?;
    }
    Ok(if plan.refusals.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}
