//! A command's parsed arguments: the options in command-line order, their accessors, and the usage
//! errors that all commands share.

use std::cell::OnceCell;

use super::Properties;
use super::native::Origin;
use super::spec::{Kind, Opt, Spec, Style};
use super::{Stop, usage};

/// A command line, parsed according to a [`Spec`].
#[derive(Debug)]
pub struct ParsedArgs {
    /// The name the command was invoked by: `ottla topics` or `kafka-topics.sh`.
    pub(super) program: String,
    pub(super) args: Vec<String>,
    pub(super) spec: Spec,
    /// Each option found: its index in the spec, and its value if it takes one.
    pub(super) found: Vec<(usize, String)>,
    pub(super) positional: Vec<String>,
    pub(super) command: Option<(&'static str, Box<Self>)>,
    /// The client settings of the current context, which the command line overrides.
    pub(super) context: Properties,
    /// The client settings of the files on the command line, once they have been read.
    pub(super) files: OnceCell<Properties>,
    /// Where the cluster address came from.
    pub(super) origin: Origin,
    /// The label of the cluster, if the guard has left a question to the command.
    pub(super) unconfirmed: Option<String>,
}

impl ParsedArgs {
    pub(super) fn new(program: &str, words: &[String], spec: Spec) -> Self {
        Self {
            program: program.to_owned(),
            args: words.to_vec(),
            spec,
            found: Vec::new(),
            positional: Vec::new(),
            command: None,
            context: Properties::default(),
            files: OnceCell::new(),
            origin: Origin::default(),
            unconfirmed: None,
        }
    }

    /// Returns the arguments after the command name, as they were typed.
    pub(crate) fn args(&self) -> &[String] {
        &self.args
    }

    /// Whether the option is on the command line. A default does not count.
    pub fn has(&self, name: &str) -> bool {
        let at = self.spec.position(name);
        at.is_some_and(|at| self.found.iter().any(|(found, _)| *found == at))
    }

    /// Returns the option's single value, or its default.
    ///
    /// # Errors
    /// Fails if a joptsimple option was given more than once. With argparse4j, the last value wins.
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

    /// Returns all values of the option in order, or its default if it was not given.
    pub fn values(&self, name: &str) -> Vec<&str> {
        let Some(at) = self.spec.position(name) else { return Vec::new() };
        let given: Vec<&str> =
            self.found.iter().filter(|(found, _)| *found == at).map(|(_, v)| v.as_str()).collect();
        if !given.is_empty() {
            return given;
        }
        self.spec.options.get(at).and_then(|option| option.default).into_iter().collect()
    }

    /// Returns the option's single value as a number: `i32` for [`Kind::Integer`], `i64` for
    /// [`Kind::Long`], `f64` for [`Kind::Double`].
    ///
    /// # Errors
    /// Fails if the option was given more than once or is not such a number.
    pub(crate) fn number<T: std::str::FromStr>(&self, name: &str) -> Result<Option<T>, Stop> {
        let Some(text) = self.value(name)? else { return Ok(None) };
        text.parse().map(Some).map_err(|_| match self.spec.option(name) {
            Some(option) => self.wrong_value(option, text),
            None => self.unknown(name),
        })
    }

    /// Returns the options in command-line order, each with its value (empty for a flag).
    pub(crate) fn in_order(&self) -> impl Iterator<Item = (&'static str, &str)> {
        let name = |at: usize| self.spec.options.get(at).map_or("", Opt::name);
        self.found.iter().map(move |(at, value)| (name(*at), value.as_str()))
    }

    /// Returns the positional arguments.
    pub fn positional(&self) -> &[String] {
        &self.positional
    }

    /// Returns the subcommand and its arguments.
    pub(crate) fn command(&self) -> Option<(&'static str, &Self)> {
        self.command.as_ref().map(|(name, given)| (*name, &**given))
    }

    /// Builds a usage error: the message, a pointer to the help, and exit code 1.
    pub fn usage(&self, message: &str) -> Stop {
        usage::error(&self.program, message)
    }

    /// Fails unless all of these options are given.
    pub(crate) fn require(&self, names: &[&str]) -> Result<(), Stop> {
        match names.iter().find(|name| !self.has(name)) {
            None => Ok(()),
            Some(name) => Err(self.usage(&format!("--{name} is missing"))),
        }
    }

