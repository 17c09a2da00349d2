//! A command of Kafka's name: how it is found, read and run.

use std::io::{self, IsTerminal, Write};
use std::process::ExitCode;

use ottla_client::{Admin, ClientConfig};

use super::given::Given;
use super::own::is_own;
use super::properties::Properties;
use super::spec::{Kind, Spec, Style};
use super::{
    Out, Output, Stop, argparse, contexts, exception, joptsimple, reach, usage, zookeeper,
};

/// What `--version` of Kafka's tools prints: the release whose tools these commands are.
const KAFKA: &str = "4.3.0";

/// One command of Kafka's name.
pub struct Tool {
    /// Its name behind `ottla`, and behind `kafka-` where it is called by a link.
    pub name: &'static str,
    /// One line for `ottla --help`.
    pub about: &'static str,
    /// What it accepts.
    pub spec: fn() -> Spec,
    /// What it does with it.
    pub run: fn(&Given, &mut Out) -> Result<(), Stop>,
}

impl Tool {
    /// Runs the command: reads `words`, does what they ask for, and says what went wrong.
    pub fn main(&self, program: &str, words: &[String]) -> ExitCode {
        let mut out = Out::new();
        // Scripts may look for the names of Java's classes; a person at a terminal does not.
        if is_own(program) && is_watched() {
            exception::leave_names_out();
        }
        let done = self.given(program, words).and_then(|given| {
            // An unknown format is refused before anything is changed.
            if given.output()? != Output::Table {
                out.reserve();
            }
            (self.run)(&given, &mut out)
        });
        // what was printed before an error stands before it
        let flushed = out.flush().map_err(Stop::from);
        match done.and(flushed) {
            Ok(()) if out.has_failed() && is_own(program) => ExitCode::FAILURE,
            Ok(()) => ExitCode::SUCCESS,
            Err(stop) => stop.end(),
        }
    }

    /// Reads the command line, up to the point where Kafka's tool begins to think about it: help
    /// and version are answered, a context fills in what is not given.
    pub fn given(&self, program: &str, words: &[String]) -> Result<Given, Stop> {
        let mut spec = self.whole_spec();
        if is_own(program) {
            spec = for_people(spec);
        }
        if spec.position("zookeeper").is_none()
            && let Some(answer) = zookeeper::answer(program, words)
        {
            return Err(answer);
        }
        if spec.style == Style::Argparse4j {
            return argparse::parse(program, words, spec);
        }
        let mut given = joptsimple::parse(program, words, spec)?;
        if words.is_empty() && given.spec.address_is_enough {
            contexts::fill(&mut given)?;
        }
        let nothing = words.is_empty() && !given.spec.wordless && given.found.is_empty();
        if nothing && !given.is_own() || given.has("help") || given.has("help-all") {
            return Err(usage::help(&given.spec, program, given.has("help-all")));
        }
        if given.has("version") {
            return Err(Stop::printed(&format!("{KAFKA}\n"), 0));
        }
        if given.is_own() {
            complete(&mut given)?;
        }
        contexts::fill(&mut given)?;
        Ok(given)
    }

    /// What it accepts, with what all have in common.
    pub fn whole_spec(&self) -> Spec {
        with_ours(Spec { about: self.about, ..(self.spec)() })
    }
}

/// Whether a person at a terminal reads all that is printed.
fn is_watched() -> bool {
    io::stdout().is_terminal() && io::stderr().is_terminal()
}

/// Gives a word without an option its meaning, and adds what a call of this kind usually means.
fn complete(given: &mut Given) -> Result<(), Stop> {
    if let Some((option, _)) = given.spec.word {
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
    // Kafka's tools skip such words, so scripts may have them; a person has made a slip.
    for word in given.positional.iter().filter(|_| given.spec.words == 0) {
        if is_watched() {
            return Err(given.unknown(word));
        }
        eprintln!("WARN '{word}' belongs to no option, and is ignored");
    }
    // a word that means nothing is no reason to do something else
    if let Some(usual) = given.spec.usual.filter(|_| given.positional.is_empty()) {
        usual(given).into_iter().for_each(|(name, value)| given.add(name, &value));
    }
    Ok(())
}

/// What is different for whoever calls it as `ottla NAME`.
fn for_people(mut spec: Spec) -> Spec {
    if let Some(at) = spec.position("bootstrap-server")
        && let Some(option) = spec.options.get_mut(at)
    {
        option.required = false;
        option.about = "Brokers to begin with. Default: those of the context in use, else \
                        localhost:9092."
            .into();
    }
    if let Some(help) = spec.options.iter_mut().find(|option| option.names == ["help"]) {
        help.names.push("h");
    }
    if !spec.shown.is_empty() {
        spec = spec.flag("help-all", "Print all options.");
    }
    let commands = spec.commands.into_iter();
    spec.commands = commands.map(|(name, about, spec)| (name, about, for_people(spec))).collect();
    spec
}

/// `--broker-list` is the old name of `--bootstrap-server`, and works wherever it is free;
/// `--context` names a cluster instead.
fn with_ours(mut spec: Spec) -> Spec {
    if spec.position("broker-list").is_none()
        && let Some(at) = spec.position("bootstrap-server")
        && let Some(option) = spec.options.get_mut(at)
    {
        option.hidden.push("broker-list");
    }
    if spec.position("bootstrap-server").is_some() && spec.position("context").is_none() {
        let about = "The cluster to talk to, as `ottla context list` names it.";
        spec = spec.value("context", Kind::Text, "name", about).ours();
    }
    spec.commands = spec
        .commands
        .into_iter()
        .map(|(name, about, spec)| (name, about, with_ours(spec)))
        .collect();
    spec
}

impl Given {
    /// The settings of `option` (`--command-config FILE`), over those of the context in use.
    ///
    /// # Errors
    /// The file cannot be read.
    pub fn properties(&self, option: &str) -> Result<Properties, Stop> {
        let mut properties = self.context.clone();
        if let Some(path) = self.value(option)? {
            properties.extend(Properties::file(path)?);
        }
        Ok(properties)
    }

    /// Begins at `--bootstrap-server`, with the settings of `option` (`command-config`); warns of
    /// those that nothing asked for.
    ///
    /// # Errors
    /// The file or a value in it cannot be used, or there is no address.
    pub fn client(&self, option: &str) -> Result<ClientConfig, Stop> {
        let properties = self.properties(option)?;
        let config = self.client_with(&properties)?;
        properties.warn_of_unused();
        Ok(config)
    }

    /// [`client`](Self::client) with settings that were read before, and no warning.
    ///
    /// # Errors
    /// As `client`.
    pub fn client_with(&self, properties: &Properties) -> Result<ClientConfig, Stop> {
        let from_file = properties.get("bootstrap.servers");
        let bootstrap = self.value("bootstrap-server")?.or(from_file).unwrap_or_default();
        let mut config = ClientConfig::new(bootstrap);
        properties.client(&mut config)?;
        reach::note(&config);
        for address in &config.bootstrap {
            reach::check_form(address)
                .map_err(|why| Stop::error(format!("bootstrap.servers: {why}")))?;
        }
        Ok(config)
    }

    /// An admin client that begins as [`client`](Self::client) says. Must be called inside
    /// [`block_on`](super::block_on).
    ///
    /// # Errors
    /// As `client`.
    pub fn admin(&self, option: &str) -> Result<Admin, Stop> {
        Ok(Admin::start(self.client(option)?)?)
    }
}
