//! Keeps the settings of share groups up with their sources.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::{MirrorOutcome, MirrorRecord, SkippedTopic};
use crate::alter_configs::check_values;
use crate::codec::{CodecError, Reader, Writer};
use crate::{
    ApiError, ConfigRecord, ConfigResource, Decision, DecisionContext, MetadataImage,
    MetadataRecord, ResourceType,
};

/// The group key with the address and principal on whose behalf dead letters are written. Clients
/// cannot set it. It is absent if no ACL restricted whoever set the dead letters up.
pub const DEAD_LETTER_OWNER: &str = "ottla.share.dead.letter.owner";

/// The settings of a share group in a mirror's source. Only their changes are applied, so local
/// ones last.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct QueueSettings {
    /// The mirror's name.
    pub mirror: String,
    /// The group id.
    pub group: String,
    /// The settings that are not at their defaults.
    pub settings: BTreeMap<String, String>,
}

impl QueueSettings {
    /// Whether `image` has applied them.
    #[must_use]
    pub fn is_synced(&self, image: &MetadataImage) -> bool {
        let known = image.mirrors.queues.get(&self.key());
        known.map_or(self.settings.is_empty(), |it| it.settings == self.settings)
    }

    pub(super) fn key(&self) -> (String, String) {
        (self.mirror.clone(), self.group.clone())
    }

    pub(super) fn encode(&self, w: &mut Writer) {
        w.string(&self.mirror);
        w.string(&self.group);
        super::codec::write_settings(w, &self.settings);
    }

    pub(super) fn decode(r: &mut Reader<'_>) -> Result<Self, CodecError> {
        Ok(Self {
            mirror: r.string()?,
            group: r.string()?,
            settings: super::codec::read_settings(r)?,
        })
    }
}

/// Applies what has changed in the source. Each rejected setting is listed under the group's name,
/// and is tried again the next time.
pub(super) fn sync(
    context: &DecisionContext<'_>,
    source: &QueueSettings,
) -> Decision<MirrorOutcome> {
    let image = context.image;
    let mut decision = Decision { records: Vec::new(), response: MirrorOutcome::default() };
    if image.mirror(&source.mirror).is_none() {
        return decision;
    }
    let resource = ConfigResource { kind: ResourceType::Group, name: source.group.clone() };
    let existing = image.group_config(&source.group);
    let check = |keys: &[&String]| -> Result<(), ApiError> {
        let settings = with_changes(&existing, source, keys);
        check_values(settings.values().map(String::as_str))?;
        context.rules.validate(&resource, &settings, &existing)?;
        context.rules.check_supported(image, &resource, &settings)
    };
    let known = image.mirrors.queues.get(&source.key()).map(|it| it.settings.clone());
    let known = known.unwrap_or_default();
    let keys: BTreeSet<_> = known.keys().chain(source.settings.keys()).collect();
    let has_changed = |key: &&String| known.get(*key) != source.settings.get(*key);
    let mut accepted: Vec<&String> = keys.into_iter().filter(has_changed).collect();
    if check(&accepted).is_err() {
        for key in std::mem::take(&mut accepted) {
            accepted.push(key);
            if let Err(error) = check(&accepted) {
                accepted.pop();
                decision.response.skipped.push(SkippedTopic {
                    name: source.group.clone(),
                    reason: format!("its setting {key} is not copied: {error}"),
                    is_error: true,
                });
            }
        }
    }
    decision.records.extend(accepted.iter().map(|key| {
        MetadataRecord::Config(ConfigRecord {
            resource_type: ResourceType::Group.code(),
            resource_name: source.group.clone(),
            name: String::clone(key),
            value: source.settings.get(*key).cloned(),
        })
    }));
    if !accepted.is_empty() {
        let settings = with_changes(&known, source, &accepted);
        let copied = Arc::new(QueueSettings { settings, ..source.clone() });
        decision.records.push(MetadataRecord::Mirror(MirrorRecord::Queue(copied)));
    }
    decision
}

/// Returns `settings` with the source's values for `keys`.
fn with_changes(
    settings: &BTreeMap<String, String>,
    source: &QueueSettings,
    keys: &[&String],
) -> BTreeMap<String, String> {
    let mut changed = settings.clone();
    for &key in keys {
        match source.settings.get(key) {
            Some(value) => changed.insert(key.clone(), value.clone()),
            None => changed.remove(key),
        };
    }
    changed
}
