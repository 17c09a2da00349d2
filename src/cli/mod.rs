//! One file a command.
//!
//! Commands of Kafka's names stand in [`tools`] and end as Kafka's do: 0 done, 1 anything else. By
//! a link of Kafka's name they are Kafka's in all; called as `ottla NAME` they serve people.
//! Ottla's own are clap commands here, with exit codes 0 done, 1 it did not work (a port in use, a
//! directory that cannot be written), 2 the command line or a setting is wrong. `bench` ends with
//! 130 after Ctrl-C; `status` and `stop` with 3 where no broker runs.

mod bench;
mod broker_api_versions;
mod called;
mod cat;
mod cluster;
mod cluster_balance;
mod cluster_dev;
mod cluster_hosts;
mod code_pages;
mod completions;
mod config;
mod config_reset;
mod configs;
mod console_consumer;
mod console_producer;
mod consume;
mod consumer_groups;
mod consumer_perf_test;
mod consuming;
mod context;
mod delete_records;
mod doctor;
mod dump_log;
mod e2e_latency;
mod embedded;
mod get_offsets;
mod groups;
mod headings;
mod here;
mod install_links;
mod kit;
mod leader_election;
mod log_dir_moves;
mod log_dirs;
mod logging;
mod logs;
mod metadata_quorum;
mod output;
mod placement_file;
mod process;
mod produce;
mod producer_perf_test;
mod producing;
mod reassign_partitions;
mod replica_verification;
mod server_start;
mod server_stop;
mod settings;
mod settings_page;
mod sim;
mod slip;
mod spread;
mod start;
mod status;
mod stop;
mod throttles;
mod tools;
mod top;
mod topics;
mod trim;
mod verifiable_consumer;
mod verifiable_producer;
mod version;

use std::fmt;
use std::process::ExitCode;
use std::time::Instant;

use clap::{CommandFactory, FromArgMatches, Parser, Subcommand};
use ottla_benches::BenchError;

/// A message engine that speaks Kafka's protocol.
#[derive(Debug, Parser)]
#[command(name = "ottla", version, arg_required_else_help = true)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Start a broker; it runs until SIGTERM or Ctrl-C
    #[command(after_help = "Examples:\n  ottla start --port 19092 --data /var/lib/ottla\n  \
                            ottla start server.properties")]
    Start(start::Arguments),
    /// Say whether a broker runs on this machine; exit code 3 if none does
    #[command(after_help = "Examples:\n  ottla status --data /var/lib/ottla --output json")]
    Status(status::Arguments),
    /// Stop the broker that runs on this machine
    #[command(after_help = "Examples:\n  ottla stop --data /var/lib/ottla")]
    Stop(stop::Arguments),
    /// Print the log of the broker that runs on this machine
    #[command(after_help = "Examples:\n  ottla logs --follow\n  \
                            ottla logs -n 100")]
    Logs(logs::Arguments),
    /// Print every setting in force, and which layer it comes from
    #[command(after_help = "Examples:\n  ottla config --changed server.properties\n  \
                            ottla config --all")]
    Config(config::Arguments),
    /// Measure a broker with bench actors
    Bench(Box<bench::Arguments>),
    /// Check a data directory, a setting file or a running broker
    #[command(after_help = "Examples:\n  ottla doctor --bootstrap-server localhost:9092\n  \
                            ottla doctor --log-dirs data")]
    Doctor(doctor::Arguments),
    /// Show rates of topics, lag of groups and the busiest partitions
    #[command(after_help = "Examples:\n  ottla top\n  \
                            ottla top --once --output json")]
    Top(top::Arguments),
    /// Produce, consume and list as kcat does
    Cat(cat::Arguments),
    /// Print a script that makes a shell complete the words of commands
    Completions(completions::CompletionArguments),
    /// Save the addresses of clusters under names
    #[command(after_help = "Examples:\n  ottla context add prod a:9092,b:9092 --protected\n  \
                            ottla context use prod")]
    Context(context::Arguments),
    /// Make links under the names of Kafka's scripts
    #[command(after_help = "Examples:\n  ottla install-links ~/bin")]
    InstallLinks(install_links::Arguments),
    /// Write a manual page for each command
    Man(completions::ManArguments),
    /// Run brokers and clients in a simulated world, with faults from a seed
    #[command(after_help = "Examples:\n  ottla sim --seeds 0..100 --brokers 3")]
    Sim(sim::Arguments),
    /// Print the version
    Version(version::Arguments),
}

