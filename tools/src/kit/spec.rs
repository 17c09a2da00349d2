//! A command's option declarations, matching those of Kafka's tool and in the same order.

use std::borrow::Cow;

use super::native::ImplicitOptions;

/// The option parser that Kafka's tool uses. The two differ in what they accept and how they report
/// errors.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Style {
    /// joptsimple: `--name value`, `--name=value`, `-name value`. As in Kafka's tools,
    /// abbreviations are off. Positional arguments are left to the tool.
    Joptsimple,
    /// argparse4j: short names, unique prefixes of long names, and subcommands. Unknown arguments
    /// are errors.
    Argparse4j,
}

/// The type of an option's value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// The option takes no value.
    Flag,
    /// Any text.
    Text,
    /// A 32-bit integer.
    Integer,
    /// A 64-bit integer.
    Long,
    /// A floating-point number.
    Double,
    /// A path, which shell completion treats as a file name.
    File,
}

impl Kind {
    /// Describes the expected value, for error messages.
    pub(super) fn wanted(self) -> &'static str {
        match self {
            Self::Flag => "nothing",
            Self::Text => "a string",
            Self::File => "a file",
            Self::Integer | Self::Long => "a whole number",
            Self::Double => "a number",
        }
    }

    /// Whether `text` is a value of this kind.
    pub(super) fn accepts(self, text: &str) -> bool {
        match self {
            Self::Flag | Self::Text | Self::File => true,
            Self::Integer => text.parse::<i32>().is_ok(),
            Self::Long => text.parse::<i64>().is_ok(),
            Self::Double => text.parse::<f64>().is_ok(),
        }
    }
}

/// The form in which an option carries client settings.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ClientSettings {
    /// The path of a properties file.
    File,
    /// `key=value` arguments.
    Inline,
}

/// The declaration of one option.
#[derive(Clone, Debug)]
pub struct Opt {
    /// The names without dashes, starting with the canonical one.
    pub names: Vec<&'static str>,
    /// Aliases that are accepted but not shown in the help.
    pub hidden: Vec<&'static str>,
    /// The type of the value.
    pub kind: Kind,
    /// The value's placeholder in the help. If empty, the type is shown.
    pub value_name: &'static str,
    /// The help text.
    pub about: Cow<'static, str>,
    /// Additional text, shown only in the full help.
    pub more: Cow<'static, str>,
    /// Whether the option is required. The argparse4j parser enforces this; joptsimple tools call
    /// `require` themselves.
    pub required: bool,
    /// The default value.
    pub default: Option<&'static str>,
    /// The character that splits a value into several.
    pub separator: Option<char>,
    /// The only values allowed (argparse4j).
    pub choices: Vec<&'static str>,
    /// The mutually exclusive group, of which exactly one option is required (argparse4j).
    pub group: Option<u8>,
    /// Whether the option is an Ottla extension that Kafka's tool lacks.
    pub ottla_only: bool,
    /// Whether the value may be omitted (joptsimple).
    pub optional: bool,
    /// Whether the option takes every argument up to the next option (argparse4j).
    pub many: bool,
    /// Set if the option carries client settings, which may include the address.
    pub(super) client_settings: Option<ClientSettings>,
}

impl Opt {
    /// Whether the option has this name or alias.
    fn is(&self, name: &str) -> bool {
        self.names.iter().chain(&self.hidden).any(|known| *known == name)
    }

    /// Returns the canonical name.
    pub(crate) fn name(&self) -> &'static str {
        self.names.first().copied().unwrap_or_default()
    }

    /// Returns the names with their dashes: one dash for a single letter, otherwise two.
    pub(crate) fn dashed(&self) -> Vec<String> {
        let dashes = |name: &&str| if name.len() == 1 { "-" } else { "--" };
        self.names.iter().map(|name| format!("{}{name}", dashes(name))).collect()
    }
}

