//! `ottla doctor`: diagnoses a cluster, a config file or a data directory, and reports each
//! problem with its location and a remedy. It changes nothing.
//!
//! The exit code is 1 if any finding is an error, otherwise 0.

mod broker;
mod dirs;
mod settings;
mod start;
mod zookeeper;

use std::path::PathBuf;
use std::process::ExitCode;

use ottla_broker::storage::free_space_rules;
use ottla_config::{Loaded, Settings};
use ottla_inspect::doctor::{Report, Section};
use ottla_metadata::CLUSTER_METADATA;
use ottla_tools::kit::{Cluster, Properties, Stop};

use crate::failure::Failure;
use crate::output::{Output, print};
use crate::server::here::LocalBroker;

#[derive(Debug, clap::Args)]
#[group(skip)]
pub(crate) struct Arguments {
    #[command(flatten)]
    settings: crate::settings::Arguments,
    /// Check these log directories, regardless of the settings
    #[arg(long, visible_alias = "data", value_name = "DIR", value_delimiter = ',')]
    #[arg(conflicts_with = "cluster")]
    log_dirs: Vec<PathBuf>,
    /// Check the running brokers of this cluster [default: the current context, else
    /// localhost:9092, unless settings are given or there is local data]
    #[arg(long, short, value_name = "HOST:PORT", alias = "broker-list", group = "cluster")]
    bootstrap_server: Option<String>,
    /// Check a cluster from `ottla context list`
    #[arg(long, value_name = "NAME", group = "cluster")]
    context: Option<String>,
    /// A properties file for the client that connects to the brokers; its bootstrap.servers are
    /// the default for --bootstrap-server
    #[arg(long, value_name = "FILE", conflicts_with = "log_dirs")]
    command_config: Option<String>,
    /// Output format
    #[arg(long, value_enum, default_value_t = Output::Table)]
    output: Output,
}

/// Runs the checks and prints the findings.
pub(crate) fn run(arguments: &Arguments) -> Result<ExitCode, Failure> {
    let in_dirs = |dirs| dirs::check(dirs, None, free_space_rules(&Settings::defaults()));
    let connection = [&arguments.bootstrap_server, &arguments.context, &arguments.command_config];
    let sections = if connection.iter().any(|option| option.is_some()) {
        from_cluster(arguments)?
    } else if !arguments.log_dirs.is_empty() {
        in_dirs(&arguments.log_dirs)
    } else {
        // Load the settings once for all the branches below: the properties file may be a pipe,
        // which can be read only once.
        let loaded = arguments.settings.load_for_service();
        let is_bare = arguments.settings.is_empty()
            && loaded.as_ref().is_ok_and(|loaded| !is_in_use(&loaded.settings));
        if is_bare {
            // Environment variables may hold settings, which are then checked as well.
            let is_set = |loaded: &Loaded| loaded.settings.values().fixed().next().is_some();
            let settings = loaded.as_ref().is_ok_and(is_set).then(|| settings::check(loaded).0);
            settings.into_iter().chain(from_cluster(arguments)?).collect()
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

/// Whether a broker has used one of the configured log directories, or is about to.
fn is_in_use(settings: &Settings) -> bool {
    let names = ["meta.properties".to_owned(), format!("{CLUSTER_METADATA}-0")];
    settings.log_dirs.iter().any(|dir| names.iter().any(|name| dir.join(name).exists()))
        || LocalBroker::with(settings.clone()).is_ok_and(|it| it.access().is_some())
}

/// Checks the cluster that any other command would connect to.
fn from_cluster(arguments: &Arguments) -> Result<Vec<Section>, Failure> {
    let file = arguments.command_config.as_deref().map(Properties::file).transpose();
    let settings = file.as_ref().ok().cloned().flatten().unwrap_or_default();
    let address = arguments.bootstrap_server.as_deref();
    let cluster = Cluster::resolve(address, arguments.context.as_deref(), settings)?;
    // A file that cannot be read becomes a finding of the report.
    Ok(broker::check(&cluster.bootstrap, file.map(|_| cluster.settings).map_err(Stop::from)))
}

/// Checks the settings, the log directories that they name and, if a broker is running on those,
/// its cluster: intact files say nothing about an outage.
fn from_settings(loaded: Result<Loaded, Failure>) -> Vec<Section> {
    let (section, loaded) = settings::check(loaded);
    let mut sections = vec![section];
    if let Some(settings) = loaded {
        let node = Some(settings.node_id).filter(|id| *id >= 0);
        sections.extend(dirs::check(&settings.log_dirs, node, free_space_rules(&settings)));
        sections.push(start::check(&ottla_broker::broker::startup_settings(&settings)));
        if let Some(running) = LocalBroker::with(settings).ok().filter(LocalBroker::is_running) {
            sections.extend(broker::check_local(&running));
        }
    }
    sections
}
