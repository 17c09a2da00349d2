//! Declares what the clap commands change, and passes them through the guard. Each `Tool` has its
//! own declarations.

use clap::ArgMatches;
use clap::parser::ValueSource;
use ottla_tools::kit::{Action, CommandLine, Stop};

use crate::Command;
use crate::tools::{SHORT, TOOLS};

const ACTIONS: &[Action] = &[
    Action::reads("backup list"),
    Action::reads("backup verify"),
    Action::routine("backup now"),
    Action::routine("backup recover").previews(),
    Action::deletes("backup recover --cancel", "Cancel the recovery of {topic}"),
    Action::changes("backup take-over", "Take over the bucket"),
    Action::changes("backup promote", "End the drill"),
    Action::routine("bench"),
    Action::routine("cat"),
    Action::reads("connect"),
    Action::reads("connect list"),
    Action::reads("connect explain"),
    Action::reads("connect wait"),
    Action::reads("connect verify"),
    Action::reads("connect plugins"),
    Action::reads("connect offsets"),
    Action::routine("connect create").previews(),
    Action::routine("connect postgres").previews(),
    Action::changes("connect set", "Change connector {name}"),
    Action::interrupts("connect pause", "Pause connector {name}"),
    Action::interrupts("connect resume", "Resume connector {name}"),
    Action::interrupts("connect stop", "Stop connector {name}"),
    Action::interrupts("connect restart", "Restart connector {name}"),
    Action::changes("connect snapshot", "Read {tables} again"),
    Action::deletes("connect offsets --reset", "Delete the offsets of connector {name}"),
    Action::deletes("connect delete", "Delete connector {name}"),
    Action::deletes(
        "connect delete --purge",
        "Delete connector {name} with its offsets and resources",
    ),
    Action::reads("doctor"),
    Action::changes_as_previewed("rewind"),
    Action::routine("scrub"),
    Action::reads("top"),
    Action::local("start").previews(),
    Action::local("completions"),
    Action::local("config"),
    Action::local("context add"),
    Action::local("context list"),
    Action::local("context remove"),
    Action::local("context use"),
    Action::local("demo"),
    Action::local("install-links"),
    Action::local("logs"),
    Action::local("man"),
    Action::local("restore"),
    Action::local("sim"),
    Action::local("status"),
    Action::local("stop"),
    Action::local("version"),
];

/// The command whose subcommands all have the same effect, and so share one declaration.
const BENCH: &str = "bench";

/// Every declared action of `ottla`, with all the words that select it.
pub fn declared_actions() -> Vec<(String, Action)> {
    let mut all = Vec::from_iter(ACTIONS.iter().map(|it| (it.words.to_owned(), *it)));
    for tool in TOOLS.iter().chain(SHORT) {
        let words = |it: &Action| format!("{} {}", tool.name, it.words).trim_end().to_owned();
        all.extend(tool.actions.iter().map(|it| (words(it), *it)));
    }
    all
}

/// Fails unless the command may run. Returns the protected cluster that it must ask about itself.
pub(crate) fn guard(matches: &ArgMatches, command: &Command) -> Result<Option<String>, Stop> {
    command_line(matches).guard(ACTIONS, || match command {
        Command::Backup(arguments) => arguments.targets(),
        Command::Connect(arguments) => arguments.server.targets(),
        Command::Rewind(arguments) => arguments.targets(),
        _ => Err(Stop::error("internal error: this command does not declare what it changes")),
    })
}

fn command_line(mut matches: &ArgMatches) -> CommandLine {
    let mut line = CommandLine::default();
    while let Some((name, inner)) = matches.subcommand().filter(|_| line.subcommands != [BENCH]) {
        line.subcommands.push(name.to_owned());
        // clap also lists the global options of a subcommand here, but does not let them be read.
        let ids = inner.ids().map(clap::Id::as_str).filter(|id| inner.try_contains_id(id).is_ok());
        for id in ids.filter(|id| inner.value_source(id) == Some(ValueSource::CommandLine)) {
            let values = inner.get_raw(id).into_iter().flatten().map(|it| it.to_string_lossy());
            line.options.push((id.replace('_', "-"), Vec::from_iter(values).join(", ")));
        }
        matches = inner;
    }
    line.program = format!("ottla {}", line.subcommands.join(" "));
    line
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;

    fn assert_declared(path: &[&str], command: &clap::Command) {
        if path == [BENCH] {
            return;
        }
        let rows =
            Vec::from_iter(ACTIONS.iter().filter(|it| Vec::from_iter(it.subcommands()) == path));
        let has =
            |name| command.get_arguments().any(|it| it.get_id().as_str().replace('_', "-") == name);
        assert!(command.is_subcommand_required_set() || !rows.is_empty(), "{path:?} is undeclared");
        assert!(rows.iter().flat_map(|it| it.options()).all(has), "{path:?}");
        assert!(!has("dry-run") || rows.iter().any(|it| it.has_preview), "{path:?}");
        for inner in command.get_subcommands() {
            assert_declared(&[path, &[inner.get_name()]].concat(), inner);
        }
    }

    #[test]
    fn the_options_of_a_nested_subcommand_are_seen() {
        let words = "ottla backup --yes recover t -b a:1 --dry-run".split(' ');
        let line = command_line(&crate::Cli::command().try_get_matches_from(words).unwrap());
        assert_eq!(line.subcommands, ["backup", "recover"]);
        for option in ["yes", "bootstrap-server", "dry-run"] {
            assert!(line.options.iter().any(|(name, _)| name == option), "{option}");
        }
    }

    #[test]
    fn every_subcommand_and_verb_is_declared() {
        assert_declared(&[], &crate::Cli::command());
        for tool in TOOLS.iter().chain(SHORT) {
            let spec = tool.full_spec();
            let verbs = spec.verbs.iter().map(|verb| format!("--{verb}"));
            for words in verbs.chain(spec.commands.iter().map(|it| it.0.to_owned())) {
                assert!(tool.actions.iter().any(|it| it.words == words), "{} {words}", tool.name);
            }
            assert!(!tool.actions.is_empty(), "{}", tool.name);
        }
    }
}
