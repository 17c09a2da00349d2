//! A mistake in the command line of one of Ottla's own commands, answered in two lines.

use std::process::ExitCode;

use clap::error::ErrorKind;

use super::called::Call;
use super::command_line;

/// The exit code after a mistake.
const WRONG: u8 = 2;

/// Says what is wrong and where the help is. Who has given no words at all gets the help itself.
pub(crate) fn answer(complaint: &clap::Error, call: &Call) -> ExitCode {
    if complaint.kind() == ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand {
        complaint.exit();
    }
    let words = call.line().into_iter().skip(1);
    eprintln!("{}\ntry: {} --help", one_line(complaint), command(words));
    ExitCode::from(WRONG)
}

/// What clap has to say above the usage.
fn one_line(complaint: &clap::Error) -> String {
    let text = complaint.render().to_string();
    let is_usage = |line: &str| line.starts_with("Usage:") || line.starts_with("For more info");
    let lines = text.lines().map(str::trim).take_while(|line| !is_usage(line));
    // Nobody means an unknown option as the name of a file.
    let lines = lines.filter(|line| !line.is_empty() && !line.starts_with("tip: to pass"));
    lines.collect::<Vec<_>>().join(" ").replace(" tip: ", "; ")
}

/// The command that these words begin with, as far as there is one.
fn command(words: impl Iterator<Item = String>) -> String {
    let all = command_line();
    let (mut command, mut name) = (&all, "ottla".to_owned());
    for word in words {
        let Some(inner) = command.find_subcommand(&word) else { break };
        (command, name) = (inner, format!("{name} {word}"));
    }
    name
}
