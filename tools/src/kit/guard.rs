//! Enforces `--dry-run` and protected contexts from the declared [`Action`]s, before a command
//! runs.

use std::io::{self, IsTerminal, Write};

use super::action::{Action, Effect};
use super::contexts::{self, Contexts};
use super::identity::Identity;
use super::native::Origin;
use super::protection::{self, Protection, Target};
use super::{ParsedArgs, Spec, Stop, block_on, usage};

/// Stands for a command line that selects no declared action, so that the guard fails closed.
const UNDECLARED: Action = Action::changes("", "Run this command");
/// The flags that allow a command to do more harm than it would without them.
const CONSENT_FLAGS: [&str; 4] = ["yes", "execute", "force", "permanent"];

/// A parsed command line, from any of the parsers. Abbreviations, verbs and defaults have been
/// resolved.
#[derive(Clone, Debug, Default)]
pub struct CommandLine {
    /// The name in usage messages, such as `ottla topics`.
    pub program: String,
    /// The subcommands, outermost first.
    pub subcommands: Vec<String>,
    /// The canonical name and the value of each option.
    pub options: Vec<(String, String)>,
}

impl CommandLine {
    fn has(&self, option: &str) -> bool {
        self.options.iter().any(|(name, _)| name == option)
    }

    fn selects(&self, action: &Action) -> bool {
        action.subcommands().eq(&self.subcommands) && action.options().all(|it| self.has(it))
    }

    /// The action with the effect that it has with this line's values.
    fn refine(&self, action: Action) -> Action {
        let is_mild = action.mild_with.is_some_and(|[option, mild]| {
            let mut given = self.options.iter().filter(|(name, _)| name == option);
            self.has(option) && given.all(|(_, value)| value.eq_ignore_ascii_case(mild))
        });
        if is_mild { Action { effect: Effect::Interrupts, ..action } } else { action }
    }

    /// The action that may need confirmation: the riskiest of those that the line selects.
    fn action_to_confirm(&self, actions: &[Action]) -> Result<Option<Action>, Stop> {
        let selected = actions.iter().filter(|it| self.selects(it));
        let mut selected = Vec::from_iter(selected.map(|it| self.refine(*it)));
        if selected.is_empty() {
            selected.push(UNDECLARED);
        }
        if self.has("dry-run") {
            if selected.iter().all(|it| it.has_preview) {
                return Ok(None);
            }
            let message = "--dry-run does not apply, because this action has no preview";
            return Err(usage::error(&self.program, message));
        }
        if self.has("yes") || !super::native::is_native(&self.program) {
            return Ok(None);
        }
        selected.retain(|it| it.effect >= Effect::Interrupts);
        let mut riskiest = selected.iter().copied().max_by_key(|it| (it.effect, it.words.len()));
        // Of several actions, the command might run one that does not ask by itself.
        if let Some(action) = riskiest.as_mut().filter(|_| selected.len() > 1) {
            action.question = action.question.or(UNDECLARED.question);
        }
        Ok(riskiest)
    }

    /// Replaces each `{option}` with that option's values, or with its name if it is a flag.
    fn fill_in(&self, question: &str) -> String {
        let mut words = Vec::new();
        for word in question.split(' ') {
            let Some(option) = word.strip_prefix('{').and_then(|it| it.strip_suffix('}')) else {
                words.push(word.to_owned());
                continue;
            };
            let given = self.options.iter().filter(|(name, _)| name == option);
            words.extend(given.map(|(name, value)| match value.is_empty() {
                true => format!("(--{name})"),
                false => value.clone(),
            }));
        }
        words.join(" ")
    }

    /// Decides whether the command may run, and asks the user if necessary. `targets` is called
    /// only if that depends on the cluster. Must be called outside [`block_on`]. If the action
    /// words its own question, this returns how that is to name a protected cluster.
    ///
    /// # Errors
    /// Fails if a dry run would act, or if a required confirmation is not given.
    pub fn guard(
        &self,
        actions: &[Action],
        targets: impl FnOnce() -> Result<Vec<Target>, Stop>,
    ) -> Result<Option<String>, Stop> {
        self.guard_in_context(actions, None, |_| targets())
    }

