//! What a command accepts: its options as Kafka's tool declares them, in its order.

use std::borrow::Cow;

use super::own::Usual;

/// Which of the two option parsers Kafka's tool uses: they differ in what they accept and in how
/// they complain.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Style {
    /// joptsimple: `--name value`, `--name=value`, `-name value`; no abbreviations, as Kafka's
    /// tools have it; words that belong to no option are left to the tool.
    Joptsimple,
    /// argparse4j: short names, unique beginnings of long names, subcommands; unknown words are
    /// errors.
    Argparse4j,
}

/// What the value of an option is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// The option takes no value.
    Flag,
    /// Any text.
    Text,
    /// A whole number of 32 bits.
    Integer,
    /// A whole number of 64 bits.
    Long,
    /// A number.
    Double,
    /// Text that is a path, which completions know.
    File,
}

impl Kind {
    /// What a value has to be, for complaints.
    pub(super) fn wanted(self) -> &'static str {
        match self {
            Self::Flag => "nothing",
            Self::Text => "a text",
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

/// One option.
#[derive(Clone, Debug)]
pub struct Opt {
    /// Its names without dashes, the one that code asks for first.
    pub names: Vec<&'static str>,
    /// Names that work but are not shown.
    pub hidden: Vec<&'static str>,
    /// What its value is.
    pub kind: Kind,
    /// What help calls the value; its kind if this is empty.
    pub described: &'static str,
    /// What it is for.
    pub about: Cow<'static, str>,
    /// What is too long for a first look.
    pub more: Cow<'static, str>,
    /// Whether the command cannot do without it. Argparse4j looks at this itself, tools of
    /// joptsimple ask for what they need with `require`.
    pub required: bool,
    /// The value when it is not given.
    pub default: Option<&'static str>,
    /// At what a value is cut into several.
    pub separator: Option<char>,
    /// The only values allowed (argparse4j).
    pub choices: Vec<&'static str>,
    /// Options of the same group exclude each other, and one of them is required (argparse4j).
    pub group: Option<u8>,
    /// Whether Ottla added it: Kafka's tool has no such option.
    pub ours: bool,
    /// Whether its value may be left out (joptsimple).
    pub optional: bool,
    /// Whether it takes every word up to the next option (argparse4j).
    pub many: bool,
}

impl Opt {
    /// Whether it is called so.
    fn is(&self, name: &str) -> bool {
        self.names.iter().chain(&self.hidden).any(|known| *known == name)
    }

    /// The name that code asks for.
    pub fn name(&self) -> &'static str {
        self.names.first().copied().unwrap_or_default()
    }

    /// The names with their dashes: one for a name of a single letter.
    pub fn dashed(&self) -> Vec<String> {
        let dashes = |name: &&str| if name.len() == 1 { "-" } else { "--" };
        self.names.iter().map(|name| format!("{}{name}", dashes(name))).collect()
    }
}

/// All that a command accepts. The methods that change "the last option" follow the one that adds
/// it.
#[derive(Clone, Debug)]
pub struct Spec {
    /// Which parser.
    pub style: Style,
    /// What the command is for, which its tool says: the first line of its help.
    pub about: &'static str,
    /// The words of a call that does something useful.
    pub example: &'static str,
    /// More of them, for whoever calls it as `ottla NAME`.
    pub examples: &'static [&'static str],
    /// The options that `ottla NAME --help` shows, those that people want most first; all of them
    /// if this is empty.
    pub shown: &'static [&'static str],
    /// The option whose value may stand alone, and what help calls it (`ottla NAME`).
    pub word: Option<(&'static str, &'static str)>,
    /// What a call leaves open that says less than Kafka's tool demands (`ottla NAME`).
    pub usual: Option<Usual>,
    /// The command that somebody may mean who gives an unknown option (`ottla NAME`).
    pub instead: Option<&'static str>,
    /// The options in Kafka's order.
    pub options: Vec<Opt>,
    /// Whether it is called without a word in earnest (joptsimple).
    pub wordless: bool,
    /// How many words it takes beside its options.
    pub words: usize,
    /// Whether an address is all that it has to be told, so that a context may tell it.
    pub address_is_enough: bool,
    /// The subcommands (argparse4j): name, what it is for, what it accepts.
    pub commands: Vec<(&'static str, &'static str, Spec)>,
}

impl Spec {
    fn empty(style: Style) -> Self {
        Self {
            style,
            about: "",
            example: "",
            examples: &[],
            shown: &[],
            word: None,
            usual: None,
            instead: None,
            options: Vec::new(),
            wordless: false,
            words: 0,
            address_is_enough: false,
            commands: Vec::new(),
        }
    }

    /// A tool that reads its options with joptsimple; `--help` and `--version` are there.
    pub fn joptsimple() -> Self {
        Self::empty(Style::Joptsimple)
            .flag("help", "Print this help.")
            .flag("version", "Print the release of Kafka whose tool this command stands for.")
    }

    /// A tool that reads its options with argparse4j; `--help` and `-h` are there.
    pub fn argparse4j() -> Self {
        Self::empty(Style::Argparse4j).flag("help", "Print this help.").short("h")
    }

    /// The words of a call that does something useful, for the help.
    pub fn example(mut self, words: &'static str) -> Self {
        self.example = words;
        self
    }

