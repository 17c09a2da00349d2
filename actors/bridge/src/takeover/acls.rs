//! Translates Kafka's ACLs. Either all of them carry over and are enforced, or the takeover is
//! refused.

use std::collections::BTreeMap;

use ottla_metadata::acl::{Acl, Operation, PatternType, Permission, ResourceKind};
use ottla_wire::base::TopicId;

use super::broker::KafkaBroker;
use super::outcome::{Takeover, listed};
use super::snapshot::{ACLS, Snapshot};
use crate::layout::child;

pub(super) fn read(
    tree: &Snapshot,
    broker: &KafkaBroker,
    plan: &mut Takeover,
) -> BTreeMap<TopicId, Acl> {
    let (mut acls, mut paths, mut invalid) = (Vec::new(), Vec::new(), Vec::new());
    for (root, pattern) in ACLS.into_iter().zip([PatternType::Literal, PatternType::Prefixed]) {
        for kind in tree.children(root) {
            let parent = child(root, kind);
            for name in tree.children(&parent) {
                let path = child(&parent, name);
                match parse(&tree.json(&path), kind, name, pattern) {
                    Some(found) => acls.extend(found),
                    None => invalid.push(path.clone()),
                }
                paths.push(path);
            }
        }
    }
    if paths.is_empty() {
        return BTreeMap::new();
    }
    if !broker.has_authorizer {
        plan.refusals.push(format!(
            "Ottla would not enforce Kafka's ACLs in {}: set authorizer.class.name or, if every \
             client may have full access, remove them with Kafka's kafka-acls.sh or with `ottla \
             zookeeper-shell`",
            listed(paths)
        ));
    } else if !invalid.is_empty() {
        plan.refusals.push(format!(
            "the ACLs in {} are invalid: restore or delete these znodes",
            listed(invalid)
        ));
    } else {
        plan.summary.push(format!(
            "{} ACL(s) are imported. From now on, change them with --bootstrap-server: their \
             znodes have no effect.",
            acls.len()
        ));
    }
    acls.into_iter().map(|acl| ((broker.new_id)(), acl)).collect()
}

/// Parses the znode of one resource pattern; `None` if any part of it is invalid.
fn parse(
    znode: &serde_json::Value,
    kind: &str,
    name: &str,
    pattern: PatternType,
) -> Option<Vec<Acl>> {
    let entries = znode["acls"].as_array()?.iter().map(|entry| {
        Some(Acl {
            kind: ResourceKind::from_name(kind)?,
            name: name.to_owned(),
            pattern,
            principal: entry["principal"].as_str()?.to_owned(),
            host: entry["host"].as_str()?.to_owned(),
            operation: Operation::from_name(entry["operation"].as_str()?)?,
            permission: Permission::from_name(entry["permissionType"].as_str()?)?,
        })
    });
    entries.collect()
}
