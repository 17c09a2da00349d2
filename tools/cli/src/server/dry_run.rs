//! `ottla start --dry-run`: says what a start would take over or refuse, and changes nothing.

use std::process::ExitCode;

use ottla_broker::broker::dry_run;
use ottla_config::Loaded;

use super::start::Arguments;
use crate::failure::Failure;
use crate::output::print;
use crate::settings::ProcessEnv;

pub(crate) fn run(arguments: &Arguments) -> Result<ExitCode, Failure> {
    let Loaded { settings, notices } = arguments.load(&ProcessEnv::current())?;
    let plan = actix::System::new().block_on(dry_run(settings));
    let mut plan = plan.map_err(|error| Failure::Start { error, hints: Vec::new() })?;
    let missed = notices.iter().filter(|notice| notice.not_needed().is_none());
    plan.warnings.extend(missed.map(ToString::to_string));
    let kinds = [("", &plan.summary), ("warning: ", &plan.warnings), ("refused: ", &plan.refusals)];
    for (label, lines) in kinds {
        lines.iter().try_for_each(|line| print(&format!("{label}{line}\n")))?;
    }
    Ok(if plan.refusals.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}
