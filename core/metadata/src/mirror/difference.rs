//! The ways in which a mirror differs from its source: what a failover would lose or repeat.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::{
    BEING_ADOPTED, MirrorStatus, PartitionProgress, TopicState, TopicStatus, may_lack_tombstones,
};
use crate::SCHEMAS;

/// What a [`Difference`] is about.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum DifferenceKind {
    /// Producers write to the source.
    Writes,
    /// A copy does not end where its source does.
    Lag,
    /// A transaction is open in the source.
    Transactions,
    /// A part of either cluster cannot be read.
    Unavailable,
    /// A topic is no longer copied.
    Stopped,
    /// A selected topic, or some of its partitions, has no copy.
    MissingTopics,
    /// A copy lacks records that it will never fetch.
    MissingRecords,
    /// A group has other offsets here, or its offsets are unknown.
    Offsets,
    /// A group has members in the source.
    Consumers,
    /// A queue has other settings or finished jobs here.
    Queues,
    /// Both clusters could give out the same schema id.
    Schemas,
    /// A topic has other settings here.
    Settings,
    /// The ACLs differ.
    Acls,
    /// A kind from a later release.
    #[serde(other)]
    Other,
}

impl DifferenceKind {
    /// The kinds with the names by which a promotion is told to ignore them.
    pub const NAMED: [(Self, &str); 13] = [
        (Self::Writes, "writes"),
        (Self::Lag, "lag"),
        (Self::Transactions, "transactions"),
        (Self::Unavailable, "unavailable"),
        (Self::Stopped, "stopped"),
        (Self::MissingTopics, "missing-topics"),
        (Self::MissingRecords, "missing-records"),
        (Self::Offsets, "offsets"),
        (Self::Consumers, "consumers"),
        (Self::Queues, "queues"),
        (Self::Schemas, "schemas"),
        (Self::Settings, "settings"),
        (Self::Acls, "acls"),
    ];

    /// The name of this kind.
    #[must_use]
    pub fn name(self) -> &'static str {
        Self::NAMED.iter().find(|(kind, _)| *kind == self).map_or("other", |(_, name)| name)
    }
}

/// What a promotion does about a [`Difference`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Effect {
    /// It goes ahead.
    Warns,
    /// It waits, because the difference can pass.
    Waits,
    /// It fails, because the difference needs an operator.
    Refuses,
}

/// How `status` and `doctor` show a [`Difference`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Attention {
    /// Not at all: every busy mirror has it.
    None,
    /// As a note.
    Note,
    /// As a warning, which also raises the alert.
    Warning,
    /// As an error, which also raises the alert.
    Error,
}

/// One result of comparing both clusters.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Difference {
    /// What it is about.
    pub kind: DifferenceKind,
    /// `topic NAME`, `group ID` or `mirror NAME`.
    pub place: String,
    /// The topics whose promotion it concerns; empty for all.
    pub topics: Vec<String>,
    /// What differs.
    pub what: String,
    /// What to do about it; may be empty.
    pub advice: String,
    /// What a promotion does about it.
    pub effect: Effect,
    /// How it is shown while the mirror runs.
    pub attention: Attention,
}

impl Difference {
    fn new(kind: DifferenceKind, place: String, topics: Vec<String>, what: String) -> Self {
        let advice = String::new();
        Self {
            kind,
            place,
            topics,
            what,
            advice,
            effect: Effect::Warns,
            attention: Attention::None,
        }
    }

    /// A difference that concerns all topics of a mirror.
    pub fn of_mirror(kind: DifferenceKind, name: &str, what: impl Into<String>) -> Self {
        Self::new(kind, format!("mirror {name}"), Vec::new(), what.into())
    }

    /// A difference in one topic.
    pub fn of_topic(kind: DifferenceKind, name: &str, what: impl Into<String>) -> Self {
        Self::new(kind, format!("topic {name}"), vec![name.to_owned()], what.into())
    }

    /// A difference in a group that reads `topics`.
    pub fn of_group(
        kind: DifferenceKind,
        id: &str,
        topics: Vec<String>,
        what: impl Into<String>,
    ) -> Self {
        Self::new(kind, format!("group {id}"), topics, what.into())
    }

    /// Sets what a promotion does about it.
    #[must_use]
    pub fn effect(self, effect: Effect) -> Self {
        Self { effect, ..self }
    }

    /// Sets how it is shown.
    #[must_use]
    pub fn attention(self, attention: Attention) -> Self {
        Self { attention, ..self }
    }

    /// Sets the advice.
    #[must_use]
    pub fn advice(self, advice: impl Into<String>) -> Self {
        Self { advice: advice.into(), ..self }
    }

