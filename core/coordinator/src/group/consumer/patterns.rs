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

/// Matches the sorted `names` from `known.next` on, up to [`MAX_STEPS`]; the others keep their
/// known result. Returns the topics, and the name at which to go on.
fn search(
    regex: &Regex,
    mut names: BTreeSet<TopicName>,
    known: &Matches,
) -> (BTreeSet<TopicName>, Option<TopicName>) {
    let (cost, mut steps, mut next) = (steps_per_byte(regex.as_str()), 0, None);
    names.retain(|name| {
        if steps >= MAX_STEPS {
            next.get_or_insert_with(|| Arc::clone(name));
        } else if known.next.as_ref().is_none_or(|first| name >= first) {
            steps += cost * name.len();
            return regex.is_match(name);
        }
        known.topics.contains(name)
    });
    (names, next)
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
        let known = self.kind.patterns.get(&pattern);
        let unknown = Matches::default();
        let last = known.unwrap_or(&unknown);
        if last.version == Some(version) && last.next.is_none()
            || now.monotonic_ms < last.valid_until
        {
            return;
        }
        let version = last.version.filter(|_| last.next.is_some()).unwrap_or(version);
        let names = cx.cluster.topic_names();
        let pause = names.len().min(MAX_PAUSE_MS) as u64;
        let is_visible = |name: &TopicName| filter.is_none_or(|filter| filter.0(name));
        let (topics, next) = match compile(&pattern) {
            Ok(regex) => search(&regex, names.into_iter().filter(is_visible).collect(), last),
            // Kafka has stored a pattern with syntax that is not supported here.
            Err(Rejection { message, .. }) => {
                tracing::warn!(group = %self.id, reason = message, "cannot look for new topics");
                (last.topics.clone(), None)
            }
        };
        if known.is_none_or(|it| it.topics != topics) {
            let value = PatternValue {
                topics: topics.iter().cloned().collect(),
                version,
                timestamp: now.wall_ms,
            };
            self.store(cx, PATTERN_KEY, Some(&pattern), &value);
            self.rebalance_after(member, "matched other topics");
        }
        let valid_until = now.monotonic_ms + if next.is_some() { RESUME_MS } else { pause };
        let matches = Matches { topics, version: Some(version), valid_until, next };
        self.kind.patterns.insert(pattern, matches);
    }
}
