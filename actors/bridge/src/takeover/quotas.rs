//! Translates Kafka's client quotas. Either all of them carry over, or the takeover is refused.

use kafka_protocol::messages::alter_client_quotas_request::{EntityData, EntryData, OpData};
use kafka_protocol::protocol::StrBytes;
use ottla_metadata::ClientQuotaRecord;
use ottla_metadata::quota::read_quota_alteration;

use super::broker::KafkaBroker;
use super::outcome::{Takeover, listed};
use super::snapshot::Snapshot;
use super::users::{KEY_PREFIX, config, url_decoded};

/// The name of the znode that holds the defaults of an entity type.
const DEFAULT: &str = "<default>";
const DEFAULT_CLIENT: &str = "/config/clients/<default>";

pub(super) fn read(
    tree: &Snapshot,
    broker: &KafkaBroker,
    plan: &mut Takeover,
) -> Vec<ClientQuotaRecord> {
    let (mut quotas, mut skipped) = (Vec::new(), Vec::new());
    for path in tree.quota_entities() {
        let config = config(tree, &path);
        for (key, value) in config.iter().filter(|(key, _)| !key.starts_with(KEY_PREFIX)) {
            match parse(&path, key, value) {
                Some(found) => quotas.extend(found),
                None => skipped.push(format!("{key} in {path}")),
            }
        }
    }
    // Kafka before 3.0 applies these to each client id that has no other quota.
    let stored = config(tree, DEFAULT_CLIENT);
    for (key, value) in broker.default_quotas.iter().filter(|it| !stored.contains_key(it.0)) {
        let setting = format!("quota.{}.default={value}", key.trim_end_matches("_byte_rate"));
        match parse(DEFAULT_CLIENT, key, value) {
            Some(found) => {
                quotas.extend(found);
                plan.summary.push(format!("{setting} becomes the default {key} of client ids."));
            }
            None => skipped.push(setting),
        }
    }
    if !quotas.is_empty() {
        plan.summary.push(format!(
            "{} quota(s) are imported. From now on, change them with --bootstrap-server: their \
             znodes have no effect.",
            quotas.len()
        ));
    }
    if !skipped.is_empty() {
        plan.refusals.push(format!(
            "these quotas are invalid or not supported: {}; remove them with Kafka's \
             kafka-configs.sh, or delete their znodes",
            listed(skipped)
        ));
    }
    quotas
}

/// Validates one quota as a request to set it. `path` is like `/config/users/a/clients/b`.
fn parse(path: &str, key: &str, value: &str) -> Option<Vec<ClientQuotaRecord>> {
    let segments: Vec<_> = path.split('/').skip(2).collect();
    let entity = segments.as_chunks().0.iter().map(|[kind, name]| {
        let kind = match *kind {
            "users" => "user",
            "clients" => "client-id",
            _ => return None,
        };
        let name = if *name == DEFAULT { None } else { Some(url_decoded(name)?) };
        let part = EntityData::default().with_entity_type(StrBytes::from_static_str(kind));
        Some(part.with_entity_name(name.map(StrBytes::from_string)))
    });
    let quota = OpData::default().with_key(StrBytes::from_string(key.to_owned()));
    let entry = EntryData::default()
        .with_entity(entity.collect::<Option<_>>()?)
        .with_ops(vec![quota.with_value(value.trim().parse().ok()?)]);
    read_quota_alteration(&entry).ok()
}
