//! Checks that the schema registry serves all schemas of its topic, and cannot lose any.

use bytes::Bytes;
use ottla_client::Admin;
use ottla_client::admin::{ConfigEntry, ResourceKind};
use ottla_log::storage::check::Severity;
use ottla_registry::{Audit, Skipped};

use super::replay::{not_checked, replay};
use super::report::Section;
use super::topics::value_of;
use crate::counted;

const TOPIC: &str = "_schemas";
const TITLE: &str = "schemas";
const MAX_LISTED: usize = 10;

/// `None` if the topic does not exist or is unavailable.
pub(super) async fn check(admin: &Admin) -> Option<Section> {
    let mut audit = Audit::default();
    let apply = |offset, key: Bytes, value: Option<Bytes>| {
        audit.add(offset, &key, &value.unwrap_or_default())
    };
    let Ok(topic) = replay(admin, TOPIC, apply).await? else {
        return Some(not_checked(TITLE, TOPIC));
    };
    let mut section = Section::new(TITLE);
    section.summary =
        format!("{}, {} skipped", counted(audit.versions(), "version"), audit.skipped().count());
    audit.skipped().take(MAX_LISTED).for_each(|skipped| report(skipped, &mut section));
    for subject in audit.with_ambiguous_indexes().take(MAX_LISTED) {
        let what = "has a map field before a nested Protobuf message, so clients may read a \
                    record of a nested message as another type; top-level messages are safe";
        let advice = "declare nested messages before map fields, register that file with `ottla \
                      schemas register`, and generate the producers' code from it";
        section.add(Severity::Warning, format!("subject {subject:?}"), what, advice);
    }
    if topic.partitions.len() > 1 {
        let what = "has several partitions, so its records have no order";
        section.add(Severity::Error, TOPIC, what, "copy the schemas into a topic with one");
    }
    let described = admin.describe_configs(ResourceKind::Topic, &[TOPIC.to_owned()], false).await;
    if let Some(Ok(settings)) = described.unwrap_or_default().first() {
        check_durability(settings, topic.partitions.first()?.replica_nodes.len(), &mut section);
    }
    Some(section)
}

fn report(skipped: &Skipped, section: &mut Section) {
    let Skipped { offset, subject, version, id, reason, meant_for } = skipped;
    let may_have_lost_race = meant_for.is_some_and(|meant| meant < *offset);
    let severity = if may_have_lost_race { Severity::Warning } else { Severity::Error };
    let what =
        format!("version {version} of {subject:?}, with the id {id}, is not served: {reason}");
    let advice = match meant_for {
        Some(_) => "if this is a copy with other offsets, run `ottla schemas import` on its source",
        None => "stop other writers of the topic, and register the schema again",
    };
    section.add(severity, format!("{TOPIC} at offset {offset}"), what, advice);
}

fn check_durability(settings: &[ConfigEntry], replicas: usize, section: &mut Section) {
    let value = |name| value_of(settings, name).unwrap_or_default();
    let needed = [
        ("cleanup.policy=compact", value("cleanup.policy").contains("delete")),
        ("flush.messages=1", value("flush.messages") != "1"),
        ("min.insync.replicas=2", replicas >= 3 && value("min.insync.replicas") == "1"),
        ("unclean.leader.election.enable=false", value("unclean.leader.election.enable") == "true"),
    ];
    let changes: Vec<_> =
        needed.into_iter().filter_map(|(change, is_needed)| is_needed.then_some(change)).collect();
    if !changes.is_empty() {
        let what = "can lose a schema, whose id would then be assigned to another";
        let advice =
            format!("ottla configs --alter --topic {TOPIC} --add-config {}", changes.join(","));
        section.add(Severity::Warning, TOPIC, what, advice);
    }
}
