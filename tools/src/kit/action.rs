//! The declaration of what each action of a command changes. `guard` enforces it.

use super::protection::Target;
use super::{ParsedArgs, Stop};

/// What an action does to a cluster, in rising order of risk.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Effect {
    /// It changes nothing.
    Reads,
    /// It starts a process, or acts on this machine's files and processes.
    Local,
    /// It creates something new, produces, consumes in a group, or does upkeep.
    Routine,
    /// It pauses, resumes or moves work, and overwrites nothing. A protected cluster requires
    /// confirmation only on a terminal.
    Interrupts,
    /// It alters something that exists. A protected cluster requires confirmation.
    Changes,
    /// It deletes something. On a terminal, any context requires confirmation.
    Deletes,
}

/// Finds what an action is aimed at.
type FindTargets = fn(&ParsedArgs) -> Result<Vec<Target>, Stop>;

/// One action of a command.
#[derive(Clone, Copy, Debug)]
pub struct Action {
    /// The subcommands and options that select the action, such as `balance --execute`.
    pub words: &'static str,
    /// What the action changes.
    pub effect: Effect,
    /// Whether the action honours `--dry-run`. If not, that option is refused.
    pub has_preview: bool,
    /// What the user is asked; `{name}` stands for the values of that option. If `None`, the
    /// command words the question.
    pub question: Option<&'static str>,
    /// Set if the action is not simply aimed at the command's bootstrap servers.
    pub(super) targets: Option<FindTargets>,
    /// The option and its value with which the action has only [`Effect::Interrupts`].
    pub(super) mild_with: Option<[&'static str; 2]>,
}

impl Action {
    const fn new(words: &'static str, effect: Effect, question: Option<&'static str>) -> Self {
        Self { words, effect, has_preview: false, question, targets: None, mild_with: None }
    }

    /// Declares an action with [`Effect::Reads`].
    pub const fn reads(words: &'static str) -> Self {
        Self::new(words, Effect::Reads, None).previews()
    }

    /// Declares an action with [`Effect::Local`].
    pub const fn local(words: &'static str) -> Self {
        Self::new(words, Effect::Local, None)
    }

    /// Declares an action with [`Effect::Routine`].
    pub const fn routine(words: &'static str) -> Self {
        Self::new(words, Effect::Routine, None)
    }

    /// Declares an action with [`Effect::Interrupts`].
    pub const fn interrupts(words: &'static str, question: &'static str) -> Self {
        Self::new(words, Effect::Interrupts, Some(question))
    }

    /// Declares an action with [`Effect::Changes`].
    pub const fn changes(words: &'static str, question: &'static str) -> Self {
        Self::new(words, Effect::Changes, Some(question))
    }

    /// Declares a change that shows a preview, and then asks with
    /// [`require_consent`](super::require_consent).
    pub const fn changes_as_previewed(words: &'static str) -> Self {
        Self::new(words, Effect::Changes, None).previews()
    }

    /// Declares an action with [`Effect::Deletes`].
    pub const fn deletes(words: &'static str, question: &'static str) -> Self {
        Self::new(words, Effect::Deletes, Some(question))
    }

    /// Declares a deletion whose question lists what the command has found, such as the topics that
    /// match a pattern. The guard still refuses scripts, but on a terminal it leaves the asking to
    /// [`ParsedArgs::confirm`].
    pub(crate) const fn deletes_matches(words: &'static str) -> Self {
        Self::new(words, Effect::Deletes, None)
    }

    /// Declares that the action changes nothing under `--dry-run`.
    pub const fn previews(self) -> Self {
        Self { has_preview: true, ..self }
    }

    /// Declares that the action only interrupts if `option` has `value`, in any case.
    pub(crate) const fn only_interrupts_with(
        self,
        option: &'static str,
        value: &'static str,
    ) -> Self {
        Self { mild_with: Some([option, value]), ..self }
    }

    pub(crate) const fn aimed_at(self, targets: FindTargets) -> Self {
        Self { targets: Some(targets), ..self }
    }

    /// The subcommands among the action's words.
    pub fn subcommands(&self) -> impl Iterator<Item = &'static str> {
        self.words.split_whitespace().filter(|word| !word.starts_with("--"))
    }

    /// The options among the action's words, without dashes.
    pub fn options(&self) -> impl Iterator<Item = &'static str> {
        self.words.split_whitespace().filter_map(|word| word.strip_prefix("--"))
    }
}
