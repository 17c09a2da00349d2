//! Help pages and usage errors.

use super::native::is_native;
use super::out::left;
use super::spec::{Kind, Opt, Spec, Style};
use super::{Stop, verbs};

/// The width of a help page.
const WIDTH: usize = 80;
/// The column at which descriptions start.
const TEXT: usize = 30;
/// The suffix of examples that name a cluster.
const ADDRESS: &str = "--bootstrap-server localhost:9092";

/// Builds a usage error: the message, a pointer to the help, and exit code 1.
pub(super) fn error(program: &str, message: &str) -> Stop {
    Stop::error(format!("{message}\ntry: {program} --help"))
}

/// Handles `--help`. For `ottla NAME` it is a success. Kafka's joptsimple tools print help to
/// stderr and its argparse4j tools to stdout, and both exit with a failure.
pub(super) fn help(spec: &Spec, program: &str, all: bool) -> Stop {
    if is_native(program) {
        return Stop::printed(&native_page(spec, program, all), 0);
    }
    let page = page(spec, program);
    match spec.style {
        Style::Joptsimple => Stop::error(page.trim_end()),
        Style::Argparse4j => Stop::printed(&page, 1),
    }
}

fn page(spec: &Spec, program: &str) -> String {
    let mut text = format!("{}.\n", spec.about);
    if !spec.example.is_empty() {
        text.push_str(&format!("Example: {program} {}\n", spec.example));
    }
    text.push_str(&commands(spec));
    text.push_str(&options(&in_order(spec), true));
    text
}

/// Renders the help for `ottla NAME`: common options first and examples last. Rare options appear
/// only with `all`.
fn native_page(spec: &Spec, program: &str, all: bool) -> String {
    let word = spec.positional.map(|(_, word)| word).or(spec.argument);
    let object = format!("[{}]", spec.verb_object.to_uppercase());
    let word = word.or((!spec.verb_object.is_empty()).then_some(object.as_str()));
    let word = word.map_or(String::new(), |word| format!(" {word}"));
    let what = match spec.default_command {
        Some(_) => " [COMMAND]",
        None if !spec.verbs.is_empty() => " [COMMAND]",
        None if spec.commands.is_empty() => "",
        None => " COMMAND",
    };
    let mut text = format!("{}.\n\nUsage: {program}{what}{word} [OPTIONS]\n", spec.about);
    text.push_str(&commands(spec));
    text.push_str(&verb_list(spec));
    let rare = !all && !spec.short_help.is_empty();
    let mut shown = match rare {
        true => spec.short_help.iter().filter_map(|name| spec.option(name)).collect(),
        false => in_order(spec),
    };
    shown.retain(|option| all || !spec.verbs.contains(&option.name()));
    text.push_str(&options(&shown, !rare));
    // Drop `--bootstrap-server` from the example: `ottla NAME` defaults to the current context or
    // the local broker.
    let example = spec.example.trim_end_matches(ADDRESS).trim_end();
    let examples: Vec<&str> =
        std::iter::once(example).chain(spec.examples.iter().copied()).collect();
    if examples.iter().any(|words| !words.is_empty()) {
        text.push_str("\nExamples:\n");
        for words in examples.iter().filter(|words| !words.is_empty()) {
            text.push_str(&format!("  {program} {}\n", verbs::in_example(spec, words)));
        }
    }
    if rare {
        text.push_str(&format!("\nAll options: {program} --help-all\n"));
    }
    text
}

fn commands(spec: &Spec) -> String {
    let rows = spec.commands.iter().map(|(name, about, _)| row(name, about)).collect::<String>();
    if rows.is_empty() { rows } else { format!("\nCommands:\n{rows}") }
}

fn verb_list(spec: &Spec) -> String {
    let verbs = spec.options.iter().filter(|option| spec.verbs.contains(&option.name()));
    let rows = verbs.map(|verb| row(verb.name(), &verb.about)).collect::<String>();
    if rows.is_empty() { rows } else { format!("\nCommands:\n{rows}") }
}

/// Orders the command's own options before those common to all commands.
fn in_order(spec: &Spec) -> Vec<&Opt> {
    let is_common = |option: &&Opt| matches!(option.name(), "help" | "help-all" | "version");
    let (common, own): (Vec<&Opt>, Vec<&Opt>) = spec.options.iter().partition(is_common);
    own.into_iter().chain(common).collect()
}

fn options(options: &[&Opt], all: bool) -> String {
    let rows = options.iter().map(|option| row(&head(option), &described(option, all)));
    format!("\nOptions:\n{}", rows.collect::<String>())
}

fn head(option: &Opt) -> String {
    let mut names = option.dashed();
    names.sort_by_key(|name| name.starts_with("--"));
    let names = names.join(", ");
    let value = match (option.kind, option.value_name) {
        (Kind::Flag, _) => return names,
        (_, "") if !option.choices.is_empty() => option.choices.join("|"),
        (Kind::File, "") => "file".to_owned(),
        (Kind::Text, "") => "text".to_owned(),
        (_, "") => "number".to_owned(),
        (_, described) => described.to_owned(),
    };
    match option.optional {
        true => format!("{names} [{value}]"),
        false => format!("{names} <{value}>"),
    }
}

fn described(option: &Opt, all: bool) -> String {
    let mut text = option.about.to_string();
    if all && !option.more.is_empty() {
        text.push_str(&format!(" {}", option.more));
    }
    if option.required {
        text.push_str(" Required.");
    }
    if let Some(default) = option.default.filter(|default| !default.is_empty()) {
        text.push_str(&format!(" Default: {default}."));
    }
    text
}

/// Formats a name with its description beside or below it.
fn row(name: &str, about: &str) -> String {
    let mut text = format!("  {name}");
    if text.chars().count() + 2 > TEXT {
        text.push('\n');
        text.push_str(&" ".repeat(TEXT));
    } else {
        text = left(&text, TEXT);
    }
    text.push_str(&wrapped(about).join(&format!("\n{}", " ".repeat(TEXT))));
    text.push('\n');
    text
}

/// Wraps `text` to the width of the description column.
fn wrapped(text: &str) -> Vec<String> {
    let mut lines = Vec::new();
    for paragraph in text.lines() {
        let mut line = String::new();
        for word in paragraph.split(' ') {
            if !line.is_empty() && line.chars().count() + 1 + word.chars().count() > WIDTH - TEXT {
                lines.push(std::mem::take(&mut line));
            }
            if !line.is_empty() {
                line.push(' ');
            }
            line.push_str(word);
        }
        lines.push(line);
    }
    lines
}
