//! Gives the clap commands the grammar and the units of the others, by rewriting their arguments.

use std::path::Path;

use clap::Command;
use ottla_config::spelling::Unit;
use ottla_tools::kafka::configs;
use ottla_tools::kit::verbs;

use crate::called::Invocation;

/// Resolves the names that stand for another command.
pub(crate) fn resolve(mut call: Invocation) -> Invocation {
    let first = call.args.first().map_or("", String::as_str);
    match call.name.as_str() {
        _ if !call.is_native => return call,
        "help" if call.args.len() == 1 && first != "help" => {
            call.name = call.args.remove(0);
            call.args.push("--help".to_owned());
        }
        "config" if Path::new(first).exists() => {}
        "config" if is_about_cluster(&call.args) => call.name = "configs".to_owned(),
        "config" if first == "list" => _ = call.args.remove(0),
        "context" if call.args.iter().all(|word| is_output_option(word)) => {
            call.args.insert(0, "list".to_owned())
        }
        _ => {}
    }
    Invocation { program: format!("ottla {}", call.name), ..call }
}

fn is_output_option(word: &str) -> bool {
    word.starts_with("--output") || matches!(word, "json" | "table")
}

/// Whether arguments of `config`, which reads a node's own settings, are those of `configs`.
fn is_about_cluster(args: &[String]) -> bool {
    const SHARED: [&str; 5] = ["all", "dry-run", "help", "output", "yes"];
    let spec = configs::TOOL.full_spec();
    let mut options = args.iter().filter_map(|word| word.strip_prefix("--")?.split('=').next());
    args.first().is_some_and(|word| spec.verbs.contains(&word.as_str()))
        || args.iter().any(|word| word == "-b")
        || options.any(|name| spec.option(name).is_some() && !SHARED.contains(&name))
}

/// Replaces the synonyms of verbs, and converts values to the unit that the placeholder of their
/// option names: `--timeout 5m` becomes `--timeout 300` for `SECONDS`.
pub(crate) fn normalise(root: &Command, mut argv: Vec<String>) -> Vec<String> {
    let Some(mut command) = argv.get(1).and_then(|noun| root.find_subcommand(noun)) else {
        return argv;
    };
    let mut options: Vec<_> = command.get_arguments().collect();
    let mut words = argv.iter_mut().skip(2).take_while(|word| *word != "--");
    while let Some(word) = words.next() {
        let name = word.split('=').next().unwrap_or_default();
        let option = options.iter().rfind(|option| {
            option.get_long().is_some_and(|long| name.strip_prefix("--") == Some(long))
                || option.get_short().is_some_and(|short| name == format!("-{short}"))
        });
        if let Some(option) = option.filter(|option| option.get_action().takes_values()) {
            let unit = option.get_value_names().and_then(|names| Unit::named(names.first()?));
            let (start, value) = match word.find('=') {
                Some(at) => (at + 1, Some(word)),
                None => (0, words.next()),
            };
            if let Some(value) = value
                && let Some(number) = unit.and_then(|unit| unit.convert(&value[start..]))
            {
                value.replace_range(start.., &number);
            }
            continue;
        }
        let names: Vec<_> = command.get_subcommands().map(Command::get_name).collect();
        if let Some(inner) = command.find_subcommand(verbs::find(word, &names).unwrap_or(word)) {
            *word = inner.get_name().to_owned();
            options.extend(inner.get_arguments());
            command = inner;
        }
    }
    argv
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_verbs_and_values_with_a_unit_are_rewritten() {
        let root = crate::command_line();
        for (typed, meant) in [
            ("backup now --timeout 5m", "backup now --timeout 300"),
            ("top --context 5m --interval=500ms", "top --context 5m --interval=0.5"),
            ("context delete delete", "context remove delete"),
            ("connect --user add describe remove", "connect --user add explain remove"),
            ("config --topic orders", "configs --topic orders"),
            ("config list --all --output json", "config --all --output json"),
            ("context --output json", "context list --output json"),
            ("help topics", "topics --help"),
        ] {
            let call = Invocation::of(format!("ottla {typed}").split(' ').map(Into::into));
            assert_eq!(normalise(&root, resolve(call).argv())[1..].join(" "), meant);
        }
    }
}
