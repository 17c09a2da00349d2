//! The grammar `ottla NOUN VERB [NAME]`. A verb stands for the action option of the same name, so
//! a command and its guards see only options.

use super::spec::{Spec, Style};
use super::tool::is_interactive;
use super::{Added, Output, ParsedArgs};

/// A verb that one noun has, and what another noun may call it.
const SYNONYMS: [(&str, &[&str]); 9] = [
    ("create", &["add", "register"]),
    ("add", &["create", "register"]),
    ("delete", &["remove"]),
    ("remove", &["delete"]),
    ("alter", &["update", "set"]),
    ("update", &["alter", "set"]),
    ("describe", &["status"]),
    ("status", &["describe"]),
    ("list", &["describe", "status"]),
];

/// Returns the one of a noun's `verbs` that `word` means.
pub fn find<'a>(word: &str, verbs: &[&'a str]) -> Option<&'a str> {
    let synonyms = SYNONYMS.iter().find(|it| it.0 == word).map_or(&[][..], |it| it.1);
    [word].iter().chain(synonyms).find_map(|name| verbs.iter().copied().find(|verb| verb == name))
}

/// Turns a first word that names an action into its flag, and returns the option that takes the
/// next word, if any. Beside an action flag the word is a stray argument, and is left alone.
pub(super) fn take(given: &mut ParsedArgs) -> Option<&'static str> {
    let first = given.positional.first().filter(|_| !has_verb(given))?;
    let verb = find(first, given.spec.verbs)?;
    // `log-dirs --describe` is an action that has no verb.
    if verb == "list" && given.has("describe") {
        return None;
    }
    // Where the first word may also be a name, a lone `delete` is a name.
    if given.spec.positional.is_some() && given.positional.len() == 1 && verb != "list" {
        return None;
    }
    given.positional.remove(0);
    given.add(verb, "");
    Some(given.spec.verb_object).filter(|option| !option.is_empty())
}

fn has_verb(given: &ParsedArgs) -> bool {
    given.spec.verbs.iter().any(|verb| given.has(verb))
}

/// The implicit options of a noun that lists unless it is given a verb.
pub(crate) fn list_by_default(given: &ParsedArgs) -> Added {
    Vec::from_iter((!has_verb(given)).then(|| ("list", String::new())))
}

/// Removes the flag `--version` if `words` mean the version of something that they name, as in
/// `delete NAME --version 2`. The command would otherwise print Kafka's release and succeed without
/// having acted. Anywhere else the flag takes no value, whatever follows it.
pub(super) fn release_version(spec: &mut Spec, words: &[String]) {
    let words = words.iter().flat_map(|word| word.splitn(2, '='));
    let words = Vec::from_iter(words.map(|word| word.trim_start_matches('-')));
    let is_version = |word: &str| word == "latest" || word.parse::<u32>().is_ok();
    let has_value = words.windows(2).any(|pair| pair[0] == "version" && is_version(pair[1]));
    let is_alias = spec.options.iter().any(|option| option.hidden.contains(&"version"));
    let verbs = Vec::from_iter(words.iter().filter_map(|word| find(word, spec.verbs)));
    let names_object = words.len() > 2 && verbs != ["list"];
    if spec.style == Style::Joptsimple
        && names_object
        && (has_value || is_alias && !verbs.is_empty())
    {
        spec.options.retain(|option| option.name() != "version");
    }
}

/// Rewrites an example such as `--create --topic orders` as `create orders`.
pub(super) fn in_example(spec: &Spec, example: &str) -> String {
    let first = example.split(' ').next().and_then(|word| word.strip_prefix("--"));
    let Some(verb) = first.filter(|word| spec.verbs.contains(word)) else { return example.into() };
    let with_object = format!("{verb} --{} ", spec.verb_object);
    example.trim_start_matches('-').replacen(&with_object, &format!("{verb} "), 1)
}

impl ParsedArgs {
    /// Whether a list may be laid out for a reader. A pipe and Kafka's `--list` get plain names.
    pub(crate) fn lists_for_reader(&self) -> bool {
        self.is_native()
            && is_interactive()
            && self.output() == Ok(Output::Table)
            && !self.args.iter().any(|word| word == "--list" || word == "-list")
    }
}
