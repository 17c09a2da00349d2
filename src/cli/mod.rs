//! One file a command.
//!
//! Commands of Kafka's names stand in [`tools`] and end as Kafka's do: 0 done, 1 anything else. By
//! a link of Kafka's name they are Kafka's in all; called as `ottla NAME` they serve people.
//! Ottla's own are clap commands here, with exit codes 0 done, 1 it did not work (a port in use, a
//! directory that cannot be written), 2 the command line or a setting is wrong. `bench` ends with
//! 130 after Ctrl-C; `status` and `stop` with 3 where no broker runs.

mod called;
mod completions;
mod config;
mod failure;
mod headings;
mod logging;
mod output;
mod own;
mod server;
mod settings;
mod slip;
mod tools;

use std::process::ExitCode;
use std::time::Instant;

use clap::{CommandFactory, FromArgMatches, Parser, Subcommand};
use ottla_tools::cat;

use self::failure::Failure;
use self::own::{bench, context, doctor, install_links, sim, top, version};
use self::server::{logs, start, status, stop};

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
        Err(help) => return ended(output::print(&help.render().to_string()).map(done)),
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