    /// `context` is the label of the cluster if a context has selected it. Returns the label for a
    /// question that is left to the command.
    fn guard_in_context(
        &self,
        actions: &[Action],
        context: Option<String>,
        targets: impl FnOnce(&Action) -> Result<Vec<Target>, Stop>,
    ) -> Result<Option<String>, Stop> {
        let Some(action) = self.action_to_confirm(actions)? else { return Ok(None) };
        // An interruption loses nothing, so only a person is asked.
        if action.effect == Effect::Interrupts && !is_interactive() {
            return Ok(None);
        }
        let is_deletion = action.effect == Effect::Deletes;
        let context = context.filter(|_| is_deletion && is_interactive());
        let mut contexts = Contexts::load().map_err(Stop::error)?;
        contexts.all.retain(|_, it| it.protected);
        if contexts.all.is_empty() && context.is_none() {
            return Ok(None);
        }
        let targets = targets(&action)?;
        let done = if is_deletion { "deleted" } else { "changed" };
        let cluster = match block_on(protection::find(&contexts, &targets))? {
            None => context.filter(|_| targets.iter().any(|it| matches!(it, Target::Brokers(_)))),
            Some(_) if !actions.iter().any(|it| self.selects(it)) => {
                let known = Vec::from_iter(actions.iter().map(|it| it.words)).join(", ");
                return Err(usage::error(&self.program, &format!("specify an action: {known}")));
            }
            Some(Protection { cluster, finding }) if is_interactive() => {
                Some(format!("{cluster}, which {finding}"))
            }
            Some(Protection { cluster, finding }) => {
                return Err(Stop::error(format!(
                    "{cluster} {finding}, so nothing was {done}: pass --yes to confirm"
                )));
            }
        };
        if let Some((cluster, question)) = cluster.as_ref().zip(action.question) {
            return ask(&self.fill_in(question), cluster, done).map(|()| None);
        }
        Ok(cluster)
    }
}

fn means_no(word: &str) -> bool {
    ["false", "no", "n", "0"].iter().any(|it| it.eq_ignore_ascii_case(word))
}

fn is_interactive() -> bool {
    io::stdin().is_terminal() && io::stderr().is_terminal()
}

fn ask(question: &str, cluster: &str, done: &str) -> Result<(), Stop> {
    write!(io::stderr(), "{question} on {cluster}? [y/N] ")?;
    let mut answer = String::new();
    io::stdin().read_line(&mut answer).map_err(Stop::error)?;
    match answer.trim().to_ascii_lowercase().as_str() {
        "y" | "yes" => Ok(()),
        _ => Err(Stop::error(format!("nothing was {done}"))),
    }
}

/// Asks whether to make a change on `cluster`.
///
/// # Errors
/// The answer is no, or there is no terminal to ask on.
pub fn require_consent(question: &str, cluster: &str) -> Result<(), Stop> {
    if !is_interactive() {
        return Err(Stop::error("nothing was changed: pass --yes to confirm"));
    }
    ask(question, cluster, "changed")
}

/// Adds `--yes` to the command, or the subcommands, whose actions may need confirmation.
pub(super) fn with_yes(mut spec: Spec, actions: &[Action]) -> Spec {
    for action in actions.iter().filter(|it| it.effect >= Effect::Interrupts) {
        let name = action.subcommands().next();
        let owner = match spec.commands.iter().position(|it| Some(it.0) == name) {
            Some(at) => &mut spec.commands[at].2,
            None => &mut spec,
        };
        if owner.position("yes").is_none() {
            *owner = owner.clone().flag("yes", "Do not ask for confirmation.").ottla_only();
        }
    }
    spec
}