/// The declaration of all options, positional arguments and subcommands that a command accepts. A
/// builder method that modifies "the last option", such as `required`, applies to the option added
/// just before it.
#[derive(Clone, Debug)]
pub struct Spec {
    /// The parser to imitate.
    pub style: Style,
    /// The command's description, taken from its `Tool`. It is the first line of the help.
    pub about: &'static str,
    /// The arguments of a typical invocation.
    pub example: &'static str,
    /// Further examples, shown for `ottla NAME`.
    pub examples: &'static [&'static str],
    /// The options that `ottla NAME --help` shows, most used first. If empty, all are shown.
    pub short_help: &'static [&'static str],
    /// For `ottla NAME` only: the option whose value may be given as a positional argument instead,
    /// and its placeholder in the help.
    pub positional: Option<(&'static str, &'static str)>,
    /// For `ottla NAME` only: the actions that may be written as a first word, without dashes.
    pub verbs: &'static [&'static str],
    /// The option that takes the word after such an action, as in `ottla topics create orders`.
    pub verb_object: &'static str,
    /// For `ottla NAME` only: supplies defaults for options that Kafka's tool requires.
    pub implicit: Option<ImplicitOptions>,
    /// For `ottla NAME` only: another command to suggest when an option is unknown.
    pub suggested_command: Option<&'static str>,
    /// The options in Kafka's order.
    pub options: Vec<Opt>,
    /// Whether an invocation without arguments runs the command instead of printing help
    /// (joptsimple).
    pub allows_no_args: bool,
    /// The maximum number of positional arguments.
    pub max_positionals: usize,
    /// The placeholder in the help for a positional argument that belongs to no option.
    pub argument: Option<&'static str>,
    /// Whether all words after the first positional argument are positional too, even with dashes.
    pub is_verbatim_after_positional: bool,
    /// Whether `--bootstrap-server` is the only required option, so that the command can run
    /// without arguments when the current context (a saved connection) supplies the address.
    pub address_is_enough: bool,
    /// Whether the first positional argument, if there is one, is the bootstrap server address.
    pub positional_address: bool,
    /// Whether `--bootstrap-server` may accompany `--zookeeper`, which it then overrides.
    pub allows_both_addresses: bool,
    /// The subcommands (argparse4j): name, description and spec.
    pub commands: Vec<(&'static str, &'static str, Spec)>,
    /// For `ottla NAME` only: the subcommand that runs if none is named.
    pub default_command: Option<&'static str>,
}

impl Spec {
    fn empty(style: Style) -> Self {
        Self {
            style,
            about: "",
            example: "",
            examples: &[],
            short_help: &[],
            positional: None,
            verbs: &[],
            verb_object: "",
            implicit: None,
            suggested_command: None,
            options: Vec::new(),
            allows_no_args: false,
            max_positionals: 0,
            argument: None,
            is_verbatim_after_positional: false,
            address_is_enough: false,
            positional_address: false,
            allows_both_addresses: false,
            commands: Vec::new(),
            default_command: None,
        }
    }

    /// Creates a joptsimple spec with `--help` and `--version`.
    pub fn joptsimple() -> Self {
        Self::empty(Style::Joptsimple)
            .flag("help", "Print this help.")
            .flag("version", "Print the Kafka release that this command is compatible with.")
    }

    /// Creates an argparse4j spec with `--help` and `-h`.
    pub(crate) fn argparse4j() -> Self {
        Self::empty(Style::Argparse4j).flag("help", "Print this help.").short("h")
    }

    /// Sets the arguments of a typical invocation, for the help.
    pub fn example(mut self, words: &'static str) -> Self {
        self.example = words;
        self
    }

