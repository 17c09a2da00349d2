//! The command line, with one module per command.
//!
//! Internal to Ottla: this crate has no stable API.
//!
//! Commands named after Kafka's tools are listed in `tools` and use Kafka's exit codes: 0 on
//! success, 1 otherwise. Invoked through a link with Kafka's name, they behave like Kafka's tool in
//! every respect; invoked as `ottla NAME`, they are adapted to interactive use. Ottla's own
//! commands are the clap commands here. Their exit codes are 0 for success, 1 for a runtime failure
//! (a port in use, an unwritable directory) and 2 for an invalid command line or setting. `bench`
//! exits with 130 after Ctrl-C; `status` and `stop` exit with 3 if no broker is running.

mod actions;
mod build_profile;
mod called;
mod completions;
mod config;
mod failure;
mod grammar;
mod headings;
mod library;
mod log_targets;
mod logging;
mod os;
mod output;
mod own;
mod server;
mod service;
mod settings;
mod slip;
mod tools;

use std::process::ExitCode;
use std::time::Instant;

use clap::{CommandFactory, FromArgMatches, Parser, Subcommand};
use ottla_tools::cat;

pub use self::actions::declared_actions;
pub use self::failure::Failure;
pub use self::library::{DemoArguments, Library, RunningEngine, StartingEngine};
pub use self::output::print;
use self::own::{
    backup, bench, connect, context, doctor, install_links, rewind, scrub, sim, top, version,
};
pub use self::server::start::Signals;
use self::server::{dry_run, logs, start, status, stop};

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
                            ottla start server.properties\n  ottla start --ephemeral")]
    Start(start::Arguments),
    /// Run a temporary broker with a small shop, to explore in the console
    #[command(after_help = "Examples:\n  ottla demo --http-port 8080")]
    Demo(DemoArguments),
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
    /// Print the settings that a node starts with; see also configs
    #[command(after_help = "Examples:\n  ottla config --changed server.properties\n  \
                            ottla config --all")]
    Config(config::Arguments),
    /// Take, list and verify the restore points in a bucket
    #[command(after_help = "Examples:\n  ottla backup now\n  \
                            ottla backup list s3://backups/shop\n  \
                            ottla backup verify s3://backups/shop")]
    Backup(backup::Arguments),
    /// Prepare an empty node from the backup in a bucket
    #[command(after_help = "Examples:\n  ottla restore s3://backups/shop server.properties\n  \
                            ottla restore s3://backups/shop --time 2026-01-31T18:30:00Z")]
    Restore(backup::restore::Arguments),
    /// Benchmark a broker
    Bench(Box<bench::Arguments>),
    /// Diagnose a cluster, a config file or a data directory
    #[command(after_help = "Examples:\n  ottla doctor\n  ottla doctor server.properties\n  \
                            ottla doctor --log-dirs data")]
    Doctor(doctor::Arguments),
    /// Show topic throughput, consumer lag and the busiest partitions
    #[command(after_help = "Examples:\n  ottla top\n  \
                            ottla top --once --output json")]
    Top(top::Arguments),
    /// Check all logs for damage now, and repair it from other replicas
    #[command(after_help = "Examples:\n  ottla scrub\n  ottla scrub --broker 2 --no-wait")]
    Scrub(scrub::Arguments),
    /// Produce, consume and list metadata, like kcat
    Cat(cat::Arguments),
    /// Print a shell completion script
    Completions(completions::CompletionArguments),
    /// Create, list, pause and explain connectors
    #[command(after_help = "Examples:\n  ottla connect postgres postgres://app@localhost/shop\n  \
                            ottla connect create nginx.properties\n  ottla connect explain nginx")]
    Connect(connect::Arguments),
    /// Move a group, a queue or a sink to a time or an offset
    #[command(after_help = "Examples:\n  ottla rewind billing --to 3h --dry-run\n  \
                            ottla rewind --sink warehouse --to 2026-01-31T18:30Z\n  \
                            ottla rewind billing --topic orders --partition 1 --shift 1")]
    Rewind(rewind::Arguments),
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
pub fn run(begun: Instant, library: Library) -> ExitCode {
    library.install();
    let call = grammar::resolve(called::Invocation::of(std::env::args_os()));
    if let Some(tool) = tools::find(&call) {
        return tool.main(&call.program, &call.args);
    }
    let line = command_line();
    if call.name == "--help-all" {
        let help = headings::with_headings(line).render_help();
        return into_exit_code(output::print(&help.to_string()).map(done));
    }
    let argv = grammar::normalise(&line, call.argv());
    let matches = headings::with_everyday_commands(line).try_get_matches_from(argv);
    let (cli, matches) = match matches.and_then(|it| Ok((Cli::from_arg_matches(&it)?, it))) {
        Ok(parsed) => parsed,
        Err(complaint) if complaint.use_stderr() => return slip::report(&complaint, &call),
        Err(help) => return into_exit_code(output::print(&help.render().to_string()).map(done)),
    };
    let protected = match actions::guard(&matches, &cli.command) {
        Ok(protected) => protected,
        Err(refusal) => return into_exit_code(Err(refusal.into())),
    };
    let outcome = match cli.command {
        Command::Start(arguments) if arguments.dry_run => dry_run::run(&arguments),
        Command::Start(arguments) => start::run(&arguments, begun).map(done),
        Command::Demo(arguments) => (Library::get().demo)(&arguments).map(done),
        Command::Status(arguments) => status::run(&arguments),
        Command::Stop(arguments) => stop::run(&arguments),
        Command::Scrub(arguments) => scrub::run(&arguments),
        Command::Logs(arguments) => logs::run(&arguments).map(done),
        Command::Config(arguments) => config::run(&arguments).map(done),
        Command::Backup(arguments) => backup::run(&arguments),
        Command::Restore(arguments) => backup::restore::run(&arguments).map(done),
        Command::Bench(arguments) => bench::run(&arguments),
        Command::Doctor(arguments) => doctor::run(&arguments),
        Command::Top(arguments) => top::run(&arguments),
        Command::Cat(arguments) => return cat::run(&arguments),
        Command::Completions(arguments) => {
            completions::completions(&arguments, command_line()).map(done)
        }
        Command::Connect(arguments) => connect::run(&arguments).map(done),
        Command::Rewind(arguments) => rewind::run(&arguments, protected).map(done),
        Command::Context(arguments) => context::run(&arguments).map(done),
        Command::InstallLinks(arguments) => install_links::run(&arguments).map(|all| match all {
            true => ExitCode::SUCCESS,
            false => ExitCode::FAILURE,
        }),
        Command::Man(arguments) => completions::man(&arguments, command_line()).map(done),
        Command::Sim(arguments) => sim::run(&arguments),
        Command::Version(arguments) => version::run(&arguments).map(done),
    };
    into_exit_code(outcome)
}

/// Converts the outcome to an exit code, printing any failure to stderr.
fn into_exit_code(outcome: Result<ExitCode, Failure>) -> ExitCode {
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