    /// The name by which a promotion ignores only this difference, such as `writes:orders`.
    #[must_use]
    pub fn name(&self) -> String {
        let (_, subject) = self.place.split_once(' ').unwrap_or_default();
        format!("{}:{subject}", self.kind.name())
    }

    /// Whether `names` has its name, or that of its kind.
    #[must_use]
    pub fn is_named_in(&self, names: &[String]) -> bool {
        names.iter().any(|name| name == self.kind.name() || *name == self.name())
    }

    /// Whether it prevents a promotion.
    #[must_use]
    pub fn is_obstacle(&self) -> bool {
        self.effect != Effect::Warns
    }

    /// Whether it concerns one of the chosen topics.
    pub fn concerns(&self, is_chosen: impl Fn(&str) -> bool) -> bool {
        self.topics.is_empty() || self.topics.iter().any(|topic| is_chosen(topic))
    }
}

impl fmt::Display for Difference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.place, self.what)
    }
}

impl MirrorStatus {
    /// All differences. A broker of an earlier release sends none, so they are derived here.
    #[must_use]
    pub fn all_differences(&self) -> Vec<Difference> {
        self.differences.clone().unwrap_or_else(|| self.topic_differences())
    }

    /// The obstacle to promoting the schemas before the topics whose records carry their ids.
    pub fn early_schemas(&self, is_chosen: impl Fn(&str) -> bool) -> Option<Difference> {
        let copies = || self.topics.iter().filter(|it| it.state == TopicState::Mirroring);
        copies().find(|it| it.name == SCHEMAS && is_chosen(SCHEMAS))?;
        let other = &copies().find(|it| !is_chosen(&it.name))?.name;
        let what = format!(
            "both clusters could give out the same schema id, while topics such as {other} are \
             still copied"
        );
        let advice = "promote it with the last topics; until then, register schemas in the source";
        let obstacle = Difference::of_topic(DifferenceKind::Schemas, SCHEMAS, what);
        Some(obstacle.effect(Effect::Refuses).advice(advice))
    }

    /// The differences that follow from the states of the topics.
    #[must_use]
    pub fn topic_differences(&self) -> Vec<Difference> {
        let mirror = &self.name;
        let skipped = self.skipped.iter().filter(|it| it.is_error).map(|topic| {
            // The description of an existing copy's source can fail for a moment.
            let has_copy = self.topics.iter().any(|it| it.name == topic.name);
            let what = format!("is not copied: {}", topic.reason);
            Difference::of_topic(DifferenceKind::MissingTopics, &topic.name, what)
                .effect(if has_copy { Effect::Waits } else { Effect::Refuses })
                .attention(Attention::Error)
                .advice(format!(
                    "remove the cause, or leave it out with `ottla mirror update {mirror} \
                     --exclude-topic`"
                ))
        });
        skipped.chain(self.topics.iter().filter_map(|topic| topic.difference(mirror))).collect()
    }
}

impl TopicStatus {
    fn difference(&self, mirror: &str) -> Option<Difference> {
        let name = &self.name;
        let missing_records = |what: &str| {
            Difference::of_topic(DifferenceKind::MissingRecords, name, what)
                .attention(Attention::Warning)
        };
        match self.state {
            TopicState::Stopped => {
                let reason = self.reason.as_deref().unwrap_or_default();
                if reason.starts_with(BEING_ADOPTED) {
                    let adopted = Difference::of_topic(DifferenceKind::Stopped, name, reason);
                    return Some(adopted.effect(Effect::Waits).attention(Attention::Warning));
                }
                let keep = match may_lack_tombstones(reason) {
                    true => "accept that deleted keys may be visible with `ottla mirror resume",
                    false => "keep it with `ottla mirror failover",
                };
                let advice =
                    format!("{keep} {mirror} --topic {name}`, or delete it here to copy it afresh");
                let what = format!("is stopped: {reason}");
                let stopped = Difference::of_topic(DifferenceKind::Stopped, name, what);
                Some(stopped.effect(Effect::Refuses).attention(Attention::Error).advice(advice))
            }
            TopicState::Mirroring => Some(missing_records(self.reason.as_ref()?).advice(format!(
                "consumers here have missed them, and maybe more; raise the source's retention or \
                 the throttle, and clear this with `ottla mirror resume {mirror} --topic {name}`"
            ))),
            TopicState::Promoted => {
                let lags = self.partitions.iter().filter_map(PartitionProgress::lag);
                let lag = lags.fold(0, u64::saturating_add);
                let what = format!("is promoted, but only the source has its last {lag} offsets");
                let advice = "move the producers that still write there, and send those records \
                              again";
                (lag > 0).then(|| missing_records(&what).advice(advice))
            }
            TopicState::Promoting => None,
        }
    }
}
