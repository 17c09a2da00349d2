//! Applies the rules of [`ClusterDefaults`] to the metadata.

use std::collections::BTreeMap;

use ottla_config::{ClusterDefaults, Settings, declared_defaults};
use ottla_metadata::{InternalTopic, MetadataImage, MetadataRecord, SERVICE_TOPICS};
use ottla_wire::base::BrokerId;

fn defaults_in(image: &MetadataImage) -> ClusterDefaults {
    let brokers = image.defaults_of_brokers();
    ClusterDefaults::new(brokers, image.defaults_of_controllers(), image.agreed_defaults())
}

/// The topic defaults that `node` takes from the cluster, given its static `settings`. It opens its
/// logs before it registers, so these count as declared already.
pub(crate) fn imposed_defaults(
    settings: &Settings,
    image: &MetadataImage,
    node: BrokerId,
) -> BTreeMap<String, String> {
    let declared = declared_defaults(settings);
    let mut defaults = defaults_in(image);
    defaults.register(node.0, !settings.listeners.is_empty(), &declared);
    if !image.can_agree_on_defaults() {
        // The brokers that happened to start first have not agreed on behalf of this one.
        let stored = image.agreed_defaults();
        defaults = ClusterDefaults::new(defaults.brokers, defaults.controllers, stored);
    }
    defaults.imposed_on(&declared)
}

/// Whether `broker` has registered with none of its former log directories.
fn has_new_disks(before: &MetadataImage, after: &MetadataImage, broker: BrokerId) -> bool {
    let registrations = before.broker(broker).zip(after.broker(broker));
    registrations.is_some_and(|(old, new)| old.log_dirs.iter().all(|it| !new.log_dirs.contains(it)))
}

/// The new declarations of retired brokers, if `node` was the last other one with one of their
/// values and has now `declared` another. Nobody can edit the file of a lost machine.
fn outdated_declarations(
    previous: &ClusterDefaults,
    image: &MetadataImage,
    node: i32,
    declared: &BTreeMap<String, String>,
) -> Vec<(i32, BTreeMap<String, String>)> {
    let others = previous.brokers.iter().filter(|(id, _)| **id != node);
    let (retired, in_service): (Vec<_>, Vec<_>) =
        others.partition(|(id, _)| image.is_retired(BrokerId(**id)));
    let mut ended = previous.brokers.get(&node).cloned().unwrap_or_default();
    for other in in_service.into_iter().map(|(_, it)| it).chain([declared]) {
        ended.retain(|key, value| other.get(key) != Some(&*value));
    }
    let changed = retired.into_iter().filter_map(|(id, old)| {
        let mut kept = old.clone();
        kept.retain(|key, value| ended.get(key) != Some(&*value));
        (kept != *old).then_some((*id, kept))
    });
    changed.collect()
}

/// Returns the records that update the agreed defaults when a node has `registered` or has been
/// removed, which turned the image `before` into `after`.
pub(super) fn update_agreement(
    before: &MetadataImage,
    after: &MetadataImage,
    registered: Option<BrokerId>,
) -> Vec<MetadataRecord> {
    // The agreement of a single broker is its own declaration.
    let is_alone = after.brokers().count() == 1 && after.agreed_defaults().is_empty();
    if !after.can_agree_on_defaults() || is_alone && registered.is_some() {
        return Vec::new();
    }
    let mut records = Vec::new();
    let mut defaults = defaults_in(after);
    if before.can_agree_on_defaults() {
        let ClusterDefaults { mut brokers, controllers, .. } = defaults;
        let mut previous = defaults_in(before);
        if let Some(BrokerId(node)) = registered
            && let Some(declared) = brokers.get(&node).or(controllers.get(&node)).cloned()
        {
            if has_new_disks(before, after, BrokerId(node)) {
                // Like an added broker, its replacement may lack a line by mistake.
                previous.brokers.remove(&node);
            }
            for (retired, kept) in outdated_declarations(&previous, after, node, &declared) {
                records.extend(after.replace_declaration(BrokerId(retired), &kept));
                previous.brokers.insert(retired, kept.clone());
                brokers.insert(retired, kept);
            }
            previous.register(node, brokers.contains_key(&node), &declared);
        }
        defaults = ClusterDefaults::new(brokers, controllers, previous.agreed);
    } else {
        defaults.agree_on_effective_retention();
    }
    let is_own = |name: &str| InternalTopic::find(name).is_some() || SERVICE_TOPICS.contains(&name);
    if after.topics().all(|topic| is_own(&topic.name)) {
        defaults.agree_without_records();
    }
    records.extend(after.store_agreed_defaults(&defaults.agreed));
    records
}
