//! Translates Kafka's SCRAM credentials. Either all of them carry over, or the takeover is refused.

use ottla_metadata::{ScramChange, StoredCredential};
use ottla_sasl::{ScramCredential, ScramMechanism};
use percent_encoding::percent_decode_str;

use super::broker::KafkaBroker;
use super::outcome::{Takeover, listed};
use super::snapshot::{Snapshot, USERS};
use crate::layout::{self, Config, child};

/// The start of the keys that hold credentials. A user's other keys are quotas.
pub(super) const KEY_PREFIX: &str = "SCRAM-";

pub(super) fn read(tree: &Snapshot, broker: &KafkaBroker, plan: &mut Takeover) -> Vec<ScramChange> {
    let (mut credentials, mut paths, mut invalid) = (Vec::new(), Vec::new(), Vec::new());
    for name in tree.children(USERS) {
        let path = child(USERS, name);
        let mut config = config(tree, &path);
        config.retain(|key, _| key.starts_with(KEY_PREFIX));
        let parsed = config.iter().map(|(mechanism, text)| parse(name, mechanism, text));
        match parsed.collect::<Option<Vec<_>>>() {
            Some(found) => credentials.extend(found),
            None => invalid.push(path.clone()),
        }
        paths.extend((!config.is_empty()).then_some(path));
    }
    if paths.is_empty() {
        return credentials;
    }
    if !broker.has_sasl {
        plan.refusals.push(format!(
            "Ottla would not enforce Kafka's SCRAM credentials in {}: give a listener a SASL \
             protocol or, if clients need not log in, remove them with Kafka's kafka-configs.sh or \
             with `ottla zookeeper-shell`",
            listed(paths)
        ));
    } else if !invalid.is_empty() {
        plan.refusals.push(format!(
            "the SCRAM credentials in {} are invalid: set them again with Kafka's \
             kafka-configs.sh, or delete these znodes",
            listed(invalid)
        ));
    } else {
        plan.summary.push(format!(
            "{} SCRAM user(s) are imported. From now on, change them with --bootstrap-server: \
             their znodes have no effect.",
            paths.len()
        ));
    }
    credentials
}

/// Refuses znodes of users and clients that cannot be parsed. An empty one is only a parent.
pub(super) fn check_readable(tree: &Snapshot, plan: &mut Takeover) {
    let is_invalid = |data: &[u8]| !data.is_empty() && layout::parse_config(data).is_none();
    let mut paths = tree.quota_entities();
    paths.retain(|path| tree.data(path).is_some_and(is_invalid));
    if !paths.is_empty() {
        plan.refusals.push(format!(
            "{}: invalid, and may have held credentials or quotas: restore or delete these znodes",
            listed(paths)
        ));
    }
}

pub(super) fn config(tree: &Snapshot, path: &str) -> Config {
    tree.data(path).and_then(layout::parse_config).unwrap_or_default()
}

fn parse(znode: &str, mechanism: &str, text: &str) -> Option<ScramChange> {
    let ScramCredential { salt, stored_key, server_key, iterations } =
        ScramCredential::from_znode(text)?;
    Some(ScramChange {
        user: url_decoded(znode)?,
        mechanism: ScramMechanism::from_name(mechanism)?.code(),
        credential: Some(StoredCredential { salt, stored_key, server_key, iterations }),
    })
}

/// Kafka URL-encodes a user name or a client id to make it the name of a znode.
pub(super) fn url_decoded(name: &str) -> Option<String> {
    Some(percent_decode_str(&name.replace('+', " ")).decode_utf8().ok()?.into_owned())
}
