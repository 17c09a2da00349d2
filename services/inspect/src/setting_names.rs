//! Recognizes the names that are no setting of a topic, a group or a broker.

use ottla_client::Admin;
use ottla_client::admin::ResourceKind;
use ottla_config::{
    Scope, closest, lookup, meant_broker_key, resource_definitions, topic_definitions,
};

use crate::Error;

/// Fails if one of `keys` is no setting of the topic or group `name`. Brokers silently accept its
/// deletion, so a typo would leave the intended setting in place.
pub async fn check_deleted(
    admin: &Admin,
    resource: ResourceKind,
    name: &str,
    keys: &[String],
) -> Result<(), Error> {
    for (key, refusal) in keys.iter().filter_map(|key| Some((key, unknown(resource, key)?))) {
        let found = admin.describe_configs(resource, &[name.to_owned()], false).await?;
        if !found.into_iter().flatten().flatten().any(|it| it.name == *key) {
            return Err(Error::Invalid(format!("nothing was changed: {refusal}")));
        }
    }
    Ok(())
}

/// Fails if one of `keys` looks like a misspelt broker setting. Brokers store any key, because it
/// may belong to a plug-in.
pub fn check_broker_keys<'a>(mut keys: impl Iterator<Item = &'a String>) -> Result<(), Error> {
    match keys.find_map(|key| Some((key, meant_broker_key(key)?))) {
        Some((key, meant)) => Err(Error::Invalid(format!(
            "nothing was changed: brokers have no setting {key}; did you mean {meant}?"
        ))),
        None => Ok(()),
    }
}

/// The warning for `key`, if `resource` has no such setting.
pub fn unknown(resource: ResourceKind, key: &str) -> Option<String> {
    let (scope, kind, other, option) = match resource {
        ResourceKind::Topic => (Scope::Topic, "topics", Scope::Group, "--group"),
        ResourceKind::Group => (Scope::Group, "groups", Scope::Topic, "--topic"),
        _ => return None,
    };
    if lookup(scope, key).is_some() {
        return None;
    }
    let all = topic_definitions().iter().chain(resource_definitions());
    let mut known = all.filter(|it| it.scope == scope).map(|it| it.name);
    let hint = if lookup(other, key).is_some() {
        Some(format!("; set it with {option}"))
    } else {
        closest(key, known.clone())
            .or_else(|| known.find(|name| name.ends_with(key) || key.ends_with(*name)))
            .map(|name| format!("; did you mean {name}?"))
    };
    Some(format!("{kind} have no setting {key}{}", hint.unwrap_or_default()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_misspelt_broker_key_is_refused_but_not_that_of_a_plug_in() {
        let check = |key: &str| check_broker_keys([key.to_owned()].iter());
        for key in ["log.retention.mss", "ottla.queue.max.expired.byte"] {
            assert!(check(key).is_err(), "{key}");
        }
        for key in ["log.retention.ms", "confluent.balancer.enable", "ottla.balancer.mode"] {
            assert!(check(key).is_ok(), "{key}");
        }
    }

    #[test]
    fn an_unknown_group_setting_gets_a_hint() {
        assert_eq!(unknown(ResourceKind::Group, "share.auto.offset.reset"), None);
        for (key, hint) in [
            ("auto.offset.reset", "mean share.auto.offset.reset?"),
            ("group.share.delivery.count.limit", "mean share.delivery.count.limit?"),
            ("ottla.delayed.delivery.enable", "with --topic"),
        ] {
            let warning = unknown(ResourceKind::Group, key).expect("a warning");
            assert!(warning.ends_with(hint), "{warning}");
        }
    }
}
