//! Parses the arguments of a Kafka-compatible command and runs it.

use std::io::{self, IsTerminal, Write};
use std::process::ExitCode;

use super::action::Action;
use super::guard::with_yes;
use super::native::is_native;
use super::parsed_args::ParsedArgs;
use super::spec::{Kind, Spec, Style};
use super::{
    Out, Output, Stop, address, argparse, exception, joptsimple, usage, verbs, zookeeper_option,
};

/// The Kafka release whose tools these commands imitate, printed by `--version`.
pub(super) const KAFKA: &str = "4.4.0";

/// A Kafka-compatible command.
pub struct Tool {
    /// The name after `ottla`, or after `kafka-` in a link.
    pub name: &'static str,
    /// The one-line description for `ottla --help`.
    pub about: &'static str,
    /// What each of the command's actions changes.
    pub actions: &'static [Action],
    /// Builds the option declarations.
    pub spec: fn() -> Spec,
    /// Runs the command with its parsed arguments.
    pub run: fn(&ParsedArgs, &mut Out) -> Result<(), Stop>,
}

impl Tool {
    /// Parses `words`, runs the command and reports any error.
    pub fn main(&self, program: &str, words: &[String]) -> ExitCode {
        let mut out = Out::new();
        // Scripts may match on Java class names; a user at a terminal does not need them.
        if is_native(program) && is_interactive() {
            exception::hide_class_names();
        }
        if !is_native(program) && !std::io::IsTerminal::is_terminal(&std::io::stdout()) {
            out.keep_verbatim();
        }
        let done = self.parse(program, words).and_then(|mut given| {
            // Check `--output` before running the command, so that an unknown format fails before
            // anything is changed. JSON and YAML get stdout to themselves.
            if given.output()? != Output::Table {
                out.reserve();
            }
            zookeeper_option::resolve(&mut given)?;
            given.guard(self.actions)?;
            (self.run)(&given, &mut out)
        });
        // Flush first, so that earlier output precedes the error.
        let flushed = out.flush().map_err(Stop::from);
        match done.and(flushed) {
            Ok(()) if out.has_failed() && is_native(program) => ExitCode::FAILURE,
            Ok(()) => ExitCode::SUCCESS,
            Err(stop) => stop.end(),
        }
    }

    /// Parses the command line, up to where the tool's own validation starts. Handles help and
    /// version, and fills in missing options from a context.
    pub fn parse(&self, program: &str, words: &[String]) -> Result<ParsedArgs, Stop> {
        let mut spec = self.full_spec();
        if is_native(program) {
            spec = native_spec(spec);
            verbs::release_version(&mut spec, words);
        }
        if spec.position("zookeeper").is_none()
            && let Some(answer) = zookeeper_option::reject(program, words)
        {
            return Err(answer);
        }
        if spec.style == Style::Argparse4j {
            return argparse::parse(program, words, spec);
        }
        let mut given = joptsimple::parse(program, words, spec)?;
        if words.is_empty() && given.spec.address_is_enough {
            address::fill(&mut given)?;
        }
        let nothing = words.is_empty() && !given.spec.allows_no_args && given.found.is_empty();
        if nothing && !given.is_native() || given.has("help") || given.has("help-all") {
            return Err(usage::help(&given.spec, program, given.has("help-all")));
        }
        if given.in_order().any(|(name, _)| name == "version") {
            return Err(Stop::printed(&format!("{KAFKA}\n"), 0));
        }
        if given.is_native() {
            complete(&mut given)?;
        }
        address::fill(&mut given)?;
        Ok(given)
    }

    /// Returns the command's spec, including the options common to all commands.
    pub fn full_spec(&self) -> Spec {
        with_common_options(with_yes(Spec { about: self.about, ..(self.spec)() }, self.actions))
    }
}

/// Whether both stdout and stderr are terminals.
pub(super) fn is_interactive() -> bool {
    io::stdout().is_terminal() && io::stderr().is_terminal()
}

/// Binds the positional argument to its option, and adds the command's default options.
fn complete(given: &mut ParsedArgs) -> Result<(), Stop> {
    let object = given.spec.positional.map(|(option, _)| option);
    if let Some(option) = verbs::take(given).or(object) {
        let mut words = std::mem::take(&mut given.positional).into_iter();
        if !given.has(option)
            && let Some(word) = words.next()
        {
            given.add(option, &word);
        }
        if let Some(word) = words.next() {
            return Err(given.unknown(&word));
        }
    }
    // Kafka's tools ignore unexpected positional arguments, so scripts may pass them: see
    // `check_stray_words`. At a terminal they are treated as a mistake.
    if let Some(word) = given.positional.first().filter(|_| given.spec.max_positionals == 0)
        && is_interactive()
    {
        return Err(given.unknown(word));
    }
    // After a stray argument, do not fall back to a default action that the user may not have
    // meant.
    if let Some(usual) = given.spec.implicit.filter(|_| given.positional.is_empty()) {
        usual(given).into_iter().for_each(|(name, value)| given.add(name, &value));
    }
    Ok(())
}

/// Adapts a spec for invocation as `ottla NAME`.
pub(super) fn native_spec(mut spec: Spec) -> Spec {
    let is_b_free = spec.position("b").is_none();
    if let Some(at) = spec.position("bootstrap-server")
        && let Some(option) = spec.options.get_mut(at)
    {
        option.required = false;
        option.default = None;
        option.names.extend(is_b_free.then_some("b"));
        option.about =
            "Bootstrap servers. Default: those of the current context, else localhost:9092.".into();
    }
    if let Some(help) = spec.options.iter_mut().find(|option| option.names == ["help"]) {
        help.names.push("h");
    }
    if !spec.short_help.is_empty() || !spec.verbs.is_empty() {
        spec = spec.flag("help-all", "Print all options.");
    }
    let commands = spec.commands.into_iter();
    spec.commands = commands.map(|(name, about, spec)| (name, about, native_spec(spec))).collect();
    spec
}

/// Adds `--context`, and `--broker-list` as the old name of `--bootstrap-server` unless the tool
/// uses that name itself.
fn with_common_options(mut spec: Spec) -> Spec {
    if spec.position("broker-list").is_none()
        && let Some(at) = spec.position("bootstrap-server")
        && let Some(option) = spec.options.get_mut(at)
    {
        option.hidden.push("broker-list");
    }
    if spec.position("bootstrap-server").is_some() && spec.position("context").is_none() {
        let about = "The cluster to connect to, as named in `ottla context list`.";
        spec = spec.value("context", Kind::Text, "name", about).ottla_only();
    }
    spec.commands = spec
        .commands
        .into_iter()
        .map(|(name, about, spec)| (name, about, with_common_options(spec)))
        .collect();
    spec
}
