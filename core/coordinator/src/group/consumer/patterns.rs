//! Subscriptions by regular expression, which the coordinator matches against whole topic names.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;

use kafka_protocol::error::ResponseError;
use ottla_wire::base::TopicName;
use regex_lite::{Regex, RegexBuilder};

use super::kind::{Consumer, Matches};
use crate::group::layouts::{PATTERN_KEY, PatternValue};
use crate::group::modern::{Context, Group, MAX_STRING_BYTES, Rejection};

/// The maximum size of a compiled pattern, which also bounds the time to match a name.
const MAX_COMPILED_BYTES: usize = 1 << 20;

/// About the size of one state of a compiled pattern.
const STATE_BYTES: usize = 32;

/// The steps of the matcher after which a search yields the core until a later heartbeat.
const MAX_STEPS: usize = 4_000_000;
const RESUME_MS: u64 = 400;

/// The longest pause between two searches for a pattern's topics. Below it, the pause is a
/// millisecond per topic, so that searching takes a small share of the coordinator's time.
const MAX_PAUSE_MS: usize = 10_000;

/// Tells whether the sender of a heartbeat may describe a topic.
#[derive(Clone)]
pub struct TopicFilter(pub Arc<dyn Fn(&str) -> bool + Send + Sync>);

impl fmt::Debug for TopicFilter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("TopicFilter")
    }
}

pub(super) fn compile(pattern: &str) -> Result<Regex, Rejection> {
    let invalid = |why: &dyn fmt::Display| {
        let message = format!("The subscription pattern is invalid ({why}): {pattern}");
        Rejection::new(ResponseError::InvalidRegularExpression, message)
    };
    if pattern.len() > MAX_STRING_BYTES {
        return Err(invalid(&"too long"));
    }
    let build = |text: &str| RegexBuilder::new(text).size_limit(MAX_COMPILED_BYTES).build();
    let text = expand_quotes(pattern);
    // The pattern must be valid by itself: `a)(b` would be so only inside the anchors' group.
    build(&text).and_then(|_| build(&format!("^(?:{text})$"))).map_err(|error| invalid(&error))
}

/// Replaces RE2's `\Q…\E`, which Java's `Pattern.quote` produces, with escaped text.
fn expand_quotes(mut rest: &str) -> String {
    let mut out = String::new();
    while let Some((before, after)) = rest.split_once('\\') {
        out.push_str(before);
        let mut chars = after.chars();
        let escaped = chars.next();
        rest = chars.as_str();
        if escaped == Some('Q') {
            let (quoted, after) = rest.split_once("\\E").unwrap_or((rest, ""));
            out.push_str(&regex_lite::escape(quoted));
            rest = after;
        } else {
            out.push('\\');
            out.extend(escaped);
        }
    }
    out + rest
}

/// Estimates the steps that the matcher takes for each byte of a name: one for each branch or loop.
fn steps_per_byte(pattern: &str) -> usize {
    if !pattern.contains('{') {
        return 1 + pattern.matches(['|', '*', '+', '?', '(']).count();
    }
    // Counted repetitions multiply these, which only the compiled size shows.
    let mut sizes = (10..MAX_COMPILED_BYTES.ilog2()).map(|bits| 1 << bits);
    let size = sizes.find(|it| RegexBuilder::new(pattern).size_limit(*it).build().is_ok());
    size.unwrap_or(MAX_COMPILED_BYTES) / STATE_BYTES
}

impl Matches {
    /// Takes the sorted `names` of all topics. Only the new ones need to be matched.
    fn update_names(&mut self, names: Arc<[TopicName]>) {
        if Arc::ptr_eq(&self.names, &names) {
            return;
        }
        let mut old = self.names.iter().peekable();
        for name in names.iter() {
            while old.next_if(|it| *it < name).is_some() {}
            if old.next_if_eq(&name).is_none() {
                self.untested.insert(Arc::clone(name));
            }
        }
        self.untested.retain(|name| names.binary_search(name).is_ok());
        self.matched.retain(|name| names.binary_search(name).is_ok());
        self.names = names;
    }

    /// Matches the untested names, up to [`MAX_STEPS`].
    fn search(&mut self, pattern: &str) -> Result<(), Rejection> {
        if self.untested.is_empty() {
            return Ok(());
        }
        let regex = compile(pattern).inspect_err(|_| self.untested.clear())?;
        let (cost, mut steps) = (steps_per_byte(regex.as_str()), 0);
        while steps < MAX_STEPS
            && let Some(name) = self.untested.pop_first()
        {
            steps += cost * name.len();
            match regex.is_match(&name) {
                true => self.matched.insert(name),
                false => self.matched.remove(&name),
            };
        }
        Ok(())
    }
}

impl Group<Consumer> {
    /// Updates the topics of a member's pattern. As in Kafka, the rights of the member that
    /// prompts the search apply to all members with that pattern.
    pub(super) fn resolve_pattern(
        &mut self,
        cx: &mut Context<'_>,
        member: &str,
        filter: Option<&TopicFilter>,
    ) {
        let subscription = &self.members[member].profile.details.subscription;
        let Some(pattern) = subscription.pattern.clone() else { return };
        let (now, version) = (cx.now, cx.cluster.version());
        let is_new = !self.kind.patterns.contains_key(&pattern);
        let known = self.kind.patterns.entry(Arc::clone(&pattern)).or_default();
        if known.version == Some(version) && known.untested.is_empty()
            || now.monotonic_ms < known.valid_until
        {
            return;
        }
        known.update_names(cx.cluster.topic_names());
        // Kafka may have stored a pattern with syntax that is not supported here.
        if let Err(Rejection { message, .. }) = known.search(&pattern) {
            tracing::warn!(group = %self.id, reason = message, "cannot look for new topics");
        }
        let pause = match known.untested.is_empty() {
            true => known.names.len().min(MAX_PAUSE_MS) as u64,
            false => RESUME_MS,
        };
        (known.version, known.valid_until) = (Some(version), now.monotonic_ms + pause);
        let is_visible = |name: &&TopicName| filter.is_none_or(|filter| filter.0(name));
        let topics: BTreeSet<_> = known.matched.iter().filter(is_visible).cloned().collect();
        if is_new || known.topics != topics {
            let value = PatternValue {
                topics: topics.iter().cloned().collect(),
                version,
                timestamp: now.wall_ms,
            };
            known.topics = topics;
            self.store(cx, PATTERN_KEY, Some(&pattern), &value);
            self.rebalance_after(member, "matched other topics");
        }
    }
}
