//! The path of a change of settings, for both AlterConfigs requests: the checks that only this node
//! can make, and then the controller's decision. Also reports the settings that have notices.

use std::collections::{BTreeMap, BTreeSet};

use kafka_protocol::error::ResponseError;
use ottla_config::{DEAD_LETTER_TOPIC, FSYNC_ENABLE, Holder, Layer, Settings, is_fsync_enabled};
use ottla_metadata::acl::{Operation, Resource, ResourceKind};
use ottla_metadata::reports::{SettingNotice, SettingsReport};
use ottla_metadata::{
    ApiError, CORDONED_LOG_DIRS, ConfigAlteration, ConfigOperation, ConfigResource, MetadataImage,
    ResourceAlteration, ResourceType, SAFE_REPLICAS, TopicImage, altered_settings,
    is_internal_topic,
};
use ottla_runtime::blocking;

use super::operations::serve;
use super::tls_changes::{self, is_tls};
use super::{Request, denied};
use crate::access::record_dead_letter_owner;
use crate::controller::default_replicas;
use crate::node::Node;
use crate::protocol::{OVERRIDES, resolve_overrides};

/// The settings, besides those of TLS, whose values depend on a node's static settings.
const LOCAL_KEYS: [&str; 3] = ["listeners", "listener.security.protocol.map", CORDONED_LOG_DIRS];

/// Checks the right to change the settings of the resource with this type code and name.
pub(super) fn authorize(request: &Request, kind: i8, name: &str) -> Result<(), ApiError> {
    request.authorize(Resource::of_settings(kind, name)).map_err(denied::error)
}

/// Returns the result for each resource. The controller is not asked if all are denied.
pub(super) async fn alter(
    request: &Request,
    mut resources: Vec<ResourceAlteration>,
    validate_only: bool,
) -> Vec<Result<(), ApiError>> {
    let node = &request.node;
    let mut concerns_this_broker = false;
    for resource in &mut resources {
        // The controller refuses a resource that is named twice, so one check of TLS is enough.
        let checks_tls = resource.kind == ResourceType::Broker.code()
            && resource.name.parse() == Ok(node.broker_id.0)
            && !std::mem::replace(&mut concerns_this_broker, true);
        if let Err(error) = check(request, resource, checks_tls).await {
            resource.alteration = Err(error);
        }
        if resource.kind == ResourceType::Group.code()
            && let Ok(change) = &mut resource.alteration
        {
            record_dead_letter_owner(change, node.access.as_ref().map(|_| request.subject()));
        }
    }
    let known: Vec<_> = resources.iter().map(|it| it.alteration.as_ref().err().cloned()).collect();
    let is_denied =
        |error: &ApiError| ResourceKind::VALUES.iter().any(|it| it.denied() == error.code);
    if known.iter().all(|error| error.as_ref().is_some_and(is_denied)) {
        return known.into_iter().flatten().map(Err).collect();
    }
    let outcome = node.controller.alter_configs(resources, validate_only).await;
    if concerns_this_broker && !validate_only && !node.tls.is_empty() {
        node.tls.reload().await;
    }
    outcome.unwrap_or_else(|error| {
        vec![Err(ApiError::new(error.code(), error.to_string())); known.len()]
    })
}

fn invalid(text: String) -> ApiError {
    ApiError::new(ResponseError::InvalidRequest, text)
}

