//! What a command was given: options in the order of the command line, questions about them, and
//! the complaints that all commands have in common.

use super::own::Origin;
use super::properties::Properties;
use super::spec::{Kind, Opt, Spec, Style};
use super::{Stop, usage};

/// What stands on the command line, understood as a [`Spec`] says.
#[derive(Debug)]
pub struct Given {
    /// How the command was called: `ottla topics`, or `kafka-topics.sh`.
    pub(super) program: String,
    pub(super) words: Vec<String>,
    pub(super) spec: Spec,
    /// Each option that was found: its place in the spec, and its value if it takes one.
    pub(super) found: Vec<(usize, String)>,
    pub(super) positional: Vec<String>,
    pub(super) command: Option<(&'static str, Box<Self>)>,
    /// Settings of the context in use, under those of the command line.
    pub(super) context: Properties,
    /// Who named the cluster.
    pub(super) origin: Origin,
}

impl Given {
    pub(super) fn new(program: &str, words: &[String], spec: Spec) -> Self {
        Self {
            program: program.to_owned(),
            words: words.to_vec(),
            spec,
            found: Vec::new(),
            positional: Vec::new(),
            command: None,
            context: Properties::default(),
            origin: Origin::default(),
        }
    }

    /// The words after the command's name, as they were typed.
    pub fn words(&self) -> &[String] {
        &self.words
    }

    /// Whether the option is on the command line; a default does not count.
    pub fn has(&self, name: &str) -> bool {
        let at = self.spec.position(name);
        at.is_some_and(|at| self.found.iter().any(|(found, _)| *found == at))
    }

    /// The option's only value, or its default.
    ///
    /// # Errors
    /// It was given several times.
    pub fn value(&self, name: &str) -> Result<Option<&str>, Stop> {
        let mut values = self.values(name).into_iter();
        let first = values.next();
        match (self.spec.style, values.last()) {
            (_, None) => Ok(first),
            (Style::Argparse4j, last) => Ok(last),
            (Style::Joptsimple, Some(_)) => {
                Err(self.usage(&format!("--{name} takes one value: give it once")))
            }
        }
    }

    /// Every value of the option, in order; its default if it was not given.
    pub fn values(&self, name: &str) -> Vec<&str> {
        let Some(at) = self.spec.position(name) else { return Vec::new() };
        let given: Vec<&str> =
            self.found.iter().filter(|(found, _)| *found == at).map(|(_, v)| v.as_str()).collect();
        if !given.is_empty() {
            return given;
        }
        self.spec.options.get(at).and_then(|option| option.default).into_iter().collect()
    }

    /// The option's only value as a number: `i32` for [`Kind::Integer`], `i64` for
    /// [`Kind::Long`], `f64` for [`Kind::Double`].
    ///
    /// # Errors
    /// It was given several times, or is no such number.
    pub fn number<T: std::str::FromStr>(&self, name: &str) -> Result<Option<T>, Stop> {
        let Some(text) = self.value(name)? else { return Ok(None) };
        text.parse().map(Some).map_err(|_| match self.spec.option(name) {
            Some(option) => self.wrong_value(option, text),
            None => self.unknown(name),
        })
    }

    /// The options in the order of the command line, each with its value (empty for a flag).
    pub fn in_order(&self) -> impl Iterator<Item = (&'static str, &str)> {
        let name = |at: usize| self.spec.options.get(at).map_or("", Opt::name);
        self.found.iter().map(move |(at, value)| (name(*at), value.as_str()))
    }

    /// The words that belong to no option.
    pub fn positional(&self) -> &[String] {
        &self.positional
    }

    /// The subcommand and what it was given.
    pub fn command(&self) -> Option<(&'static str, &Self)> {
        self.command.as_ref().map(|(name, given)| (*name, &**given))
    }

    /// A complaint about the command line: the message, and where the help is; exit code 1.
    pub fn usage(&self, message: &str) -> Stop {
        usage::complaint(&self.program, message)
    }

    /// Complains unless all of these options are there.
    pub fn require(&self, names: &[&str]) -> Result<(), Stop> {
        match names.iter().find(|name| !self.has(name)) {
            None => Ok(()),
            Some(name) => Err(self.usage(&format!("--{name} is missing"))),
        }
    }

