//! A mirror's lag and problems, as `ottla mirror status`, `doctor` and the console show them.

use std::collections::BTreeMap;

use ottla_log::storage::check::Severity;
use ottla_metadata::mirror::{
    Attention, MirrorState, MirrorStatus, PartitionProgress, TopicState, TopicStatus,
};
use serde::Serialize;
use utoipa::ToSchema;

use crate::doctor::{self, Finding, Section};
use crate::hidden::{Hidden, PLACEHOLDER};

/// Records or group offsets that are further behind than this get a warning.
const MAX_LAG_SECONDS: f64 = 300.0;

/// A mirror of another cluster. An unknown figure is null, never 0.
#[derive(Debug, Serialize, ToSchema)]
pub struct Mirror {
    /// Its name.
    pub name: String,
    /// `running`, `paused` or `promoted`.
    pub state: &'static str,
    /// The bootstrap servers of the source.
    pub from: String,
    /// The cluster id of the source.
    pub source_cluster_id: String,
    /// The most bytes per second that it fetches.
    pub throttle: Option<u64>,
    /// The number of offsets that remain to be copied.
    pub lag: Option<u64>,
    /// How far its slowest partition is behind.
    pub lag_seconds: Option<f64>,
    /// The groups whose offsets it copies.
    pub groups: Vec<String>,
    /// How long ago the copied group offsets were read from the source.
    pub group_offsets_age_seconds: Option<f64>,
    /// Its topics, by name.
    pub topics: Vec<MirrorTopic>,
    /// What needs attention.
    pub findings: Vec<Finding>,
}

/// A topic of a mirror.
#[derive(Debug, Serialize, ToSchema)]
pub struct MirrorTopic {
    /// Its name.
    pub name: String,
    /// `mirroring`, `stopped`, `promoting` or `promoted`.
    pub state: &'static str,
    /// The number of offsets that only the source has.
    pub lag: Option<u64>,
    /// How far its slowest partition is behind.
    pub lag_seconds: Option<f64>,
    /// Its partitions.
    pub partitions: Vec<MirrorPartition>,
}

/// A partition of a mirror.
#[derive(Debug, Serialize, ToSchema)]
pub struct MirrorPartition {
    partition: i32,
    /// The high watermark of the source, as last seen.
    source_end: Option<i64>,
    /// The offset up to which it is copied. It stays there after a promotion.
    copied_end: Option<i64>,
    lag: Option<u64>,
    lag_seconds: Option<f64>,
    /// Why it makes no progress at present.
    error: Option<String>,
}

fn seconds(ms: u64) -> f64 {
    ms as f64 / 1000.0
}

fn total_lag<'a>(mut partitions: impl Iterator<Item = &'a PartitionProgress>) -> Option<u64> {
    partitions.try_fold(0_u64, |sum, it| sum.checked_add(it.lag()?))
}

fn longest_lag<'a>(mut partitions: impl Iterator<Item = &'a PartitionProgress>) -> Option<f64> {
    partitions.try_fold(0_u64, |longest, it| Some(longest.max(it.lag_ms?))).map(seconds)
}

impl From<&TopicStatus> for MirrorTopic {
    fn from(topic: &TopicStatus) -> Self {
        let partitions = topic.partitions.iter().map(|it| MirrorPartition {
            partition: it.partition,
            source_end: it.source_end,
            copied_end: it.local_end,
            lag: it.lag(),
            lag_seconds: it.lag_ms.map(seconds),
            error: it.error.clone(),
        });
        Self {
            name: topic.name.clone(),
            state: match topic.state {
                TopicState::Mirroring => "mirroring",
                TopicState::Stopped => "stopped",
                TopicState::Promoting => "promoting",
                TopicState::Promoted => "promoted",
            },
            lag: total_lag(topic.partitions.iter()),
            lag_seconds: longest_lag(topic.partitions.iter()),
            partitions: partitions.collect(),
        }
    }
}

/// The partitions of the topics that are not promoted.
fn copies(status: &MirrorStatus) -> impl Iterator<Item = &PartitionProgress> {
    status.topics.iter().filter(|it| it.state.is_copy()).flat_map(|it| &it.partitions)
}

