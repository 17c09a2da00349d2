//! Checks that share groups can write their dead letters, and reports those that wait.

use kafka_protocol::error::ResponseError;
use ottla_client::Admin;
use ottla_client::admin::ResourceKind;
use ottla_config::DEAD_LETTER_ENABLE;
use ottla_log::storage::check::Severity;

use super::report::Section;
use crate::queues::setting;
use crate::sample::Sample;
use crate::{Error, counted};

const AUTO_CREATE: &str = "errors.deadletterqueue.auto.create.topics.enable";

pub(super) async fn check(admin: &Admin, sample: &Sample, section: &mut Section) {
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