    /// Calls that show people what else it does, without an address.
    pub fn examples(mut self, calls: &'static [&'static str]) -> Self {
        self.examples = calls;
        self
    }

    /// The options that are enough for most, in the order in which people want them.
    pub fn shown(mut self, names: &'static [&'static str]) -> Self {
        self.shown = names;
        self
    }

    /// The first word without an option in front is the value of `option`.
    pub fn word(mut self, option: &'static str, described: &'static str) -> Self {
        self.word = Some((option, described));
        self
    }

    /// What a call leaves open is filled in by `usual`.
    pub fn usual(mut self, usual: Usual) -> Self {
        self.usual = Some(usual);
        self
    }

    /// A call without a word is not a question for the usage.
    pub fn without_words(mut self) -> Self {
        self.wordless = true;
        self
    }

    /// It takes as many words beside its options.
    pub fn words(mut self, most: usize) -> Self {
        self.words = most;
        self
    }

    /// A context in use says all that the tool has to be told.
    pub fn address_is_enough(mut self) -> Self {
        self.address_is_enough = true;
        self
    }

    /// Adds an option without a value.
    pub fn flag(self, name: &'static str, about: impl Into<Cow<'static, str>>) -> Self {
        self.value(name, Kind::Flag, "", about)
    }

    /// Adds an option with a value, which help calls `described`.
    pub fn value(
        mut self,
        name: &'static str,
        kind: Kind,
        described: &'static str,
        about: impl Into<Cow<'static, str>>,
    ) -> Self {
        self.options.push(Opt {
            names: vec![name],
            hidden: Vec::new(),
            kind,
            described,
            about: about.into(),
            more: Cow::Borrowed(""),
            required: false,
            default: None,
            separator: None,
            choices: Vec::new(),
            group: None,
            ours: false,
            optional: false,
            many: false,
        });
        self
    }

    /// Adds `--bootstrap-server`, to be followed by what changes it.
    pub fn bootstrap(self) -> Self {
        let about = "Brokers to begin with, as localhost:9092; the first that answers is enough.";
        self.value("bootstrap-server", Kind::Text, "host:port,...", about)
    }

    /// Adds `--bootstrap-controller`, to be answered by
    /// [`refuse_controllers`](super::Given::refuse_controllers).
    pub fn bootstrap_controller(self) -> Self {
        let about =
            "Controllers to begin with. Ottla's are reached through brokers: --bootstrap-server.";
        self.value("bootstrap-controller", Kind::Text, "host:port,...", about)
    }

    /// Adds `--command-config`.
    pub fn command_config(self) -> Self {
        let about = "A property file with settings of the client, such as request.timeout.ms=5000.";
        self.value("command-config", Kind::File, "file", about)
    }

    /// Adds an option that was called so before it got the name `new`.
    pub fn old_name(self, old: &'static str, kind: Kind, new: &'static str) -> Self {
        let described = self.option(new).map_or("", |option| option.described);
        self.value(old, kind, described, format!("The old name of --{new}."))
    }

    fn last(mut self, change: impl FnOnce(&mut Opt)) -> Self {
        if let Some(option) = self.options.last_mut() {
            change(option);
        }
        self
    }

    /// The last option has another name too; one letter is a short name.
    pub fn short(self, name: &'static str) -> Self {
        self.last(|option| option.names.push(name))
    }

    /// More about the last option, for whoever asks for all.
    pub fn more(self, text: impl Into<Cow<'static, str>>) -> Self {
        self.last(|option| option.more = text.into())
    }

    /// A name of former releases, which works for the last option and is not shown.
    pub fn formerly(self, name: &'static str) -> Self {
        self.last(|option| option.hidden.push(name))
    }

    /// The command cannot do without the last option.
    pub fn required(self) -> Self {
        self.last(|option| option.required = true)
    }

    /// The value of the last option when it is not given.
    pub fn default(self, value: &'static str) -> Self {
        self.last(|option| option.default = Some(value))
    }

    /// The value of an option of another command when it is not given.
    pub fn default_of(mut self, name: &str, value: &'static str) -> Self {
        if let Some(option) = self.options.iter_mut().find(|option| option.is(name)) {
            option.default = Some(value);
        }
        self
    }

    /// The value of the last option may be left out (joptsimple).
    pub fn optional(self) -> Self {
        self.last(|option| option.optional = true)
    }

    /// The last option takes every word up to the next option (argparse4j).
    pub fn many(self) -> Self {
        self.last(|option| option.many = true)
    }

    /// Values of the last option are cut at this character.
    pub fn separated_by(self, separator: char) -> Self {
        self.last(|option| option.separator = Some(separator))
    }

    /// The only values that the last option may have (argparse4j).
    pub fn choices(self, choices: &[&'static str]) -> Self {
        self.last(|option| option.choices = choices.to_vec())
    }

    /// The last option belongs to a group of which one, and only one, must be given (argparse4j).
    pub fn group(self, group: u8) -> Self {
        self.last(|option| option.group = Some(group))
    }

    /// The last option is Ottla's own.
    pub fn ours(self) -> Self {
        self.last(|option| option.ours = true)
    }

    /// Adds Ottla's `--output table|json|yaml`.
    pub fn output(self) -> Self {
        let about = "Print the result as a table (the default), as JSON or as YAML.";
        self.value("output", Kind::Text, "table|json|yaml", about).ours()
    }

    /// Adds Ottla's `--yes`, for what asks before it deletes or overwrites.
    pub fn yes(self) -> Self {
        self.flag("yes", "Do it without asking first.").ours()
    }

    /// Adds a subcommand (argparse4j).
    pub fn command(mut self, name: &'static str, about: &'static str, spec: Self) -> Self {
        self.commands.push((name, about, Self { about, ..spec }));
        self
    }

    /// Where an option of this name stands.
    pub(super) fn position(&self, name: &str) -> Option<usize> {
        self.options.iter().position(|option| option.is(name))
    }

    /// The option of this name.
    pub fn option(&self, name: &str) -> Option<&Opt> {
        self.options.iter().find(|option| option.is(name))
    }
}