    /// Complains unless exactly one of these options is there.
    pub fn require_one(&self, names: &[&str]) -> Result<(), Stop> {
        let given: Vec<&str> = names.iter().copied().filter(|name| self.has(name)).collect();
        match given[..] {
            [_] => Ok(()),
            [one, other, ..] => Err(self.not_together(one, other)),
            [] => Err(self.usage(&format!("one of these is missing: {}", dashed(names)))),
        }
    }

    /// Complains if `used` is there together with one of `others`.
    pub fn exclude(&self, used: &str, others: &[&str]) -> Result<(), Stop> {
        match others.iter().find(|other| self.has(used) && self.has(other)) {
            None => Ok(()),
            Some(other) => Err(self.not_together(used, other)),
        }
    }

    /// Refuses `--bootstrap-controller`: our controllers serve nobody but each other.
    pub fn refuse_controllers(&self) -> Result<(), Stop> {
        if !self.has("bootstrap-controller") {
            return Ok(());
        }
        Err(Stop::error(
            "Ottla's controllers are reached through its brokers: use --bootstrap-server",
        ))
    }

    /// Warns of options that have another name now, given as pairs of the old and the new one;
    /// refuses both of a pair.
    pub fn renamed(&self, pairs: &[(&str, &str)], out: &mut super::Out) -> Result<(), Stop> {
        for (old, new) in pairs {
            self.exclude(old, &[new])?;
        }
        for (old, new) in pairs.iter().filter(|(old, _)| self.has(old)) {
            out.line(format!("Warning: --{old} is the old name of --{new}"))?;
        }
        Ok(())
    }

    /// The complaint that two options exclude each other.
    pub(super) fn not_together(&self, one: &str, other: &str) -> Stop {
        self.usage(&format!("--{one} and --{other} do not go together"))
    }

    /// The complaint about a word that means nothing here.
    pub(super) fn unknown(&self, word: &str) -> Stop {
        match word.starts_with('-') {
            true => {
                let names = self.spec.options.iter().flat_map(|option| option.names.iter());
                let like = ottla_config::closest(word.trim_start_matches('-'), names.copied());
                let like = like.filter(|_| self.is_own());
                let like = like.map_or(String::new(), |name| format!("; did you mean --{name}?"));
                let like = match self.spec.instead.filter(|_| self.is_own() && like.is_empty()) {
                    Some(other) => format!("; did you mean `ottla {other}`?"),
                    None => like,
                };
                self.usage(&format!("there is no option {word}{like}"))
            }
            false => self.usage(&format!("'{word}' belongs to no option")),
        }
    }

    /// The complaint about an option that is the last word.
    pub(super) fn without_value(&self, option: &Opt) -> Stop {
        self.usage(&format!("--{} lacks its value", option.name()))
    }

    /// The complaint about a value that is not of the option's kind.
    pub(super) fn wrong_value(&self, option: &Opt, value: &str) -> Stop {
        let (name, wanted) = (option.name(), option.kind.wanted());
        self.usage(&format!("--{name} takes {wanted}, not '{value}'"))
    }

    /// Adds an option that the command line leaves out.
    pub(super) fn add(&mut self, name: &str, value: &str) {
        if let Some(at) = self.spec.position(name) {
            self.push(at, value);
        }
    }

    pub(super) fn push(&mut self, at: usize, value: &str) {
        let separator = self.spec.options.get(at).and_then(|option| option.separator);
        let flag = self.spec.options.get(at).is_some_and(|option| option.kind == Kind::Flag);
        let pieces = separator.map(|separator| value.split(separator));
        let mut pieces = pieces.into_iter().flatten().filter(|piece| !piece.is_empty()).peekable();
        if flag || pieces.peek().is_none() {
            self.found.push((at, value.to_owned()));
            return;
        }
        self.found.extend(pieces.map(|piece| (at, piece.to_owned())));
    }
}

/// Names of options as one types them.
pub fn dashed(names: &[&str]) -> String {
    names.iter().map(|name| format!("--{name}")).collect::<Vec<_>>().join(", ")
}