impl ParsedArgs {
    /// The arguments of the command, and then those of its subcommand.
    fn levels(&self) -> impl Iterator<Item = &Self> {
        std::iter::successors(Some(self), |it| it.command().map(|(_, inner)| inner))
    }

    pub(crate) fn command_line(&self) -> CommandLine {
        let subcommands = self.levels().filter_map(Self::command);
        let options = self.levels().flat_map(Self::in_order);
        CommandLine {
            program: self.program.clone(),
            subcommands: subcommands.map(|(name, _)| name.to_owned()).collect(),
            options: options.map(|(name, value)| (name.to_owned(), value.to_owned())).collect(),
        }
    }

    /// Records a flag. Kafka's parsers ignore its value, but `--yes=false` must not confirm.
    pub(super) fn push_flag(&mut self, at: usize, value: Option<&str>) {
        let is_consent =
            self.spec.options.get(at).is_some_and(|it| CONSENT_FLAGS.contains(&it.name()));
        let is_withheld = value.is_some_and(|it| it.is_empty() || means_no(it));
        if !(self.is_native() && is_consent && is_withheld) {
            self.push(at, "");
        }
    }

    /// Scripts may pass stray words, but not one that was meant to hold a change back: `dry-run`
    /// with wrong dashes, or the `false` of `--execute false`. In native mode, a change takes none
    /// but the `true` after a flag, because the word may be a setting that has lost its option.
    pub(super) fn check_stray_words(&self, actions: &[Action]) -> Result<(), Stop> {
        let line = self.command_line();
        let acts = actions.iter().any(|it| it.effect > Effect::Reads && line.selects(it));
        let stray = || self.positional.iter().skip(self.spec.max_positionals);
        let is_strict = self.is_native() && self.spec.max_positionals == 0;
        if !acts || line.has("dry-run") {
            for word in stray().filter(|_| is_strict) {
                eprintln!("WARN ignoring unexpected argument '{word}'");
            }
            return Ok(());
        }
        let follows_consent = |word: &str| {
            let mut pairs = self.args.windows(2).filter(|pair| pair[1] == word);
            pairs.any(|pair| CONSENT_FLAGS.contains(&pair[0].trim_start_matches('-')))
        };
        for word in stray() {
            let letters = word.replace(|it: char| !it.is_alphabetic(), "");
            if letters == "dryrun" || self.is_native() && means_no(word) && follows_consent(word) {
                return Err(self.usage(&format!("'{word}' is not an option, so nothing was done")));
            }
        }
        stray().find(|it| is_strict && *it != "true").map_or(Ok(()), |it| Err(self.unknown(it)))
    }

    /// Like [`CommandLine::guard`], for a [`Tool`](super::Tool).
    pub(super) fn guard(&mut self, actions: &[Action]) -> Result<(), Stop> {
        // An empty shell variable can turn `--dry-run` into the value of the option before it.
        let values = self.levels().flat_map(Self::in_order).map(|(_, value)| value);
        let is_misplaced =
            values.chain(self.positional.iter().map(String::as_str)).any(|it| it == "--dry-run");
        if is_misplaced && actions.iter().any(|it| it.effect >= Effect::Interrupts) {
            return Err(self.usage("--dry-run stands where a value is expected"));
        }
        self.check_stray_words(actions)?;
        let addressed = self.levels().find(|it| it.spec.position("bootstrap-server").is_some());
        let given = addressed.or(self.levels().last()).unwrap_or(self);
        let context = matches!(given.origin, Origin::Context(_)).then(|| given.cluster_label());
        // A context that was saved offline or by an earlier release is identified at its first use.
        if let Origin::Context(name) = &given.origin
            && let Ok(Some((_, saved))) = contexts::resolve(Some(name))
            && saved.protected
            && Identity::remembered(&saved).is_none()
        {
            // The command itself reports a cluster that it cannot reach.
            _ = saved.identify();
        }
        let targets = |action: &Action| match action.targets {
            Some(find) => find(given),
            None => Ok(vec![given.brokers_target()?]),
        };
        self.unconfirmed = self.command_line().guard_in_context(actions, context, targets)?;
        Ok(())
    }

