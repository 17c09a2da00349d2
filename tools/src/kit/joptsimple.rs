//! Parses a command line as joptsimple 5 does.

use super::Stop;
use super::parsed_args::ParsedArgs;
use super::spec::{Kind, Spec};

/// Parses `words`. As in joptsimple, numbers are validated only when they are read.
pub(super) fn parse(program: &str, words: &[String], spec: Spec) -> Result<ParsedArgs, Stop> {
    let mut given = ParsedArgs::new(program, words, spec);
    let mut rest = words.iter();
    while let Some(word) = rest.next() {
        if word == "--" {
            given.positional.extend(rest.cloned());
            break;
        }
        let Some(body) = word.strip_prefix('-').filter(|body| !body.is_empty()) else {
            given.positional.push(word.clone());
            if given.spec.is_verbatim_after_positional {
                given.positional.extend(rest.by_ref().cloned());
            }
            continue;
        };
        let (name, value) = match body.split_once('=') {
            Some((name, value)) => (name, Some(value)),
            None => (body, None),
        };
        let long = name.strip_prefix('-');
        match given.spec.position(long.unwrap_or(name)) {
            Some(at) => take(&mut given, at, value, &mut rest)?,
            None => match long {
                Some(long) => return Err(given.unknown(&format!("--{long}"))),
                None => cluster(&mut given, body, &mut rest)?,
            },
        }
    }
    Ok(given)
}

fn take<'a>(
    given: &mut ParsedArgs,
    at: usize,
    value: Option<&str>,
    rest: &mut (impl Iterator<Item = &'a String> + Clone),
) -> Result<(), Stop> {
    let Some(option) = given.spec.options.get(at) else { return Ok(()) };
    let kind = option.kind;
    match (kind, value) {
        (Kind::Flag, _) => given.push_flag(at, value),
        (_, Some(value)) => given.push(at, value),
        (_, None) if option.optional => {
            let default = option.default.unwrap_or_default();
            let number = !matches!(kind, Kind::Text | Kind::File);
            // Treat -1 as a number rather than an option.
            let fits = |next: &&String| !next.starts_with('-') || number && kind.accepts(next);
            let value = rest.clone().next().filter(fits);
            if value.is_some() {
                rest.next();
            }
            given.push(at, value.map_or(default, String::as_str));
        }
        (_, None) => match rest.next() {
            Some(value) => given.push(at, value),
            None => return Err(given.without_value(option)),
        },
    }
    Ok(())
}

/// Parses combined short options such as `-abc`. The first one that takes a value consumes the
/// rest.
fn cluster<'a>(
    given: &mut ParsedArgs,
    letters: &str,
    rest: &mut (impl Iterator<Item = &'a String> + Clone),
) -> Result<(), Stop> {
    for (index, letter) in letters.char_indices() {
        let name = letter.to_string();
        let Some(at) = given.spec.position(&name) else {
            return Err(given.unknown(&format!("-{name}")));
        };
        let flag = given.spec.options.get(at).is_some_and(|option| option.kind == Kind::Flag);
        let after = letters.get(index + letter.len_utf8()..).filter(|after| !after.is_empty());
        if flag {
            given.push(at, "");
        } else {
            return take(given, at, after, rest);
        }
    }
    Ok(())
}
