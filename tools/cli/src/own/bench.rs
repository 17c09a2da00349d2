//! `ottla bench`: generates load against any broker that speaks Kafka's protocol.

use std::process::ExitCode;

use ottla_benches::{
    BareOptions, Bench, BenchError, FloorsOptions, INTERRUPTED, PathsOptions, bare, floors, paths,
};
use ottla_tools::kit::{Cluster, Properties, Stop, contexts};

use crate::build_profile::unoptimised_notice;
use crate::failure::Failure;
use crate::library::Library;
use crate::output::{Output, print};

#[derive(Debug, clap::Args)]
#[group(skip)]
pub(crate) struct Arguments {
    #[command(subcommand)]
    kind: Kind,
    /// Output format; json is the same as --json
    #[arg(long, global = true, value_enum, default_value_t = Output::Table)]
    output: Output,
}

#[derive(Debug, clap::Subcommand)]
enum Kind {
    #[command(flatten)]
    One(Box<Bench>),
    Floors(FloorsOptions),
    Bare(BareOptions),
    Paths(PathsOptions),
}

/// Runs the benchmark and prints the result.
///
/// The exit code is 0 if nothing failed and every record was verified, and 130 if Ctrl-C
/// interrupted the run.
pub(crate) fn run(arguments: &Arguments) -> Result<ExitCode, Failure> {
    if let Some(notice) = unoptimised_notice() {
        eprintln!("note: {notice}");
    }
    let as_json = arguments.output == Output::Json;
    match &arguments.kind {
        Kind::One(bench) => {
            let mut bench = bench.clone();
            bench.common_mut().json |= as_json;
            resolve_cluster(&mut bench)?;
            run_one(&bench)
        }
        Kind::Floors(options) => {
            let report = floors(options).map_err(Failure::Bench)?;
            line(&if as_json || options.json { report.json().to_string() } else { report.text() })?;
            Ok(ExitCode::SUCCESS)
        }
        Kind::Bare(options) => {
            let outcome = actix::System::new().block_on(bare(options));
            outcome.map_err(Failure::Bench)?;
            Ok(ExitCode::SUCCESS)
        }
        Kind::Paths(options) => {
            let outcome =
                actix::System::new().block_on(paths(options, Library::get().bench_engines));
            let paths = outcome.map_err(Failure::Bench)?;
            if as_json || options.json {
                paths.lines.iter().try_for_each(|one| line(&one.to_string()))?;
            } else {
                print(&paths.table)?;
            }
            Ok(if paths.valid { ExitCode::SUCCESS } else { ExitCode::FAILURE })
        }
    }
}

/// Applies `--context`, and the address in `--command-config`. The current context is left out, so
/// that load goes only to a cluster that the command line names.
fn resolve_cluster(bench: &mut Bench) -> Result<(), Stop> {
    let common = bench.common_mut();
    if common.context.is_none() && common.command_config.is_none() {
        return Ok(());
    }
    // The benchmark reads the file itself and reports its errors, so a pipe must stay unread.
    let path = common.command_config.as_ref().filter(|path| path.is_file());
    let file = path.and_then(|path| Properties::file(path.to_str()?).ok()).unwrap_or_default();
    let address = Some(common.bootstrap_server.as_str()).filter(|it| !it.is_empty());
    let only_named = |name: Option<&str>| name.map_or(Ok(None), |_| contexts::resolve(name));
    let cluster = Cluster::choose(address, common.context.as_deref(), file, only_named)?;
    common.bootstrap_server = cluster.bootstrap;
    if let Some(path) = cluster.context.and_then(|(_, it)| it.command_config) {
        common.command_config.get_or_insert(path.into());
    }
    Ok(())
}

fn line(text: &str) -> Result<(), Failure> {
    print(&format!("{text}\n"))
}

fn run_one(bench: &Bench) -> Result<ExitCode, Failure> {
    let outcome = actix::System::new().block_on(bench.run(Some(Library::get().bench_engines)));
    let common = bench.common();
    let report = match outcome {
        Ok(report) => report,
        Err(BenchError::Interrupted) => {
            eprintln!("ottla: {}", BenchError::Interrupted);
            return Ok(ExitCode::from(INTERRUPTED));
        }
        Err(error) => {
            if common.json {
                line(&bench.failure(&error).to_string())?;
            }
            return Err(Failure::Bench(error));
        }
    };
    line(&if common.json { report.json().to_string() } else { report.text() })?;
    Ok(match (report.was_interrupted(), report.is_valid()) {
        (true, _) => ExitCode::from(INTERRUPTED),
        (false, true) => ExitCode::SUCCESS,
        (false, false) => ExitCode::FAILURE,
    })
}
