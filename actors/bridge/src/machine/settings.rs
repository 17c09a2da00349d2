//! The znodes under `/config` other than a topic's: broker settings and change notifications.

use ottla_config::definition_of;
use ottla_metadata::{ConfigResource, ResourceType};

use super::plan::{Inputs, Plan, Subject};
use super::view::Blocked;
use crate::command::Change;
use crate::layout::{
    self, BROKER_CONFIGS, BROKER_RECEIPTS, CONFIG_CHANGES, Config, DEFAULT_ENTITY, child,
};
use crate::znode::{Op, Znode};

/// The lowest `segment.bytes`. Before 4.0, Kafka's was 14.
const MIN_SEGMENT_BYTES: i64 = 1 << 20;

/// The topic settings that Kafka 4.0 has removed without a successor.
const OBSOLETE_KEYS: [&str; 2] = ["message.format.version", "message.downconversion.enable"];

/// Replaces the settings of a log that were valid only before Kafka 4.0. `prefix` is that of a
/// broker's keys, or empty for a topic. Returns a warning about the znode at `path` if they now
/// mean something else.
pub(crate) fn translate_old_settings(
    config: &mut Config,
    prefix: &str,
    path: &str,
) -> Option<String> {
    if let Some(limit) = config.remove(&format!("{prefix}message.timestamp.difference.max.ms")) {
        for side in ["before", "after"] {
            let key = format!("{prefix}message.timestamp.{side}.max.ms");
            config.entry(key).or_insert_with(|| limit.clone());
        }
    }
    let size = config.get_mut(&format!("{prefix}segment.bytes"))?;
    size.trim().parse::<i64>().ok().filter(|size| *size < MIN_SEGMENT_BYTES)?;
    *size = MIN_SEGMENT_BYTES.to_string();
    Some(format!("{path}: {prefix}segment.bytes is raised to {size}"))
}

/// Makes a topic's settings valid that an old tool has validated by its own rules. It has reported
/// success already, so after a refusal a producer would create the topic without any of them.
pub(super) fn adapt_topic_config(config: &mut Config, path: &str) -> Option<String> {
    let dropped = OBSOLETE_KEYS.into_iter().filter(|key| config.remove(*key).is_some());
    let mut warnings: Vec<_> =
        dropped.map(|key| format!("{path}: {key} is not supported and dropped")).collect();
    warnings.extend(translate_old_settings(config, "", path));
    (!warnings.is_empty()).then(|| warnings.join("; "))
}

/// The settings that a tool wants in place of `current`; `None` if `znode` is invalid. A tool that
/// had to create the znode has not seen the current settings, so it removes none: a missing znode
/// must not reset a retention time.
pub(super) fn requested_config(
    znode: &Znode,
    receipt: Option<&Znode>,
    current: &Config,
) -> Option<Config> {
    let written = layout::parse_config(&znode.data)?;
    if receipt.is_some_and(|it| znode.czxid > it.mzxid) {
        return Some(current.clone().into_iter().chain(written).collect());
    }
    Some(written)
}

/// Deletes the notifications. The settings themselves are watched, so only the creation of a
/// broker's znode is news.
pub(super) fn plan_changes(inputs: &Inputs<'_>) -> Result<Plan, Blocked> {
    let view = inputs.view;
    let (brokers, changes) = (view.children(BROKER_CONFIGS), view.children(CONFIG_CHANGES));
    let paths: Vec<_> = changes?.iter().map(|name| child(CONFIG_CHANGES, name)).collect();
    let (mut ops, mut warning) = (Vec::new(), None);
    for (path, found) in paths.iter().zip(view.get_all(&paths)?) {
        let Some(found) = found else { continue };
        ops.push(Op::delete(path, found));
        if layout::parse_change(&found.data).is_some_and(|it| Subject::named(&it).is_none()) {
            warning = Some("the settings of clients and users in ZooKeeper have no effect".into());
        }
    }
    let wake = brokers?.iter().cloned().map(Subject::BrokerConfig).collect();
    Ok(Plan { wake, ..Plan::write(ops) }.warning(warning))
}

/// Whether a broker setting may be in a znode, which anyone can read and write. Those of TLS and
/// SASL decide who may connect. A key without a definition may hold a plug-in's secret, except for
/// the throttles, which exist only as dynamic settings.
pub(crate) fn is_public(key: &str) -> bool {
    const THROTTLES: [&str; 3] = [
        "leader.replication.throttled.rate",
        "follower.replication.throttled.rate",
        "replica.alter.log.dirs.io.max.bytes.per.second",
    ];
    let is_security = key.split('.').any(|word| matches!(word, "ssl" | "sasl"));
    let is_harmless = !is_security && definition_of(key).is_some_and(|(_, it)| !it.sensitive());
    THROTTLES.contains(&key) || is_harmless
}

/// Mirrors and executes the dynamic settings of a broker, such as replication throttles.
pub(super) fn plan_broker(inputs: &Inputs<'_>, entity: &str) -> Result<Plan, Blocked> {
    let (path, receipt_path) = (child(BROKER_CONFIGS, entity), child(BROKER_RECEIPTS, entity));
    let (found, receipt) = (inputs.view.get(&path), inputs.view.get(&receipt_path));
    let (found, receipt) = (found?, receipt?);
    let name = if entity == DEFAULT_ENTITY { String::new() } else { entity.to_owned() };
    if !name.is_empty() && name.parse::<i32>().is_err() {
        return Ok(Plan::default());
    }
    let resource = ConfigResource { kind: ResourceType::Broker, name: name.clone() };
    let all = inputs.image.config(&resource).map(|it| Config::clone(it)).unwrap_or_default();
    let (public, secret): (Config, Config) = all.into_iter().partition(|(key, _)| is_public(key));
    let mut warning = None;
    if let Some(znode) = found.filter(|it| inputs.is_request(it, receipt)) {
        // Without a receipt, the znode has never shown the current settings.
        let unseen = Znode::default();
        let wanted = requested_config(znode, receipt.or(Some(&unseen)), &public);
        match wanted.filter(|wanted| wanted.keys().all(|key| is_public(key))) {
            // With a receipt the image may merely lag, and lack a change that the tool undoes.
            Some(wanted) if wanted == public && receipt.is_none() => {}
            Some(wanted) => {
                let config = secret.into_iter().chain(wanted).collect();
                let change = Change::ConfigureBroker { name, config };
                return Ok(Plan::execute(change, vec![znode.mzxid]));
            }
            None => warning = Some(format!("{path} is invalid, or has an unknown or security key")),
        }
    }
    let op = Op::ensure(&path, found, layout::config(&public));
    let is_current = match found {
        Some(found) => op.is_check() && receipt.is_some_and(|it| found.mzxid <= it.mzxid),
        None => public.is_empty(),
    };
    if is_current {
        return Ok(Plan::default());
    }
    Ok(Plan::write(vec![op, Op::put(&receipt_path, receipt, String::new())]).warning(warning))
}
