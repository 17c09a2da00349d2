//! Reports a usage error in one of Ottla's own commands, in two lines.

use std::process::ExitCode;

use clap::error::ErrorKind;

use super::called::Invocation;
use super::command_line;

/// The exit code for a usage error.
const USAGE_ERROR: u8 = 2;

/// Kafka's tools that Ottla lacks, each with the reason. Suggesting a command with a similar name
/// would mislead.
const ABSENT: [(&str, &str); 3] = [
    ("client-metrics", "use `ottla configs --entity-type client-metrics`"),
    ("delegation-tokens", "delegation tokens are not supported yet"),
    ("mirror-maker", "use `ottla mirror`, which also keeps offsets"),
];

/// Prints the error and a pointer to the help. With no arguments at all, prints the help itself.
pub(crate) fn report(error: &clap::Error, call: &Invocation) -> ExitCode {
    if error.kind() == ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand {
        error.exit();
    }
    let absent = ABSENT.iter().find(|(name, _)| *name == call.name);
    let complaint = match absent.filter(|_| error.kind() == ErrorKind::InvalidSubcommand) {
        Some((name, why)) => format!("error: there is no command '{name}': {why}"),
        None => one_line(error),
    };
    eprintln!("{complaint}\ntry: {} --help", command(call.argv().into_iter().skip(1)));
    ExitCode::from(USAGE_ERROR)
}

/// Returns the text that clap prints above the usage, on one line.
fn one_line(error: &clap::Error) -> String {
    let text = error.render().to_string();
    let is_usage = |line: &str| line.starts_with("Usage:") || line.starts_with("For more info");
    let lines = text.lines().map(str::trim).take_while(|line| !is_usage(line));
    // Drop clap's tip on passing the argument as a value: an unknown option is never meant as a
    // file name.
    let lines = lines.filter(|line| !line.is_empty() && !line.starts_with("tip: to pass"));
    lines.collect::<Vec<_>>().join(" ").replace(" tip: ", "; ")
}

/// Returns the longest known subcommand path that the arguments start with.
fn command(words: impl Iterator<Item = String>) -> String {
    let all = command_line();
    let (mut command, mut name) = (&all, "ottla".to_owned());
    for word in words {
        let Some(inner) = command.find_subcommand(&word) else { break };
        (command, name) = (inner, format!("{name} {word}"));
    }
    name
}
