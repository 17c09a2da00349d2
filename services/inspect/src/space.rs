//! Tells how much disk space a trim or a size limit frees. Both delete only whole segments.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::future::join_all;
use ottla_client::Admin;
use ottla_client::admin::{ConfigEntry, ResourceKind};
use ottla_metadata::reports::{HealthRequest, ReportedSpace};
use ottla_wire::base::{Offset, TopicPartition};
use tokio::time::timeout;

use crate::uncommitted::UncommittedTails;
use crate::{Error, problems, waiting_jobs};

/// The name of the obstacle to a trim that would delete records on a full disk in vain.
pub const FREES_NOTHING: &str = "frees-nothing";

/// How long to wait for a broker, which may be down without being fenced yet.
pub(crate) const LOOKUP_TIMEOUT: Duration = Duration::from_secs(3);

/// The settings that [`oversized_segments`] reads.
pub(crate) const SIZE_KEYS: [&str; 3] = ["retention.bytes", "segment.bytes", "cleanup.policy"];

/// What a trim frees in each replica that responds.
#[derive(Debug)]
pub struct TrimSpace {
    /// The reports, each with the index of its partition.
    replicas: Vec<(i32, ReportedSpace)>,
}

/// A trim of one partition that frees space on a full disk.
#[derive(Debug, PartialEq, Eq)]
struct HelpfulTrim {
    /// The partition's index.
    partition: i32,
    /// Its new log start offset.
    start: Offset,
    /// The bytes that this frees on that disk.
    bytes: u64,
    /// Whether the segment ends above the high watermark, so that it cannot be deleted yet.
    is_uncommitted: bool,
}

/// Like [`TrimSpace::check`], for deleting the records below `before`. As in DeleteRecords, -1
/// stands for the high watermark.
///
/// # Errors
/// That of [`waiting_jobs::check`], or that of [`TrimSpace::check`], unless another of the topics
/// frees space on a full disk.
pub async fn check_trim(
    admin: &Admin,
    before: &BTreeMap<TopicPartition, Offset>,
    ignored: &[&str],
) -> Result<(), Error> {
    waiting_jobs::check(admin, before, ignored).await?;
    let mut by_topic = BTreeMap::<&str, BTreeMap<_, _>>::new();
    for (at, offset) in before {
        by_topic.entry(&at.topic).or_default().insert(at.partition, *offset);
    }
    let mut verdict = Ok(());
    for (topic, mut starts) in by_topic {
        let tails = UncommittedTails::find(admin, topic).await;
        for (partition, start) in starts.iter_mut().filter(|(_, start)| start.0 == -1) {
            *start = tails.high_watermark(*partition).unwrap_or(Offset(i64::MAX));
        }
        let Some(space) = TrimSpace::measure(admin, topic, &starts).await else { continue };
        if space.relieves_full_disk() {
            return Ok(());
        }
        verdict = verdict.and_then(|()| space.check(topic, &tails, ignored));
    }
    verdict
}

impl TrimSpace {
    /// Asks the replicas about new log `starts`, by partition. `None` if none of them tells.
    pub async fn measure(
        admin: &Admin,
        topic: &str,
        starts: &BTreeMap<i32, Offset>,
    ) -> Option<Self> {
        let mut topics = admin.list_topics().await.ok()?.into_iter();
        let found = topics.find(|it| it.name.as_ref().is_some_and(|it| it.as_str() == topic))?;
        let mut by_broker = BTreeMap::<i32, Vec<_>>::new();
        for partition in &found.partitions {
            let Some(start) = starts.get(&partition.partition_index) else { continue };
            let replicas = partition.replica_nodes.iter();
            for id in replicas.filter(|id| !partition.offline_replicas.contains(id)) {
                by_broker.entry(id.0).or_default().push((partition.partition_index, *start));
            }
        }
        let pages = by_broker
            .iter()
            .flat_map(|(id, all)| all.chunks(HealthRequest::MAX_PARTITIONS).map(|it| (*id, it)));
        let each = Vec::from_iter(pages).into_iter().map(|(id, page)| async move {
            let request = HealthRequest::Space { topic: topic.to_owned(), starts: page.to_vec() };
            let response = timeout(LOOKUP_TIMEOUT, problems::ask(admin, id, &request)).await;
            let reports: Vec<Option<ReportedSpace>> = response.ok()?.ok()??;
            let known = page.iter().zip(reports).filter_map(|(at, it)| Some((at.0, it?)));
            Some(Vec::from_iter(known))
        });
        let replicas = Vec::from_iter(join_all(each).await.into_iter().flatten().flatten());
        (!replicas.is_empty()).then_some(Self { replicas })
    }

    /// The freed bytes of each partition, in all of its replicas together.
    pub fn freed_bytes(&self) -> BTreeMap<i32, u64> {
        let mut freed = BTreeMap::new();
        for (partition, report) in &self.replicas {
            *freed.entry(*partition).or_default() += report.freed_bytes;
        }
        freed
    }