    /// Sets further examples, without an address.
    pub(crate) fn examples(mut self, calls: &'static [&'static str]) -> Self {
        self.examples = calls;
        self
    }

    /// Sets the options shown in the short help, most used first.
    pub(crate) fn short_help(mut self, names: &'static [&'static str]) -> Self {
        self.short_help = names;
        self
    }

    /// Makes the first positional argument the value of `option`.
    pub(crate) fn positional(mut self, option: &'static str, value_name: &'static str) -> Self {
        self.positional = Some((option, value_name));
        self
    }

    /// Accepts `VERB [NAME]` for `--VERB [--object NAME]`. With an empty `object`, the words
    /// after the verb are left to the command.
    pub(crate) fn verbs(mut self, verbs: &'static [&'static str], object: &'static str) -> Self {
        (self.verbs, self.verb_object) = (verbs, object);
        self
    }

    /// Sets the function that supplies default options.
    pub(crate) fn implicit(mut self, usual: ImplicitOptions) -> Self {
        self.implicit = Some(usual);
        self
    }

    /// Makes an invocation without arguments run the command instead of printing help.
    pub fn allow_no_args(mut self) -> Self {
        self.allows_no_args = true;
        self
    }

    /// Accepts one positional argument, which the help shows as `placeholder`.
    pub(crate) fn argument(mut self, placeholder: &'static str) -> Self {
        self.argument = Some(placeholder);
        self.max_positionals(1)
    }

    /// Sets the maximum number of positional arguments.
    pub fn max_positionals(mut self, max: usize) -> Self {
        self.max_positionals = max;
        self
    }

    /// Declares that the first positional argument ends the options, for a command that has a
    /// syntax of its own after it.
    pub(crate) fn verbatim_after_positional(mut self) -> Self {
        self.is_verbatim_after_positional = true;
        self.max_positionals(usize::MAX)
    }

    /// Declares that `--bootstrap-server` is the only required option, so that the command runs
    /// without arguments if the current context (a saved connection) supplies the address.
    pub(crate) fn address_is_enough(mut self) -> Self {
        self.address_is_enough = true;
        self
    }

    /// Declares that the first positional argument is the bootstrap server address.
    pub(crate) fn positional_address(mut self) -> Self {
        self.positional_address = true;
        self
    }

    /// Adds an option without a value.
    pub fn flag(self, name: &'static str, about: impl Into<Cow<'static, str>>) -> Self {
        self.value(name, Kind::Flag, "", about)
    }

    /// Adds an option with a value, shown as `value_name` in the help.
    pub fn value(
        mut self,
        name: &'static str,
        kind: Kind,
        value_name: &'static str,
        about: impl Into<Cow<'static, str>>,
    ) -> Self {
        self.options.push(Opt {
            names: vec![name],
            hidden: Vec::new(),
            kind,
            value_name,
            about: about.into(),
            more: Cow::Borrowed(""),
            required: false,
            default: None,
            separator: None,
            choices: Vec::new(),
            group: None,
            ottla_only: false,
            optional: false,
            many: false,
            client_settings: None,
        });
        self
    }

    /// Adds `--bootstrap-server`. Calls such as `required` may follow to modify it.
    pub(crate) fn bootstrap(self) -> Self {
        let about = "Bootstrap servers, such as localhost:9092; one reachable broker is enough.";
        self.value("bootstrap-server", Kind::Text, "host:port,...", about)
    }

    /// Adds `--zookeeper`, for the tools that had it before Kafka 3.0.
    pub(crate) fn zookeeper(self) -> Self {
        let about = "Find the brokers in this ZooKeeper, instead of --bootstrap-server.";
        self.value("zookeeper", Kind::Text, "host:port/chroot", about).ottla_only()
    }

    /// Like [`Self::zookeeper`], for a tool whose old releases took both addresses together.
    pub(crate) fn zookeeper_beside_bootstrap(mut self) -> Self {
        self.allows_both_addresses = true;
        self.zookeeper()
    }

    /// Adds an option that Kafka has removed and that old command lines still pass.
    pub(crate) fn obsolete(self, name: &'static str, kind: Kind) -> Self {
        self.value(name, kind, "", "No effect; accepted for old scripts.").ottla_only()
    }

    /// Adds `--bootstrap-controller`. The command must get its client from
    /// [`start_admin`](super::ParsedArgs::start_admin).
    pub(crate) fn bootstrap_controller(self) -> Self {
        let about = "Controller listeners, such as localhost:9093, instead of --bootstrap-server.";
        self.value("bootstrap-controller", Kind::Text, "host:port,...", about)
    }

    /// Adds `--command-config`.
    pub(crate) fn command_config(self) -> Self {
        let about = "A properties file with client settings, such as request.timeout.ms=5000.";
        self.value("command-config", Kind::File, "file", about)
            .last(|option| option.client_settings = Some(ClientSettings::File))
    }

    /// Adds `--command-property`.
    pub(crate) fn command_property(self, about: &'static str) -> Self {
        self.value("command-property", Kind::Text, "key=value", about)
            .last(|option| option.client_settings = Some(ClientSettings::Inline))
    }

    /// Adds the deprecated name of the option `new`.
    pub(crate) fn old_name(self, old: &'static str, kind: Kind, new: &'static str) -> Self {
        let value_name = self.option(new).map_or("", |option| option.value_name);
        let client_settings = self.option(new).and_then(|option| option.client_settings);
        self.value(old, kind, value_name, format!("Deprecated name of --{new}."))
            .last(|option| option.client_settings = client_settings)
    }

    fn last(mut self, change: impl FnOnce(&mut Opt)) -> Self {
        if let Some(option) = self.options.last_mut() {
            change(option);
        }
        self
    }

    /// Adds an alias to the last option. A single letter is a short name.
    pub(crate) fn short(self, name: &'static str) -> Self {
        self.last(|option| option.names.push(name))
    }

    /// Adds text about the last option to the full help.
    pub(crate) fn more(self, text: impl Into<Cow<'static, str>>) -> Self {
        self.last(|option| option.more = text.into())
    }

    /// Adds a hidden alias from older releases to the last option.
    pub(crate) fn hidden_alias(self, name: &'static str) -> Self {
        self.last(|option| option.hidden.push(name))
    }

    /// Makes the last option required.
    pub(crate) fn required(self) -> Self {
        self.last(|option| option.required = true)
    }

    /// Sets the default of the last option.
    pub(crate) fn default(self, value: &'static str) -> Self {
        self.last(|option| option.default = Some(value))
    }

    /// Sets the default of an option that was inherited from another command.
    pub(crate) fn default_of(mut self, name: &str, value: &'static str) -> Self {
        if let Some(option) = self.options.iter_mut().find(|option| option.is(name)) {
            option.default = Some(value);
        }
        self
    }

    /// Replaces the help of an option that another command has declared.
    pub(crate) fn help_of(
        mut self,
        name: &str,
        value_name: &'static str,
        about: &'static str,
    ) -> Self {
        if let Some(option) = self.options.iter_mut().find(|option| option.is(name)) {
            (option.value_name, option.about) = (value_name, about.into());
        }
        self
    }

    /// Makes the last option's value optional (joptsimple).
    pub(crate) fn optional(self) -> Self {
        self.last(|option| option.optional = true)
    }

    /// Makes the last option take every argument up to the next option (argparse4j).
    pub(crate) fn many(self) -> Self {
        self.last(|option| option.many = true)
    }

    /// Splits the last option's values at this character.
    pub(crate) fn separated_by(self, separator: char) -> Self {
        self.last(|option| option.separator = Some(separator))
    }

    /// Restricts the last option to these values (argparse4j).
    pub(crate) fn choices(self, choices: &[&'static str]) -> Self {
        self.last(|option| option.choices = choices.to_vec())
    }

    /// Puts the last option in a group of which exactly one must be given (argparse4j).
    pub(crate) fn group(self, group: u8) -> Self {
        self.last(|option| option.group = Some(group))
    }

    /// Marks the last option as an Ottla extension.
    pub fn ottla_only(self) -> Self {
        self.last(|option| option.ottla_only = true)
    }

    /// Adds `--ignore`, which overrides the obstacles with these names.
    pub(crate) fn ignore(self, names: &[&str]) -> Self {
        let about = format!("Go on despite this obstacle: {}.", names.join(", "));
        self.value("ignore", Kind::Text, "obstacle", about).ottla_only()
    }

    /// Adds Ottla's `--output table|json|yaml`.
    pub(crate) fn output(self) -> Self {
        let about = "Print the result as a table (the default), as JSON or as YAML.";
        self.value("output", Kind::Text, "table|json|yaml", about).ottla_only()
    }

    /// Adds a subcommand (argparse4j).
    pub(crate) fn command(mut self, name: &'static str, about: &'static str, spec: Self) -> Self {
        self.commands.push((name, about, Self { about, ..spec }));
        self
    }

    /// Makes the last subcommand the one that `ottla NAME` runs if none is named.
    pub(crate) fn by_default(mut self) -> Self {
        self.default_command = self.commands.last().map(|(name, ..)| *name);
        self
    }

    /// Returns the index of the option with this name.
    pub(super) fn position(&self, name: &str) -> Option<usize> {
        self.options.iter().position(|option| option.is(name))
    }

    /// Returns the option with this name.
    pub fn option(&self, name: &str) -> Option<&Opt> {
        self.options.iter().find(|option| option.is(name))
    }
}
