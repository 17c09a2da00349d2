//! `ottla doctor`: diagnoses a data directory, a config file or a running broker, and reports each
//! problem with its location and a remedy. It changes nothing.
//!
//! The exit code is 1 if any finding is an error, otherwise 0.

mod broker;
mod dirs;
mod groups;
mod overridden;
mod report;
mod settings;
mod start;
mod topics;

use std::path::PathBuf;
use std::process::ExitCode;

use ottla_broker::storage::free_space_rules;
use ottla_config::{Loaded, Settings};
use ottla_tools::kit::contexts::{self, Context};

use self::report::{Report, Section};
use crate::cli::failure::Failure;
use crate::cli::output::{Output, print};

#[derive(Debug, clap::Args)]
#[group(skip)]
pub(crate) struct Arguments {
    #[command(flatten)]
    settings: crate::cli::settings::Arguments,
    /// Check these log directories, regardless of the settings
    #[arg(long, visible_alias = "data", value_name = "DIR", value_delimiter = ',')]
    #[arg(conflicts_with = "cluster")]
    log_dirs: Vec<PathBuf>,
    /// Check the running brokers of this cluster
    #[arg(long, value_name = "HOST:PORT", alias = "broker-list", group = "cluster")]
    bootstrap_server: Option<String>,
    /// Check a cluster from `ottla context list`; the current context is checked if there are no
    /// settings and no data
    #[arg(long, value_name = "NAME", group = "cluster")]
    context: Option<String>,
    /// A properties file for the client that connects to the brokers
    #[arg(long, value_name = "FILE", requires = "cluster")]
    command_config: Option<String>,
    /// Output format
    #[arg(long, value_enum, default_value_t = Output::Table)]
    output: Output,
}

/// Runs the checks and prints the findings.
pub(crate) fn run(arguments: &Arguments) -> Result<ExitCode, Failure> {
    let file = arguments.command_config.as_deref();
    let in_dirs = |dirs| dirs::check(dirs, None, free_space_rules(&Settings::defaults()));
    let sections = if let Some(bootstrap) = &arguments.bootstrap_server {
        broker::check(bootstrap, file.as_slice())
    } else if !arguments.log_dirs.is_empty() {
        in_dirs(&arguments.log_dirs)
    } else {
        // Load the settings once for all the branches below: the properties file may be a pipe,
        // which can be read only once.
        let loaded = arguments.settings.load();
        if let Some(context) = context(arguments, loaded.as_ref().ok())? {
            let files: Vec<_> = context.command_config.as_deref().into_iter().chain(file).collect();
            broker::check(&context.bootstrap_server, &files)
        } else if let Some(dir) = arguments.settings.file().filter(|path| path.is_dir()) {
            in_dirs(std::slice::from_ref(dir))
        } else {
            from_settings(loaded)
        }
    };
    let report = Report { sections };
    print(&match arguments.output {
        Output::Table => report.text(),
        Output::Json => format!("{:#}\n", report.json()),
    })?;
    Ok(if report.is_healthy() { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

/// Returns the context (a saved cluster connection) to check: the one named by `--context`, or else
/// the current one if no settings were given and no log directory exists.
fn context(arguments: &Arguments, loaded: Option<&Loaded>) -> Result<Option<Context>, Failure> {
    let is_bare = |settings: &Settings| {
        arguments.settings.file().is_none()
            && settings.values().fixed().next().is_none()
            && settings.log_dirs.iter().all(|dir| !dir.exists())
    };
    let named = arguments.context.as_deref();
    if named.is_none() && !loaded.is_some_and(|it| is_bare(&it.settings)) {
        return Ok(None);
    }
    Ok(contexts::resolve(named).map_err(Failure::Context)?.map(|(_, context)| context))
}

/// Checks the settings and the log directories that they name.
fn from_settings(loaded: Result<Loaded, Failure>) -> Vec<Section> {
    let (section, loaded) = settings::check(loaded);
    let mut sections = vec![section];
    if let Some(settings) = loaded {
        let node = settings.get("node.id").and_then(|id| id.parse().ok()).filter(|id| *id >= 0);
        sections.extend(dirs::check(&settings.log_dirs, node, free_space_rules(&settings)));
        sections.push(start::check(&ottla_broker::broker::startup_settings(&settings)));
    }
    sections
}