    pub(crate) fn brokers_target(&self) -> Result<Target, Stop> {
        let config = self.client_with(&self.properties()?)?;
        if !self.uses_controllers() {
            return Ok(Target::Brokers(Box::new(config)));
        }
        // Contexts name brokers, so the addresses of controllers cannot be compared with them.
        let cluster = block_on(async { self.start_admin(config)?.describe_cluster().await })?;
        Ok(Target::ClusterId(cluster.cluster_id.to_string()))
    }

    /// Asks the question of an [`Action::deletes_matches`], if the guard requires one.
    pub(crate) fn confirm(&self, question: &str) -> Result<(), Stop> {
        self.unconfirmed.as_ref().map_or(Ok(()), |cluster| ask(question, cluster, "deleted"))
    }

    /// Whether [`confirm`](Self::confirm) waits for an answer, during which checks become outdated.
    pub(crate) fn will_ask(&self) -> bool {
        self.unconfirmed.is_some()
    }

    /// Like [`confirm`](Self::confirm), but asks on every cluster, and so fails in a script.
    pub(crate) fn require_consent(&self, question: &str) -> Result<(), Stop> {
        require_consent(question, &self.unconfirmed.clone().unwrap_or_else(|| self.cluster_label()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ACTIONS: &[Action] = &[
        Action::reads("--list"),
        Action::routine("--create"),
        Action::changes("--alter", "Alter {alter} {absent}").previews(),
        Action::deletes_matches("--delete"),
    ];

    fn line(program: &str, options: &str) -> CommandLine {
        let options = options.split(' ').map(|name| (name.to_owned(), "x".to_owned())).collect();
        CommandLine { program: program.to_owned(), subcommands: Vec::new(), options }
    }

    #[test]
    fn the_riskiest_action_counts_and_an_undeclared_one_is_a_change() {
        let action = |options| line("ottla t", options).action_to_confirm(ACTIONS).unwrap();
        for options in ["list", "create", "delete yes", "alter dry-run"] {
            assert!(action(options).is_none(), "{options}");
        }
        assert_eq!(action("list delete").unwrap().effect, Effect::Deletes);
        assert_eq!(action("other").unwrap().effect, Effect::Changes);
        assert!(action("alter delete").unwrap().question.is_some());
        let question = action("alter").unwrap().question.unwrap();
        assert_eq!(line("ottla t", "alter").fill_in(question), "Alter x");
        let options = vec![("permanent".to_owned(), String::new())];
        let flagged = CommandLine { options, ..CommandLine::default() };
        assert_eq!(flagged.fill_in("Delete {permanent}"), "Delete (--permanent)");
    }

    #[test]
    fn only_a_preferred_election_is_a_mere_interruption() {
        let actions = crate::kafka::leader_election::TOOL.actions;
        for (types, effect) in [
            (&["Preferred"][..], Effect::Interrupts),
            (&["unclean"], Effect::Changes),
            (&["preferred", "unclean"], Effect::Changes),
            (&[], Effect::Changes),
        ] {
            let options = types.iter().map(|it| ("election-type".to_owned(), (*it).to_owned()));
            let line = CommandLine { options: options.collect(), ..line("ottla t", "") };
            assert_eq!(line.action_to_confirm(actions).unwrap().unwrap().effect, effect);
        }
    }

    #[test]
    fn a_dry_run_needs_a_preview_of_every_action_under_any_name() {
        for program in ["ottla t", "kafka-t.sh"] {
            for options in ["create", "delete yes", "alter delete", "other"] {
                let line = line(program, &format!("{options} dry-run"));
                assert!(line.action_to_confirm(ACTIONS).is_err(), "{line:?}");
            }
        }
    }
}
