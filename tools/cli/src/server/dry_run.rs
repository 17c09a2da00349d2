//! `ottla start --dry-run`: says what a start would take over or refuse, and changes nothing.

use std::path::Path;
use std::process::ExitCode;
use std::{fs, io, iter};

use ottla_broker::broker::dry_run;
use ottla_config::{LoadError, Loaded, Settings};
use ottla_metadata::CONNECT_CONFIGS;
use ottla_wire::record::{BatchIter, MAX_DECOMPRESSED_BYTES, Record, RecordIter};

use super::start::Arguments;
use crate::failure::Failure;
use crate::output::print;
use crate::settings::ProcessEnv;

pub(super) const REFUSED: &str = "refused: ";

pub(crate) fn run(arguments: &Arguments) -> Result<ExitCode, Failure> {
    let Loaded { settings, notices } = match arguments.load(&ProcessEnv::current()) {
        Err(Failure::Settings(error)) => {
            print_each(REFUSED, each_of(&error))?;
            return Ok(Failure::Settings(error).exit_code());
        }
        other => other?,
    };
    let mut refusals = settings.check_spelling().err().map(|it| each_of(&it)).unwrap_or_default();
    refusals.extend(refused_connectors(&settings));
    let is_local_by_default = arguments.is_local_by_default(&settings);
    let plan = actix::System::new().block_on(dry_run(settings, is_local_by_default));
    let mut plan = plan.map_err(|error| Failure::Start { error, hints: Vec::new() })?;
    let missed = notices.iter().filter(|notice| notice.not_needed().is_none());
    plan.warnings.extend(missed.map(ToString::to_string));
    plan.refusals.extend(refusals);
    print_each("", plan.summary)?;
    print_each("warning: ", plan.warnings)?;
    if plan.refusals.is_empty() {
        print("the dry run found nothing that would stop the start\n")?;
        return Ok(ExitCode::SUCCESS);
    }
    print_each(REFUSED, plan.refusals)?;
    Ok(ExitCode::FAILURE)
}

fn print_each(label: &str, lines: Vec<String>) -> Result<(), Failure> {
    lines.into_iter().try_for_each(|line| print(&format!("{label}{line}\n")))
}

fn each_of(error: &LoadError) -> Vec<String> {
    iter::once(error).chain(&error.beside.more).map(ToString::to_string).collect()
}

/// Why stored connectors would stop, if this broker has a replica of their topic.
fn refused_connectors(settings: &Settings) -> Vec<String> {
    let mut logs = settings.log_dirs.iter().map(|dir| dir.join(format!("{CONNECT_CONFIGS}-0")));
    let Some(log) = logs.find(|log| log.exists()) else { return Vec::new() };
    match records_in(&log) {
        Ok(records) => ottla_connect::refused_connectors(records),
        Err(error) => vec![format!("cannot check the connectors in {}: {error}", log.display())],
    }
}

/// Reads the records of a log from its segments.
fn records_in(log: &Path) -> io::Result<Vec<Record>> {
    let files = fs::read_dir(log)?.map(|entry| Ok(entry?.path()));
    let mut segments = files.collect::<io::Result<Vec<_>>>()?;
    segments.retain(|path| path.extension().is_some_and(|it| it == "log"));
    segments.sort();
    let mut all = Vec::new();
    for segment in segments {
        let bytes = fs::read(segment)?;
        // The last batch may be incomplete, because the broker is running or was killed.
        let batches = BatchIter::new(&bytes).map_while(Result::ok);
        for batch in batches.filter(|it| !it.header.is_control()) {
            let records = RecordIter::copied(&batch, MAX_DECOMPRESSED_BYTES);
            for record in records.map_err(io::Error::other)? {
                all.push(record.map_err(io::Error::other)?);
            }
        }
    }
    Ok(all)
}