async fn check(
    request: &Request,
    resource: &ResourceAlteration,
    checks_tls: bool,
) -> Result<(), ApiError> {
    let Ok(alteration) = &resource.alteration else { return Ok(()) };
    match ResourceType::from_code(resource.kind) {
        Some(ResourceType::Broker) => {
            check_addressee(request, &resource.name, alteration)?;
            // The controller reports a malformed list, but resolves no host names.
            if let Some(text) = new_value(alteration, OVERRIDES)
                && let Ok(settings) = Settings::with([(OVERRIDES, text)])
            {
                resolve_overrides(&settings).await.map_err(|error| invalid(error.to_string()))?;
            }
            if checks_tls { tls_changes::check(&request.node, alteration).await } else { Ok(()) }
        }
        Some(ResourceType::Topic) => check_tiering(&request.node, &resource.name, alteration),
        // The broker writes dead letters with its own rights, on behalf of whoever named their
        // topic.
        _ => match new_value(alteration, DEAD_LETTER_TOPIC).map(str::trim) {
            None | Some("") => Ok(()),
            Some(topic) => {
                request.check(Operation::Write, Resource::topic(topic)).map_err(|code| {
                    let text =
                        format!("setting {DEAD_LETTER_TOPIC} needs the right to write to {topic}");
                    ApiError::new(code, text)
                })
            }
        },
    }
}

/// The text to which the change sets `key`, if it does.
fn new_value<'a>(alteration: &'a ConfigAlteration, key: &str) -> Option<&'a str> {
    match alteration {
        ConfigAlteration::Replace(settings) => settings.get(key).map(String::as_str),
        ConfigAlteration::Incremental(changes) => changes.iter().find_map(|change| match change {
            (name, ConfigOperation::Set(text)) if name == key => Some(text.as_str()),
            _ => None,
        }),
    }
}

/// Fails if a change of another node's settings must be sent to that node. A controller listener
/// accepts it, unless it sets a value that can be checked only there.
fn check_addressee(
    request: &Request,
    name: &str,
    alteration: &ConfigAlteration,
) -> Result<(), ApiError> {
    let own = request.node.broker_id;
    let Some(id) = name.parse::<i32>().ok().filter(|id| *id != own.0) else { return Ok(()) };
    if !request.is_at_controller_listener() {
        return Err(invalid(format!("this is broker {own}, not {id}")));
    }
    let is_local =
        |key: &str| is_tls(key) || LOCAL_KEYS.contains(&key) || key.ends_with(".max.connections");
    let key = match alteration {
        ConfigAlteration::Replace(settings) => settings.keys().find(|key| is_local(key)),
        ConfigAlteration::Incremental(changes) => {
            let set = changes.iter().filter(|(_, it)| *it != ConfigOperation::Delete);
            set.map(|(key, _)| key).find(|key| is_local(key))
        }
    };
    key.map_or(Ok(()), |key| {
        let text =
            format!("only node {id} can check a value of {key}: send the change to that node");
        Err(invalid(text))
    })
}

/// A dedicated controller without a bucket would take a tiered topic for one that is not.
fn check_tiering(node: &Node, topic: &str, alteration: &ConfigAlteration) -> Result<(), ApiError> {
    let settings = &node.settings;
    if settings.quorum.is_none() || !settings.listeners.is_empty() || settings.is_tiering_enabled()
    {
        return Ok(());
    }
    let before = node.image.load().topic_config(topic);
    let after = altered_settings(Holder::Topic, &before, alteration)?;
    let is_tiered = |it: &BTreeMap<_, _>| Holder::Topic.is_on(it, "remote.storage.enable");
    if is_tiered(&before) || is_tiered(&after) {
        let text =
            "this controller has no ottla.remote.url: change a tiered topic through a broker";
        return Err(invalid(text.to_owned()));
    }
    Ok(())
}