    /// Fails unless exactly one of these options is given.
    pub(crate) fn require_one(&self, names: &[&str]) -> Result<(), Stop> {
        let given: Vec<&str> = names.iter().copied().filter(|name| self.has(name)).collect();
        match given[..] {
            [_] => Ok(()),
            [one, other, ..] => Err(self.conflict(one, other)),
            [] if self.is_native() && names == self.spec.verbs => {
                Err(self.usage(&format!("specify a command: {}", names.join(", "))))
            }
            [] => Err(self.usage(&format!("one of these options is required: {}", dashed(names)))),
        }
    }

    /// Fails if `used` is given together with any of `others`.
    pub(crate) fn exclude(&self, used: &str, others: &[&str]) -> Result<(), Stop> {
        match others.iter().find(|other| self.has(used) && self.has(other)) {
            None => Ok(()),
            Some(other) => Err(self.conflict(used, other)),
        }
    }

    /// Whether the command connects to the controllers instead of the brokers.
    pub(crate) fn uses_controllers(&self) -> bool {
        self.has("bootstrap-controller")
    }

    /// The option that holds the address of the cluster.
    pub(super) fn address_option(&self) -> &'static str {
        if self.uses_controllers() { "bootstrap-controller" } else { "bootstrap-server" }
    }

    /// Warns about deprecated option names, given as (old, new) pairs. Rejects the use of both
    /// names of a pair.
    pub(crate) fn renamed(&self, pairs: &[(&str, &str)], out: &mut super::Out) -> Result<(), Stop> {
        for (old, new) in pairs {
            self.exclude(old, &[new])?;
        }
        for (old, new) in pairs.iter().filter(|(old, _)| self.has(old)) {
            out.line(format!("Warning: --{old} is the old name of --{new}"))?;
        }
        Ok(())
    }

    /// Builds the error for two mutually exclusive options.
    pub(super) fn conflict(&self, one: &str, other: &str) -> Stop {
        self.usage(&format!("--{one} and --{other} cannot be used together"))
    }

    /// Builds the error for an unknown option or unexpected argument.
    pub(super) fn unknown(&self, word: &str) -> Stop {
        match word.starts_with('-') {
            true => {
                let names = self.spec.options.iter().flat_map(|option| option.names.iter());
                let like = ottla_config::closest(word.trim_start_matches('-'), names.copied());
                let like = like.filter(|_| self.is_native());
                let like = like.map_or(String::new(), |name| format!("; did you mean --{name}?"));
                let like = match self
                    .spec
                    .suggested_command
                    .filter(|_| self.is_native() && like.is_empty())
                {
                    Some(other) => format!("; did you mean `ottla {other}`?"),
                    None => like,
                };
                self.usage(&format!("unknown option {word}{like}"))
            }
            false => self.usage(&format!("unexpected argument '{word}'")),
        }
    }

    /// Builds the error for an option whose value is missing.
    pub(super) fn without_value(&self, option: &Opt) -> Stop {
        self.usage(&format!("--{} needs a value", option.name()))
    }

    /// Builds the error for a value of the wrong type.
    pub(super) fn wrong_value(&self, option: &Opt, value: &str) -> Stop {
        self.usage(&format!("--{} takes {}, not '{value}'", option.name(), self.wanted(option)))
    }

    /// Adds an option that was not on the command line.
    pub(super) fn add(&mut self, name: &str, value: &str) {
        if let Some(at) = self.spec.position(name) {
            self.push(at, value);
        }
    }

    pub(super) fn push(&mut self, at: usize, value: &str) {
        let Some(option) = self.spec.options.get(at) else { return };
        let flag = option.kind == Kind::Flag;
        let pieces = option.separator.map(|separator| value.split(separator));
        let mut pieces = pieces.into_iter().flatten().filter(|piece| !piece.is_empty()).peekable();
        if flag || pieces.peek().is_none() {
            self.found.push((at, self.option_value(option, value)));
            return;
        }
        self.found.extend(pieces.map(|piece| (at, piece.to_owned())));
    }
}

/// Formats option names with their dashes.
pub(crate) fn dashed(names: &[&str]) -> String {
    names.iter().map(|name| format!("--{name}")).collect::<Vec<_>>().join(", ")
}
