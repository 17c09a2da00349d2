//! On whose behalf a group's dead letters are written: whoever last set their topic or content.
//!
//! Dead letters disclose records, and a group may subscribe to any topic after it was configured.
//! So the owner is stored among the group's settings. At each write it needs Read on the source
//! topic and Write on the dead-letter topic.

use ottla_metadata::acl::{Operation, Resource, Subject};
pub(crate) use ottla_metadata::mirror::DEAD_LETTER_OWNER;
use ottla_metadata::{ConfigAlteration, ConfigOperation, MetadataImage};
use ottla_wire::base::Principal;

use super::{AccessControl, Attempt};

/// Makes `by` the owner if `change`, of a group's settings, sets anything about dead letters.
pub(crate) fn record_dead_letter_owner(change: &mut ConfigAlteration, by: Option<Subject<'_>>) {
    let is_ours = |key: &str| key.starts_with("errors.deadletterqueue.");
    let by = by.filter(|it| !it.principal.is_node());
    let owner = by.map(|it| format!("{} {}", it.host, it.principal.encode()));
    match change {
        ConfigAlteration::Replace(all) => {
            all.remove(DEAD_LETTER_OWNER);
            if all.keys().any(|key| is_ours(key)) {
                all.extend(owner.map(|owner| (DEAD_LETTER_OWNER.to_owned(), owner)));
            }
        }
        ConfigAlteration::Incremental(all) => {
            all.retain(|(key, _)| key != DEAD_LETTER_OWNER);
            if all.iter().any(|(key, how)| is_ours(key) && *how != ConfigOperation::Delete) {
                let how = owner.map_or(ConfigOperation::Delete, ConfigOperation::Set);
                all.push((DEAD_LETTER_OWNER.to_owned(), how));
            } else if all.iter().any(|(key, _)| key == ottla_config::DEAD_LETTER_TOPIC) {
                all.push((DEAD_LETTER_OWNER.to_owned(), ConfigOperation::Delete));
            }
        }
    }
}

/// A value of [`DEAD_LETTER_OWNER`] as people read it: without the digests of the owner's groups.
pub(crate) fn owner_name(owner: &str) -> String {
    let parts = owner.split_once(' ').and_then(|(host, it)| Some((host, Principal::decode(it)?)));
    parts.map_or_else(|| owner.to_owned(), |(host, principal)| format!("{host} {principal}"))
}

impl AccessControl {
    /// Whether `owner`, a value of [`DEAD_LETTER_OWNER`], may perform `operation` on `topic`.
    pub(crate) fn owner_may(
        &self,
        image: &MetadataImage,
        owner: &str,
        operation: Operation,
        topic: &str,
    ) -> bool {
        let (host, principal) = owner.split_once(' ').unwrap_or_default();
        let (Ok(host), Some(principal)) = (host.parse(), Principal::decode(principal)) else {
            return false;
        };
        let subject = Subject { principal: &principal, host };
        let resource = Resource::topic(topic);
        self.decide(image, Attempt { subject, operation, resource }).is_allowed()
    }
}