/// Responds with the [`SettingsReport`].
pub(super) fn report(request: Request, json: &[u8]) {
    let right = |_: &bool| Operation::DescribeConfigs;
    serve(request, SettingsReport::TAG, json, right, async |request: &Request, is_full: bool| {
        let (image, settings) = (request.node.image.load_full(), request.node.dynamic.load_full());
        let found = blocking(move || {
            let all = image.configured_resources().take_while(|_| is_full);
            let all = all.map(|it| (image.setting_notices(&it), it));
            let exposed = is_full.then(|| exposed_topics(&image, &settings)).flatten();
            let all = all.chain([(Vec::from_iter(exposed), ConfigResource::all_brokers())]);
            Vec::from_iter(all.filter(|(notices, _)| !notices.is_empty()))
        });
        let found = found.await.map_err(|_| ApiError::bare(ResponseError::UnknownServerError))?;
        let is_visible = |it: &ConfigResource| {
            let resource = Resource::of_settings(it.kind.code(), &it.name);
            request.check(Operation::DescribeConfigs, resource).is_ok()
        };
        let visible = found.into_iter().filter(|(_, resource)| is_visible(resource));
        let shared = visible.flat_map(|(notices, _)| notices);
        let unsynced = is_full.then(|| unsynced_topics(&request.node)).flatten();
        Ok(SettingsReport::of(shared.chain(own_notices(&request.node)).chain(unsynced).collect()))
    });
}

/// The notice about the topics that keep fewer copies than a new one would. It names none, because
/// the caller may have no right to know them.
fn exposed_topics(image: &MetadataImage, settings: &Settings) -> Option<SettingNotice> {
    let wanted =
        default_replicas(settings, image).min(image.placeable_brokers()).min(SAFE_REPLICAS);
    // The coordinators' topics have replication factors of their own.
    let lacks_replicas = |topic: &TopicImage| {
        !is_internal_topic(&topic.name)
            && image.target_replication_factor(&topic.name).is_some_and(|it| it < wanted)
    };
    let short = image.topics().filter(|it| lacks_replicas(it)).count();
    let lenient = image.topics().filter(|it| image.lacks_default_min_isr(it)).count();
    let found = [
        (short, format!("fewer than {wanted} replicas")),
        (lenient, "3 or more replicas but min.insync.replicas=1".to_owned()),
    ];
    let found = found.into_iter().filter(|(count, _)| *count > 0).map(|(count, what)| {
        format!("{count} {} {what}", if count == 1 { "topic has" } else { "topics have" })
    });
    let found = Vec::from_iter(found).join(", and ");
    (!found.is_empty()).then(|| SettingNotice {
        place: "topics".to_owned(),
        what: format!("{found}, so failed disks can lose records that new topics would keep"),
        advice: match short {
            0 => "`ottla configs --alter --broker-defaults --add-config min.insync.replicas=2`"
                .into(),
            _ => format!("`ottla cluster balance --replication-factor {wanted} --execute`"),
        },
        is_warning: true,
    })
}

/// The notice that this broker's settings turn the fsync off, which its topics do not show.
fn unsynced_topics(node: &Node) -> Option<SettingNotice> {
    (!is_fsync_enabled(&node.dynamic.load(), &BTreeMap::new())).then(|| SettingNotice {
        place: ConfigResource::broker(node.broker_id).label(),
        what: format!("{FSYNC_ENABLE} is false, so a power loss can take acknowledged records"),
        advice: "remove that setting, or set it to true on the topics that matter".into(),
        is_warning: false,
    })
}

/// The valid dynamic settings that this broker does not apply.
fn own_notices(node: &Node) -> Vec<SettingNotice> {
    let settings = node.dynamic.load();
    let is_left_out = |key: &&str| {
        let layers = [
            (Holder::Cluster, Layer::DynamicDefaultBroker),
            (Holder::Broker, Layer::DynamicBroker),
        ];
        layers.into_iter().any(|(holder, layer)| {
            let text = settings.values().inactive(key, layer);
            text.is_some_and(|text| !holder.remark(key, text).is_some_and(|it| it.is_inactive()))
        })
    };
    let keys: BTreeSet<_> = settings.values().dynamic_keys().filter(is_left_out).collect();
    let notice = |key| SettingNotice {
        place: ConfigResource::broker(node.broker_id).label(),
        what: format!("the dynamic {key} is inactive: another setting overrules or contradicts it"),
        advice: "the broker's log names a contradiction; correct or delete one of the two".into(),
        is_warning: true,
    };
    keys.into_iter().map(notice).collect()
}
