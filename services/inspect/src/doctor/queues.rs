//! Reports share groups that are unused, have stalled or dropped records, and checks dead letters.

use kafka_protocol::error::ResponseError;
use ottla_client::Admin;
use ottla_client::admin::ResourceKind;
use ottla_config::DEAD_LETTER_ENABLE;
use ottla_coordinator::share_partition::Reason;
use ottla_log::storage::check::Severity;

use super::report::Section;
use crate::groups::GroupType;
use crate::lag::GroupSample;
use crate::queues::setting;
use crate::sample::Sample;
use crate::{Error, counted, now_ms};

const AUTO_CREATE: &str = "errors.deadletterqueue.auto.create.topics.enable";
/// How long dropped records are a warning, as in the alert `OttlaQueueDroppedRecords`.
const RECENT_MS: i64 = 3_600_000;
const MAX_LISTED: usize = 10;

pub(super) async fn check(admin: &Admin, sample: &Sample, section: &mut Section) {
    for (id, group) in &sample.groups {
        report_stalls(id, group, section);
        report_drops(id, group, section);
    }
    report_unused(sample, section);
    for (id, queue) in &sample.queues {
        let Some(topic) = &queue.dead_letter_topic else { continue };
        let fault = fault_of(admin, topic).await;
        if let Some(error) = &queue.dead_letter_error {
            let what = format!("cannot write dead letters, so their records stay queued: {error}");
            section.add(Severity::Error, id, what, fault.map(|it| it.remedy).unwrap_or_default());
        } else if let Some(Fault { what, remedy }) = fault {
            let what = format!("its dead-letter topic {topic} {what}");
            section.add(Severity::Warning, id, what, remedy);
        }
        if let Some(count @ 1..) = queue.dead_letters.and_then(|it| usize::try_from(it).ok()) {
            let what = format!("{topic} holds {}", counted(count, "dead letter"));
            let advice = "remove the cause, then queue them again with `ottla redrive GROUP`";
            section.add(Severity::Note, id, what, advice);
        }
    }
}

/// Share groups never expire, because that would forget which jobs are done.
fn report_unused(sample: &Sample, section: &mut Section) {
    let is_unused = |group: &GroupSample| group.kind == GroupType::Share && group.state == "Empty";
    let unused = sample.groups.iter().filter(|(_, group)| is_unused(group));
    let ids: Vec<_> = unused.map(|(id, _)| id.as_str()).collect();
    if ids.is_empty() {
        return;
    }
    let mut listed = Vec::from_iter(ids.iter().copied().take(MAX_LISTED)).join(", ");
    if ids.len() > MAX_LISTED {
        listed.push_str(&format!(" and {} more", ids.len() - MAX_LISTED));
    }
    let what = format!("{} without members: {listed}", counted(ids.len(), "share group"));
    let advice = "share groups never expire: see `ottla share-groups --list --state`, and \
                  remove an abandoned one with `ottla share-groups --delete --group GROUP`";
    section.add(Severity::Note, "queues", what, advice);
}

fn report_stalls(id: &str, group: &GroupSample, section: &mut Section) {
    let all = group.shared.values().filter_map(|it| it.statistics.as_ref());
    let count = all.filter(|it| it.is_stalled).count();
    if count == 0 {
        return;
    }
    let what = format!(
        "later records are held up in {}: too many wait for their time, key or dead letter",
        counted(count, "partition")
    );
    let advice = "look for a key whose job keeps failing, or raise ottla.share.memory.bytes, which \
                  all queues share, or ottla.share.partition.max.delayed.records";
    section.add(Severity::Warning, id, what, advice);
}

fn report_drops(id: &str, group: &GroupSample, section: &mut Section) {
    let all = || group.shared.values().filter_map(|it| it.statistics.as_ref());
    let is_recent = all().any(|it| it.dropped_at_ms > now_ms() - RECENT_MS);
    for reason in Reason::ALL {
        let count = all().map(|it| it.exits.dropped[reason as usize]).fold(0, i64::saturating_add);
        let Ok(count @ 1..) = usize::try_from(count) else { continue };
        let what = format!("has dropped {}: {}", counted(count, "record"), reason.message());
        let advice = match reason {
            Reason::Deleted => {
                "unless they were purged, the topic has a retention of its own, or the \
                 brokers one below 7 days: remove that"
            }
            _ => "set the group's errors.deadletterqueue.topic.name to keep such records",
        };
        section.add(if is_recent { Severity::Warning } else { Severity::Note }, id, what, advice);
    }
}

struct Fault {
    what: &'static str,
    remedy: String,
}

/// Finds what would make the first write to a dead-letter topic fail.
async fn fault_of(admin: &Admin, topic: &str) -> Option<Fault> {
    let is_on = |value: Option<String>| value.is_some_and(|it| it.eq_ignore_ascii_case("true"));
    let enable = format!("{DEAD_LETTER_ENABLE}=true");
    match setting(admin, ResourceKind::Topic, topic, DEAD_LETTER_ENABLE).await {
        Ok(value) => (!is_on(value)).then(|| Fault {
            what: "does not accept dead letters",
            remedy: format!("ottla configs --alter --topic {topic} --add-config {enable}"),
        }),
        Err(Error::Refused(it)) if it.error == ResponseError::UnknownTopicOrPartition => {
            let broker =
                admin.describe_cluster().await.ok()?.brokers.first()?.broker_id.0.to_string();
            let creates = setting(admin, ResourceKind::Broker, &broker, AUTO_CREATE).await;
            (!creates.is_ok_and(is_on)).then(|| Fault {
                what: "does not exist",
                remedy: format!("ottla topics --create --topic {topic} --config {enable}"),
            })
        }
        Err(_) => None,
    }
}
