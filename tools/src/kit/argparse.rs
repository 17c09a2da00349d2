//! Parses a command line as argparse4j does.

use super::native::is_native;
use super::parsed_args::ParsedArgs;
use super::spec::{Kind, Opt, Spec};
use super::tool::KAFKA;
use super::{Stop, address, usage, verbs};

/// Parses `words`. `program` is the program name followed by the subcommands so far.
pub(super) fn parse(program: &str, words: &[String], spec: Spec) -> Result<ParsedArgs, Stop> {
    let mut given = ParsedArgs::new(program, words, spec);
    let mut rest = words.iter();
    let default = given.spec.default_command.filter(|_| is_native(program));
    loop {
        let unparsed = rest.clone();
        let Some(word) = rest.next() else {
            if let Some(name) = default {
                subcommand(&mut given, name, unparsed)?;
            }
            break;
        };
        if word.starts_with('-') && word.len() > 1 {
            if let Some(name) = default
                && is_option_of(&given.spec, name, word)
            {
                subcommand(&mut given, name, unparsed)?;
                break;
            }
            option(&mut given, word, &mut rest)?;
            continue;
        }
        let names: Vec<&str> = given.spec.commands.iter().map(|(name, ..)| *name).collect();
        match verbs::find(word, &names).filter(|name| name == word || is_native(program)) {
            Some(name) => {
                subcommand(&mut given, name, rest)?;
                break;
            }
            None if given.spec.commands.is_empty() => given.positional.push(word.clone()),
            None => {
                let names = names.join(", ");
                return Err(given.usage(&format!("unknown command {word}: use {names}")));
            }
        }
    }
    address::fill(&mut given)?;
    check(&given)?;
    Ok(given)
}

/// Parses `rest` as the arguments of the subcommand `name`.
fn subcommand<'a>(
    given: &mut ParsedArgs,
    name: &'static str,
    rest: impl Iterator<Item = &'a String> + Clone,
) -> Result<(), Stop> {
    let Some(spec) = spec_of(&given.spec, name).cloned() else { return Ok(()) };
    let words = inner_words(given, &spec, rest)?;
    let inner = parse(&format!("{} {name}", given.program), &words, spec)?;
    given.command = Some((name, Box::new(inner)));
    Ok(())
}

fn spec_of<'a>(spec: &'a Spec, command: &str) -> Option<&'a Spec> {
    spec.commands.iter().find(|(name, ..)| *name == command).map(|(.., spec)| spec)
}

/// Whether `word` is an option of the subcommand `command`, and not of its parent.
fn is_option_of(parent: &Spec, command: &str, word: &str) -> bool {
    !declares(parent, word) && spec_of(parent, command).is_some_and(|spec| declares(spec, word))
}

/// Whether `word` is one of the options of `spec`, unabbreviated.
fn declares(spec: &Spec, word: &str) -> bool {
    let name = word.split_once('=').map_or(word, |(name, _)| name);
    spec.options.iter().any(|option| option.dashed().iter().any(|full| full == name))
}

/// Returns the arguments that belong to a subcommand. For `ottla NAME`, options of the parent
/// command are accepted after the subcommand too, and are recorded in `given`. Under a Kafka script
/// name they are not, because scripts rely on their being rejected.
fn inner_words<'a>(
    given: &mut ParsedArgs,
    inner: &Spec,
    mut rest: impl Iterator<Item = &'a String> + Clone,
) -> Result<Vec<String>, Stop> {
    let mut words = Vec::new();
    while let Some(word) = rest.next() {
        match is_native(&given.program) && declares(&given.spec, word) && !declares(inner, word) {
            true => option(given, word, &mut rest)?,
            false => words.push(word.clone()),
        }
    }
    Ok(words)
}

