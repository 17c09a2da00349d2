//! Mirrors a command's options in clap, for `ottla --help`, completions and man pages.

use clap::builder::ValueHint;
use clap::{Arg, ArgAction, Command};

use super::spec::{Kind, Opt, Spec};
use super::tool::{Tool, native_spec};

impl Tool {
    /// Returns the clap description of the command. clap never parses its arguments.
    pub fn clap(&self) -> Command {
        command(self.name, self.about, &native_spec(self.full_spec()))
    }
}

fn command(name: &'static str, about: &'static str, spec: &Spec) -> Command {
    let mut command = Command::new(name).about(about).disable_help_flag(true);
    if !spec.example.is_empty() {
        command = command.after_help(format!("Example: ottla {name} {}", spec.example));
    }
    if !spec.verbs.is_empty() {
        let verb = Arg::new("COMMAND").help("The same as the option of that name");
        command = command.arg(verb.value_parser(spec.verbs.to_vec()));
    }
    for option in &spec.options {
        command = command.arg(arg(option));
    }
    for (name, about, inner) in &spec.commands {
        command = command.subcommand(self::command(name, about, inner));
    }
    command
}

fn arg(option: &Opt) -> Arg {
    let long = option.names.iter().find(|name| name.len() > 1);
    let short = option.names.iter().find(|name| name.len() == 1);
    let about = option.about.split('\n').next().unwrap_or_default().trim().to_owned();
    let mut arg = Arg::new(option.name()).help(about);
    if let Some(long) = long {
        arg = arg.long(*long);
    }
    if let Some(short) = short.and_then(|short| short.chars().next()) {
        arg = arg.short(short);
    }
    if option.kind == Kind::Flag {
        return arg.action(ArgAction::SetTrue);
    }
    arg = arg.action(ArgAction::Append);
    if !option.value_name.is_empty() {
        arg = arg.value_name(option.value_name);
    }
    if !option.choices.is_empty() {
        arg = arg.value_parser(option.choices.clone());
    }
    if option.name() == "output" && option.ottla_only {
        arg = arg.value_parser(option.value_name.split('|').collect::<Vec<_>>());
    }
    if option.kind == Kind::File { arg.value_hint(ValueHint::FilePath) } else { arg }
}
