//! Reads a compacted topic of one partition from its start to its end.

use bytes::Bytes;
use kafka_protocol::messages::metadata_response::MetadataResponseTopic;
use ottla_client::admin::OffsetSpec;
use ottla_client::{Admin, IsolationLevel, TopicPartition};
use ottla_log::storage::check::Severity;

use super::report::Section;
use crate::hidden::is_denial;

const FETCH_BYTES: i32 = 1 << 20;
const MAX_FETCHES: usize = 64;

/// The caller may describe the topic, but not read it.
pub(super) struct Denied;

/// The section `title` of a check that was [`Denied`] its `topic`.
pub(super) fn not_checked(title: &str, topic: &str) -> Section {
    let mut section = Section::new(title);
    section.summary = "not checked".to_owned();
    section.add(Severity::Note, "cluster", format!("this check needs Read on {topic}"), "");
    section
}

/// Calls `apply` with each offset, key and value. `None` if the topic is absent, or a failure keeps
/// it from being read to its end.
pub(super) async fn replay(
    admin: &Admin,
    name: &str,
    mut apply: impl FnMut(i64, Bytes, Option<Bytes>),
) -> Option<Result<MetadataResponseTopic, Denied>> {
    let mut topics = admin.list_topics().await.ok()?.into_iter();
    let topic = topics.find(|it| it.name.as_ref().is_some_and(|it| it.as_str() == name))?;
    topic.partitions.first().filter(|it| it.leader_id.0 >= 0)?;
    let partition = TopicPartition::new(name, 0);
    let (mut next, _) = admin.offset(&partition, OffsetSpec::Earliest).await.ok()??;
    let (end, _) = admin.offset(&partition, OffsetSpec::Latest).await.ok()??;
    for _ in 0..MAX_FETCHES {
        let fetched = admin.fetch(&partition, next, FETCH_BYTES, IsolationLevel::ReadUncommitted);
        let mut records = match fetched.await {
            Err(error) if is_denial(&error) => return Some(Err(Denied)),
            fetched => fetched.ok()?,
        };
        for record in &mut records {
            let record = record.ok()?;
            apply(record.offset.0, record.key.unwrap_or_default(), record.value);
        }
        next = records.next_offset();
        if next >= end {
            return Some(Ok(topic));
        }
    }
    None
}