/// Runs the command that the command line asks for; `begun` is when the process started.
pub(crate) fn run(begun: Instant) -> ExitCode {
    let call = called::Call::of(std::env::args_os());
    if let Some(tool) = tools::find(&call) {
        return tool.main(&call.program, &call.words);
    }
    let matches = headings::with_headings(command_line()).try_get_matches_from(call.line());
    let cli = match matches.and_then(|matches| Cli::from_arg_matches(&matches)) {
        Ok(cli) => cli,
        Err(complaint) if complaint.use_stderr() => return slip::answer(&complaint, &call),
        Err(help) => return ended(config::print(&help.render().to_string()).map(done)),
    };
    let outcome = match cli.command {
        Command::Start(arguments) => start::run(&arguments, begun).map(done),
        Command::Status(arguments) => status::run(&arguments),
        Command::Stop(arguments) => stop::run(&arguments),
        Command::Logs(arguments) => logs::run(&arguments).map(done),
        Command::Config(arguments) => config::run(&arguments).map(done),
        Command::Bench(arguments) => bench::run(&arguments),
        Command::Doctor(arguments) => doctor::run(&arguments),
        Command::Top(arguments) => top::run(&arguments),
        Command::Cat(arguments) => return cat::run(&arguments),
        Command::Completions(arguments) => completions::completions(&arguments).map(done),
        Command::Context(arguments) => context::run(&arguments).map(done),
        Command::InstallLinks(arguments) => install_links::run(&arguments).map(|all| match all {
            true => ExitCode::SUCCESS,
            false => ExitCode::FAILURE,
        }),
        Command::Man(arguments) => completions::man(&arguments).map(done),
        Command::Sim(arguments) => sim::run(&arguments),
        Command::Version(arguments) => version::run(&arguments).map(done),
    };
    ended(outcome)
}

/// The exit code; what went wrong is said.
fn ended(outcome: Result<ExitCode, Failure>) -> ExitCode {
    match outcome {
        Ok(code) => code,
        Err(failure) => {
            eprintln!("ottla: {failure}");
            failure.exit_code()
        }
    }
}

/// All commands, those of Kafka's names among them.
fn command_line() -> clap::Command {
    let own = Cli::command();
    let tools = tools::TOOLS.iter().chain(tools::SHORT);
    tools.fold(own, |all, tool| all.subcommand(tool.clap()))
}

fn done((): ()) -> ExitCode {
    ExitCode::SUCCESS
}

/// Why a command did not do what it was asked.
#[derive(Debug)]
enum Failure {
    /// A setting cannot be used.
    Settings(ottla_config::LoadError),
    /// What RUST_LOG or `ottla.log.level` says is not a filter.
    LogLevel { place: &'static str, value: String, reason: String },
    /// The broker did not start. What else is known of it: where directories lie that were named
    /// from the current one, and who set the key that is at fault.
    Start { error: ottla::StartError, beside: Vec<String> },
    /// Settings that clients changed could not be reset.
    Reset(String),
    /// A measurement has no result.
    Bench(BenchError),
    /// The broker of this machine cannot be found, ended or read.
    Here(String),
    /// The file of contexts cannot be used, or has no such context.
    Context(String),
    /// The broker could not go on, and something should start it again.
    Lost { why: String },
    /// No broker answers.
    Client(ottla_actors::client::ClientError),
    /// A screen is asked for where there is none.
    NoTerminal,
    /// The terminal does not do what it is told.
    Terminal(std::io::Error),
    /// A file or the terminal could not be written.
    Write { what: String, source: std::io::Error },
}

impl Failure {
    fn exit_code(&self) -> ExitCode {
        match self {
            Self::Settings(_) | Self::LogLevel { .. } => ExitCode::from(2),
            Self::Bench(BenchError::Options { .. }) => ExitCode::from(2),
            Self::Bench(_)
            | Self::Start { .. }
            | Self::Lost { .. }
            | Self::Client(_)
            | Self::NoTerminal
            | Self::Terminal(_)
            | Self::Context(_)
            | Self::Here(_)
            | Self::Reset(_)
            | Self::Write { .. } => ExitCode::FAILURE,
        }
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Settings(error) => error.fmt(f),
            Self::LogLevel { place, value, reason } => write!(
                f,
                "Invalid value {value} for {place}: {reason}; use error, warn, info, debug, trace, \
                 or directives such as info,ottla_core=debug"
            ),
            Self::Start { error, beside } => {
                error.fmt(f)?;
                beside.iter().try_for_each(|known| write!(f, " ({known})"))
            }
            Self::Bench(error) => error.fmt(f),
            Self::Context(reason) | Self::Here(reason) => f.write_str(reason),
            Self::Lost { why } => write!(f, "{why}; see the errors above"),
            Self::Reset(reason) => write!(f, "the settings could not be reset: {reason}"),
            Self::Client(error) => error.fmt(f),
            Self::NoTerminal => f.write_str(
                "standard output is not a terminal: use --once or --output json, or run it in one",
            ),
            Self::Terminal(source) => write!(f, "the terminal cannot be used: {source}"),
            Self::Write { what, source } => write!(f, "cannot write {what}: {source}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::Cli;

    #[test]
    fn the_command_line_is_consistent() {
        super::command_line().debug_assert();
        let ok = ["ottla", "start", "f", "--override", "a=b", "--override", "c=d"];
        assert!(Cli::try_parse_from(ok).is_ok());
        assert!(Cli::try_parse_from(["ottla", "start", "--overide", "a=b"]).is_err());
    }
}