    /// Checks that the trim is of use on the full disks, if there are any.
    ///
    /// # Errors
    /// It frees nothing there. The obstacle names a trim that does.
    pub fn check(
        &self,
        topic: &str,
        tails: &UncommittedTails,
        ignored: &[&str],
    ) -> Result<(), Error> {
        let Some(helpful) = self.helpful_trim(tails) else { return Ok(()) };
        let HelpfulTrim { partition, start, bytes, is_uncommitted } = helpful;
        let cause = match is_uncommitted {
            true => format!(
                "the oldest segments end in records that too few in-sync replicas have. To commit \
                 those, run `ottla configs --alter --topic {topic} --add-config \
                 min.insync.replicas=1`, set the value back, and trim again"
            ),
            false => format!(
                "only whole segments are deleted. `ottla trim {topic} --partition {partition} \
                 --offset {start}` deletes more records and frees {bytes} bytes"
            ),
        };
        let why = format!(
            "{topic} was not trimmed: a disk is full, and this trim frees nothing on it, because \
             {cause}"
        );
        Error::obstacle(FREES_NOTHING, why, ignored)
    }

    fn relieves_full_disk(&self) -> bool {
        self.replicas.iter().any(|(_, it)| it.is_disk_full && it.freed_bytes > 0)
    }

    /// If the trim frees nothing on the full disks, the one that frees their largest next segment.
    /// Partitions in which that segment is committed come first.
    fn helpful_trim(&self, tails: &UncommittedTails) -> Option<HelpfulTrim> {
        let full = || self.replicas.iter().filter(|(_, it)| it.is_disk_full);
        if self.relieves_full_disk() {
            return None;
        }
        let segments = || full().filter_map(|(partition, report)| Some((*partition, report.next?)));
        let uncommitted = segments().filter(|(partition, (end, _))| {
            tails.high_watermark(*partition).is_some_and(|committed| committed < *end)
        });
        let uncommitted = BTreeSet::from_iter(uncommitted.map(|(partition, _)| partition));
        let trims = segments().map(|(partition, (start, bytes))| HelpfulTrim {
            partition,
            start,
            bytes,
            is_uncommitted: uncommitted.contains(&partition),
        });
        trims.max_by_key(|it| (!it.is_uncommitted, it.bytes))
    }
}

/// Returns `retention.bytes` and `segment.bytes` if a partition outgrows the first, because one
/// segment is larger.
pub(crate) fn oversized_segments(settings: &[ConfigEntry]) -> Option<(i64, i64)> {
    let [limit, segment, policy] =
        SIZE_KEYS.map(|key| settings.iter().find(|it| it.name == key)?.value.as_deref());
    let (limit, segment) = (limit?.parse().ok()?, segment?.parse().ok()?);
    ((1..segment).contains(&limit) && policy?.contains("delete")).then_some((limit, segment))
}

/// The notice for a topic whose `changed` settings have left it with a size limit that it will
/// exceed.
pub async fn size_limit_notice(admin: &Admin, topic: &str, changed: &[&str]) -> Option<String> {
    changed.iter().find(|key| SIZE_KEYS.contains(key))?;
    let names = [topic.to_owned()];
    let found = admin.describe_config_keys(ResourceKind::Topic, &names, &SIZE_KEYS, false).await;
    let (limit, segment) = oversized_segments(&found.ok()?.pop()?.ok()?)?;
    Some(format!(
        "retention.bytes={limit} is below segment.bytes={segment}: retention deletes whole \
         segments, so each partition of {topic} can still grow to {segment} bytes. Lower \
         segment.bytes too"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn replica(partition: i32, freed_bytes: u64, is_disk_full: bool) -> (i32, ReportedSpace) {
        let next = Some((Offset(70), 100 + u64::from(partition.unsigned_abs())));
        (partition, ReportedSpace { freed_bytes, next, is_disk_full })
    }

    #[test]
    fn only_a_trim_that_frees_nothing_on_a_full_disk_needs_another() {
        let helpful = |replicas| TrimSpace { replicas }.helpful_trim(&UncommittedTails::default());
        assert_eq!(helpful(vec![replica(0, 0, false)]), None);
        assert_eq!(helpful(vec![replica(0, 0, true), replica(1, 5, true)]), None);
        assert_eq!(
            helpful(vec![replica(0, 0, true), replica(1, 0, true), replica(2, 5, false)]),
            Some(HelpfulTrim {
                partition: 1,
                start: Offset(70),
                bytes: 101,
                is_uncommitted: false
            })
        );
    }

    #[test]
    fn the_freed_bytes_count_every_replica() {
        let replicas = vec![replica(0, 5, false), replica(0, 7, false), replica(1, 0, false)];
        assert_eq!(TrimSpace { replicas }.freed_bytes(), [(0, 12), (1, 0)].into());
    }
}