impl From<MirrorStatus> for Mirror {
    fn from(status: MirrorStatus) -> Self {
        let mut section = Section::default();
        check_mirror(&status, &mut section);
        check_differences(&status, &mut section);
        check_partitions(&status, &mut section);
        let lag = total_lag(copies(&status));
        let lag_seconds = longest_lag(copies(&status));
        Self {
            name: status.name,
            state: match status.state {
                MirrorState::Running => "running",
                MirrorState::Paused => "paused",
                MirrorState::Promoted => "promoted",
            },
            from: status.options.from,
            source_cluster_id: status.source_cluster_id,
            throttle: status.options.throttle,
            lag,
            lag_seconds,
            groups: status.groups,
            group_offsets_age_seconds: status.group_offsets_age_ms.map(seconds),
            topics: status.topics.iter().map(MirrorTopic::from).collect(),
            findings: section.findings,
        }
    }
}

impl Mirror {
    /// Masks the names of hidden topics and groups. Their figures stay.
    #[must_use]
    pub fn masked(mut self, hidden: &Hidden) -> Self {
        for MirrorTopic { name, partitions, .. } in &mut self.topics {
            hidden.mask(partitions.iter_mut().flat_map(|it| &mut it.error).chain([name]));
        }
        for id in self.groups.iter_mut().filter(|id| hidden.has_group(id)) {
            PLACEHOLDER.clone_into(id);
        }
        doctor::mask(hidden, &mut self.findings);
        self
    }
}

fn check_mirror(status: &MirrorStatus, section: &mut Section) {
    let name = &status.name;
    let place = &format!("mirror {name}");
    match status.state {
        MirrorState::Paused => {
            let what = "is paused, while the source's retention goes on";
            let advice = format!("`ottla mirror resume {name}` continues it");
            section.add(Severity::Warning, place, what, advice);
        }
        // Its source may well be switched off, so errors are expected.
        MirrorState::Promoted => {
            let advice = format!("once no client uses the source, `ottla mirror delete {name}`");
            section.add(Severity::Note, place, "is promoted", advice);
        }
        MirrorState::Running => {
            for error in &status.errors {
                let advice = format!(
                    "it retries by itself; `ottla mirror update {name}` changes its address or \
                     login"
                );
                section.add(Severity::Error, place, error, advice);
            }
            let is_late = |behind: &f64| *behind > MAX_LAG_SECONDS;
            if let Some(lag) = longest_lag(copies(status)).filter(is_late) {
                let advice = "unless it is catching up, check its throttle and the source's quotas";
                section.add(Severity::Warning, place, format!("is {lag:.0} s behind"), advice);
            } else if let Some(age) = status.group_offsets_age_ms.map(seconds).filter(is_late) {
                let what = format!("its group offsets are {age:.0} s old");
                let advice = "they wait for the topics that are catching up";
                section.add(Severity::Warning, place, what, advice);
            }
        }
    }
}

fn check_differences(status: &MirrorStatus, section: &mut Section) {
    for difference in status.all_differences() {
        let severity = match difference.attention {
            Attention::None => continue,
            Attention::Note => Severity::Note,
            Attention::Warning => Severity::Warning,
            Attention::Error => Severity::Error,
        };
        section.add(severity, difference.place, difference.what, difference.advice);
    }
}

/// Reports each error of the fetchers once, since one cause often affects all partitions.
fn check_partitions(status: &MirrorStatus, section: &mut Section) {
    let fetched = status.topics.iter().filter(|it| it.state == TopicState::Mirroring);
    let mut by_error: BTreeMap<&str, Vec<&PartitionProgress>> = BTreeMap::new();
    for partition in fetched.flat_map(|it| &it.partitions) {
        if let Some(error) = &partition.error {
            by_error.entry(error).or_default().push(partition);
        }
    }
    for (error, partitions) in by_error {
        let Some((first, others)) = partitions.split_first() else { continue };
        let mut place = format!("{}-{}", first.topic, first.partition);
        if !others.is_empty() {
            place += &format!(" and {} more", others.len());
        }
        section.add(Severity::Warning, place, format!("not copied at present: {error}"), "");
    }
}
