//! The command line, with one module per command.
//!
//! Commands named after Kafka's tools are listed in [`tools`] and use Kafka's exit codes: 0 on
//! success, 1 otherwise. Invoked through a link with Kafka's name, they behave like Kafka's tool in
//! every respect; invoked as `ottla NAME`, they are adapted to interactive use. Ottla's own
//! commands are the clap commands here. Their exit codes are 0 for success, 1 for a runtime failure
//! (a port in use, an unwritable directory) and 2 for an invalid command line or setting. `bench`
//! exits with 130 after Ctrl-C; `status` and `stop` exit with 3 if no broker is running.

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
    /// Show whether a local broker is running; exit code 3 if not
    #[command(after_help = "Examples:\n  ottla status --data /var/lib/ottla --output json")]
    Status(status::Arguments),
    /// Stop the local broker
    #[command(after_help = "Examples:\n  ottla stop --data /var/lib/ottla")]
    Stop(stop::Arguments),
    /// Print the local broker's log
    #[command(after_help = "Examples:\n  ottla logs --follow\n  \
                            ottla logs -n 100")]
    Logs(logs::Arguments),
    /// Print the effective settings and the source of each
    #[command(after_help = "Examples:\n  ottla config --changed server.properties\n  \
                            ottla config --all")]
    Config(config::Arguments),
    /// Benchmark a broker
    Bench(Box<bench::Arguments>),
    /// Diagnose a data directory, a config file or a running broker
    #[command(after_help = "Examples:\n  ottla doctor --bootstrap-server localhost:9092\n  \
                            ottla doctor --log-dirs data")]
    Doctor(doctor::Arguments),
    /// Show topic throughput, consumer lag and the busiest partitions
    #[command(after_help = "Examples:\n  ottla top\n  \
                            ottla top --once --output json")]
    Top(top::Arguments),
    /// Produce, consume and list metadata, like kcat
    Cat(cat::Arguments),
    /// Print a shell completion script
    Completions(completions::CompletionArguments),
    /// Manage named connections to clusters
    #[command(after_help = "Examples:\n  ottla context add prod a:9092,b:9092 --protected\n  \
                            ottla context use prod")]
    Context(context::Arguments),
    /// Create symlinks named after Kafka's scripts
    #[command(after_help = "Examples:\n  ottla install-links ~/bin")]
    InstallLinks(install_links::Arguments),
    /// Generate a man page for each command
    Man(completions::ManArguments),
    /// Run a deterministic simulation with seeded fault injection
    #[command(after_help = "Examples:\n  ottla sim --seeds 0..100 --brokers 3")]
    Sim(sim::Arguments),
    /// Print the version
    Version(version::Arguments),
}

/// Parses the command line and runs the command. `begun` is the process start time.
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

/// Converts the outcome to an exit code, printing any failure to stderr.
fn ended(outcome: Result<ExitCode, Failure>) -> ExitCode {
    match outcome {
        Ok(code) => code,
        Err(failure) => {
            eprintln!("ottla: {failure}");
            failure.exit_code()
        }
    }
}

/// Builds the clap definition of all commands, including the Kafka-compatible tools.
fn command_line() -> clap::Command {
    let own = Cli::command();
    let tools = tools::TOOLS.iter().chain(tools::SHORT);
    tools.fold(own, |all, tool| all.subcommand(tool.clap()))
}

fn done((): ()) -> ExitCode {
    ExitCode::SUCCESS
}

/// The reason a command failed.
#[derive(Debug)]
enum Failure {
    /// A setting is invalid.
    Settings(ottla_config::LoadError),
    /// RUST_LOG or `ottla.log.level` is not a valid log filter.
    LogLevel { place: &'static str, value: String, reason: String },
    /// The broker failed to start. `hints` adds context: where relative directories resolve to, and
    /// which source set the offending key.
    Start { error: ottla::StartError, beside: Vec<String> },
    /// Dynamic settings could not be reset.
    Reset(String),
    /// A benchmark produced no result.
    Bench(BenchError),
    /// The local broker cannot be found or stopped, or its files cannot be read.
    Here(String),
    /// The contexts file is unusable or lacks the requested context.
    Context(String),
    /// The broker hit a fatal error and should be restarted by its process manager.
    Lost { why: String },
    /// No broker responds.
    Client(ottla_actors::client::ClientError),
    /// An interactive display was requested, but stdout is not a terminal.
    NoTerminal,
    /// A terminal operation failed.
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
            Self::Reset(reason) => write!(f, "cannot reset the settings: {reason}"),
            Self::Client(error) => error.fmt(f),
            Self::NoTerminal => f.write_str(
                "standard output is not a terminal: use --once or --output json, or run in a \
                 terminal",
            ),
            Self::Terminal(source) => write!(f, "cannot use the terminal: {source}"),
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
