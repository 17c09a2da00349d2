//! Subscriptions by regular expression, which the coordinator matches against whole topic names.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;

use kafka_protocol::error::ResponseError;
use ottla_wire::base::TopicName;
use regex_lite::{Regex, RegexBuilder};

use super::kind::{Consumer, Matches, PATTERN_KEY};
use crate::group::modern::{Context, Group, MAX_STRING_BYTES, Rejection};

/// The maximum size of a compiled pattern, which also bounds the time to match a name.
const MAX_COMPILED_BYTES: usize = 1 << 20;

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
        if known.is_some_and(|it| it.version == Some(version) || now.monotonic_ms < it.valid_until)
        {
            return;
        }
        let names = cx.cluster.topic_names();
        let valid_until = now.monotonic_ms + names.len().min(MAX_PAUSE_MS) as u64;
        let is_visible = |name: &TopicName| filter.is_none_or(|filter| filter.0(name));
        let topics: BTreeSet<TopicName> = match compile(&pattern) {
            Ok(regex) => {
                names.into_iter().filter(|it| regex.is_match(it) && is_visible(it)).collect()
            }
            // Kafka has stored a pattern with syntax that is not supported here.
            Err(Rejection { message, .. }) => {
                tracing::warn!(group = %self.id, reason = message, "cannot look for new topics");
                known.map(|it| it.topics.clone()).unwrap_or_default()
            }
        };
        if known.is_none_or(|it| it.topics != topics) {
            self.store(cx, PATTERN_KEY, Some(&pattern), |out| {
                out.length(topics.len());
                topics.iter().for_each(|topic| out.string(topic));
                out.i64(version);
                out.i64(now.wall_ms);
                out.no_tagged();
            });
            self.rebalance_after(member, "matched other topics");
        }
        self.kind.patterns.insert(pattern, Matches { topics, version: Some(version), valid_until });
    }
}