fn option<'a>(
    given: &mut ParsedArgs,
    word: &str,
    rest: &mut (impl Iterator<Item = &'a String> + Clone),
) -> Result<(), Stop> {
    let (name, mut value) = match word.split_once('=') {
        Some((name, value)) => (name, Some(value.to_owned())),
        None => (word, None),
    };
    let mut at = find(given, name)?;
    // A short option with its value attached, such as -b9092.
    if at.is_none() && !word.starts_with("--") {
        let end = word.char_indices().nth(2).map_or(word.len(), |(end, _)| end);
        let (short, attached) = word.split_at(end);
        at = find(given, short)?;
        value = Some(attached.to_owned());
    }
    let found = at.and_then(|at| Some((at, given.spec.options.get(at)?)));
    let Some((at, option)) = found else { return Err(given.unknown(word)) };
    if option.name() == "help" {
        return Err(usage::help(&given.spec, &given.program, true));
    }
    if option.name() == "version" && option.kind == Kind::Flag {
        return Err(Stop::printed(&format!("{KAFKA}\n"), 0));
    }
    let rival = given.found.iter().filter_map(|(other, _)| given.spec.options.get(*other));
    let rival = rival.filter(|other| other.group.is_some() && other.group == option.group);
    let mut rival = rival.filter(|other| other.name() != option.name());
    if let Some(rival) = rival.next() {
        return Err(given.conflict(option.name(), rival.name()));
    }
    if option.kind == Kind::Flag {
        given.push_flag(at, value.as_deref());
        return Ok(());
    }
    let Some(value) = value.or_else(|| rest.next().cloned()) else {
        return Err(given.without_value(option));
    };
    if !option.kind.accepts(&given.option_value(option, &value)) {
        return Err(given.wrong_value(option, &value));
    }
    if !option.choices.is_empty() && !option.choices.contains(&value.as_str()) {
        let (name, choices) = (option.name(), option.choices.join(", "));
        return Err(given.usage(&format!("--{name} must be one of {choices}, not '{value}'")));
    }
    let many = option.many;
    given.push(at, &value);
    while let Some(more) = rest.clone().next().filter(|more| many && !more.starts_with('-')) {
        rest.next();
        given.push(at, more);
    }
    Ok(())
}

/// Finds the option with this dashed name, or the only long option that starts with it.
fn find(given: &ParsedArgs, name: &str) -> Result<Option<usize>, Stop> {
    let options = given.spec.options.iter().enumerate();
    let hidden = |option: &Opt| name.strip_prefix("--").is_some_and(|n| option.hidden.contains(&n));
    let is = |option: &Opt| hidden(option) || option.dashed().iter().any(|full| full == name);
    let exact = options.clone().find(|(_, option)| is(option));
    if let Some((at, _)) = exact {
        return Ok(Some(at));
    }
    if !name.starts_with("--") || name.len() < 3 {
        return Ok(None);
    }
    let begins = |option: &Opt| option.dashed().iter().any(|full| full.starts_with(name));
    let matching: Vec<_> = options.filter(|(_, option)| begins(option)).collect();
    match matching.as_slice() {
        [] => Ok(None),
        [(at, _)] => Ok(Some(*at)),
        several => {
            let names: Vec<String> =
                several.iter().map(|(_, option)| format!("--{}", option.name())).collect();
            let names = names.join(" or ");
            Err(given.usage(&format!("{name} is ambiguous: it could be {names}")))
        }
    }
}

/// Checks the constraints that the parser itself enforces.
fn check(given: &ParsedArgs) -> Result<(), Stop> {
    let required = given.spec.options.iter().filter(|option| option.required);
    given.require(&required.map(Opt::name).collect::<Vec<_>>())?;
    let mut groups: Vec<u8> = given.spec.options.iter().filter_map(|o| o.group).collect();
    groups.dedup();
    for group in groups {
        let members = given.spec.options.iter().filter(|option| option.group == Some(group));
        given.require_one(&members.map(Opt::name).collect::<Vec<_>>())?;
    }
    match given.positional.get(given.spec.max_positionals) {
        Some(word) => Err(given.unknown(word)),
        None if !given.spec.commands.is_empty() && given.command.is_none() => {
            let names: Vec<&str> = given.spec.commands.iter().map(|(name, ..)| *name).collect();
            Err(given.usage(&format!("specify a command: {}", names.join(", "))))
        }
        None => Ok(()),
    }
}

/// Parses a string against a spec, for unit tests that need no tool.
#[cfg(test)]
pub(super) fn parse_str(words: &str, spec: Spec) -> Result<ParsedArgs, Stop> {
    let words: Vec<String> = words.split_whitespace().map(str::to_owned).collect();
    parse("tool", &words, spec)
}
