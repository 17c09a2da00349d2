//! `kafka-features`: describes and changes the levels of versioned features (KIP-584).

use std::collections::BTreeMap;

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::UpdateFeaturesRequest;
use kafka_protocol::messages::update_features_request::FeatureUpdateKey;
use kafka_protocol::protocol::StrBytes;
use ottla_client::admin::Refusal;
use ottla_client::{Admin, ClientError, Route};
use ottla_inspect::probe::{api_versions, finalized_level};
use ottla_metadata::METADATA_LEVEL_FEATURE;
use ottla_wire::base::BrokerId;
use serde_json::{Value, json};

use crate::kit::{Action, Kind, Out, ParsedArgs, Spec, Stop, Tool, block_on};

/// The definition of `ottla features`, also run as `kafka-features`.
pub const TOOL: Tool = Tool {
    name: "features",
    about: "Show or raise the cluster's feature levels",
    actions: &[
        Action::reads("describe"),
        Action::changes("upgrade", "Raise feature levels").previews(),
        Action::changes("downgrade", "Lower feature levels").previews(),
        Action::changes("disable", "Disable {feature}").previews(),
    ],
    spec,
    run,
};

/// Kafka's feature whose levels are named after its releases.
const METADATA_VERSION: &str = "metadata.version";

/// The names of the levels of `metadata.version`, from [`FIRST_NAMED_LEVEL`] on.
const LEVEL_NAMES: [&str; 27] = [
    "3.3-IV3", "3.4-IV0", "3.5-IV0", "3.5-IV1", "3.5-IV2", "3.6-IV0", "3.6-IV1", "3.6-IV2",
    "3.7-IV0", "3.7-IV1", "3.7-IV2", "3.7-IV3", "3.7-IV4", "3.8-IV0", "3.9-IV0", "4.0-IV0",
    "4.0-IV1", "4.0-IV2", "4.0-IV3", "4.1-IV0", "4.1-IV1", "4.2-IV0", "4.2-IV1", "4.3-IV0",
    "4.4-IV0", "4.4-IV1", "4.4-IV2",
];
const FIRST_NAMED_LEVEL: i16 = 7;

/// How long the broker may wait for the controller; less than the client waits for the broker.
const CONTROLLER_TIMEOUT_MS: i32 = 20_000;

fn spec() -> Spec {
    let describe = Spec::argparse4j()
        .value("node-id", Kind::Integer, "id", "Show the levels that this broker supports.")
        .output();
    let levels = || {
        Spec::argparse4j()
            .value("metadata", Kind::Text, "version", "The new metadata.version, such as 4.4-IV2.")
            .value(
                "release-version",
                Kind::Text,
                "version",
                "A Kafka release, such as 4.4. An upgrade also raises ottla.metadata.level to the \
                 highest supported level.",
            )
            .value("feature", Kind::Text, "name=level", "A feature and its new level; repeatable.")
    };
    let common = |spec: Spec| spec.flag("dry-run", "Only check the change.").output();
    let lowering = |spec: Spec| common(spec.flag("unsafe", "Accept the loss of metadata."));
    let names = Spec::argparse4j().value("feature", Kind::Text, "name", "A feature; repeatable.");
    Spec::argparse4j()
        .example("--bootstrap-server localhost:9092 describe")
        .examples(&["describe", "upgrade --feature ottla.metadata.level=10"])
        .bootstrap()
        .group(1)
        .bootstrap_controller()
        .group(1)
        .command_config()
        .command("describe", "Show the supported and finalized levels", describe)
        .command("upgrade", "Raise the level of features", common(levels()))
        .command("downgrade", "Lower the level of features", lowering(levels()))
        .command("disable", "Set features to level 0", lowering(names))
}

fn run(given: &ParsedArgs, out: &mut Out) -> Result<(), Stop> {
    let Some((command, options)) = given.command() else { return Ok(()) };
    if command == "describe" {
        return block_on(async { describe(&given.admin()?, options, out).await });
    }
    let mut levels = requested_levels(command, options)?;
    block_on(async {
        let admin = given.admin()?;
        if command == "upgrade" && options.has("release-version") {
            let supported = api_versions(&admin, Route::Any).await?.supported_features;
            let own = supported.iter().filter(|it| &*it.name == METADATA_LEVEL_FEATURE);
            levels.extend(own.map(|it| (it.name.to_string(), it.max_version)));
        }
        let outcome = update(&admin, command, options, &levels).await?;
        report(command, options, &levels, outcome, out)
    })
}

async fn describe(admin: &Admin, options: &ParsedArgs, out: &mut Out) -> Result<(), Stop> {
    let mut route = Route::Any;
    if let Some(id) = options.number::<i32>("node-id")? {
        if admin.describe_cluster().await?.brokers.iter().all(|it| it.broker_id.0 != id) {
            return Err(Stop::error(format!("--node-id {id}: no such broker is running")));
        }
        route = Route::Broker(BrokerId(id));
    }
    let mut response = api_versions(admin, route).await?;
    if response.supported_features.is_empty() {
        eprintln!("WARN the broker reports no features: its version predates them");
    }
    response.supported_features.sort_by(|a, b| a.name.cmp(&b.name));
    let epoch = Some(response.finalized_features_epoch).filter(|epoch| *epoch >= 0);
    let (mut objects, mut lines) = (Vec::new(), Vec::new());
    for feature in &response.supported_features {
        let name = feature.name.as_str();
        let finalized = finalized_level(&response, name).unwrap_or(0);
        objects.push(json!({
            "feature": name,
            "supportedMinVersion": feature.min_version,
            "supportedMaxVersion": feature.max_version,
            "finalizedVersionLevel": finalized,
            "epoch": epoch,
        }));
        let [min, max, finalized] =
            [feature.min_version, feature.max_version, finalized].map(|it| level_name(name, it));
        let epoch = epoch.map_or_else(|| "-".to_owned(), |epoch| epoch.to_string());
        lines.push(format!(
            "Feature: {name:<40}  SupportedMinVersion: {min:<15}  SupportedMaxVersion: {max:<15}  \
             FinalizedVersionLevel: {finalized:<15}  Epoch: {epoch}"
        ));
    }
    if options.output()?.print(&Value::from(objects), out)? {
        return Ok(());
    }
    lines.iter().try_for_each(|line| out.line(line))
}

fn level_name(feature: &str, level: i16) -> String {
    if feature != METADATA_VERSION {
        return level.to_string();
    }
    let named = LEVEL_NAMES.iter().zip(FIRST_NAMED_LEVEL..).find(|(_, known)| *known == level);
    named.map_or_else(|| format!("UNKNOWN {level}"), |(name, _)| (*name).to_owned())
}

/// Parses `4.0-IV1`, or a release such as `4.0` or `4.0.1`, which stands for its last level.
fn parse_metadata_version(text: &str) -> Option<i16> {
    let release = text.split('.').take(2).collect::<Vec<_>>().join(".");
    let matches =
        |name: &str| name == text || name.split_once('-').is_some_and(|it| it.0 == release);
    let levels = LEVEL_NAMES.iter().zip(FIRST_NAMED_LEVEL..);
    levels.filter(|(name, _)| matches(name)).map(|(_, level)| level).max()
}

/// The levels that the command line asks for, by feature.
fn requested_levels(command: &str, options: &ParsedArgs) -> Result<BTreeMap<String, i16>, Stop> {
    options.exclude("release-version", &["metadata", "feature"])?;
    let mut levels = BTreeMap::new();
    if let Some(text) = options.value("release-version")?.or(options.value("metadata")?) {
        let level = parse_metadata_version(text).ok_or_else(|| {
            let known = LEVEL_NAMES.join(", ");
            Stop::error(format!("unknown metadata version {text}: use one of {known}"))
        })?;
        levels.insert(METADATA_VERSION.to_owned(), level);
    }
    for text in options.values("feature") {
        let parsed = match command {
            "disable" => Some((text, 0)),
            _ => text.split_once('=').and_then(|(name, n)| Some((name, n.trim().parse().ok()?))),
        };
        let (name, level) = parsed
            .ok_or_else(|| Stop::error(format!("--feature takes name=number, not '{text}'")))?;
        if levels.insert(name.trim().to_owned(), level).is_some() {
            return Err(Stop::error(format!("feature {name} is named more than once")));
        }
    }
    if levels.is_empty() {
        return Err(options.usage(&format!("name a feature to {command} with --feature")));
    }
    Ok(levels)
}

/// Sends the updates, which the controller accepts or rejects together.
async fn update(
    admin: &Admin,
    command: &str,
    options: &ParsedArgs,
    levels: &BTreeMap<String, i16>,
) -> Result<Result<(), Refusal>, Stop> {
    // Kafka's `FeatureUpdate.UpgradeType`: upgrade, safe downgrade, unsafe downgrade.
    let upgrade_type = match command {
        "upgrade" => 1,
        _ if options.has("unsafe") => 3,
        _ => 2,
    };
    let updates = levels.iter().map(|(name, level)| {
        FeatureUpdateKey::default()
            .with_feature(StrBytes::from_string(name.clone()))
            .with_max_version_level(*level)
            .with_upgrade_type(upgrade_type)
    });
    let request = UpdateFeaturesRequest::default()
        .with_timeout_ms(CONTROLLER_TIMEOUT_MS)
        .with_feature_updates(updates.collect())
        .with_validate_only(options.has("dry-run"));
    let response = admin.ask(Route::Controller, request).await.map_err(|error| match error {
        ClientError::Unsupported { .. } => {
            Stop::error("a broker's version predates feature levels: upgrade every node first")
        }
        other => other.into(),
    })?;
    // Before version 2, a broker may report an error only with its feature.
    let refusal = |code, message: &Option<StrBytes>| {
        let error = ResponseError::try_from_code(code)?;
        Some(Refusal { error, message: message.as_ref().map(ToString::to_string) })
    };
    let refused = refusal(response.error_code, &response.error_message).or_else(|| {
        response.results.iter().find_map(|it| refusal(it.error_code, &it.error_message))
    });
    Ok(refused.map_or(Ok(()), Err))
}

fn report(
    command: &str,
    options: &ParsedArgs,
    levels: &BTreeMap<String, i16>,
    outcome: Result<(), Refusal>,
    out: &mut Out,
) -> Result<(), Stop> {
    let is_dry_run = options.has("dry-run");
    let lines = levels.iter().map(|(name, level)| {
        let to = if command == "disable" { String::new() } else { format!(" to {level}") };
        match (&outcome, is_dry_run) {
            (Ok(()), false) => format!("{name} was {command}d{to}."),
            (Ok(()), true) => format!("{name} can be {command}d{to}."),
            (Err(refusal), false) => format!("Could not {command} {name}{to}. {refusal}"),
            (Err(refusal), true) => format!("Can not {command} {name}{to}. {refusal}"),
        }
    });
    let value = json!({
        "features": levels,
        "executed": outcome.is_ok() && !is_dry_run,
        "error": outcome.as_ref().err().map(ToString::to_string),
    });
    options.report(&value, &lines.collect::<Vec<_>>().join("\n"), out)?;
    let count = levels.len();
    outcome.map_err(|_| Stop::error(format!("{count} out of {count} operation(s) failed.")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn metadata_versions_have_kafkas_names() {
        let texts = ["4.3", "4.3.1", "4.3-IV0", "4.0", "4.0-IV1", "3.3-IV3", "4.0-IV9", "4", ""];
        let levels = [Some(30), Some(30), Some(30), Some(25), Some(23), Some(7), None, None, None];
        assert_eq!(texts.map(parse_metadata_version), levels);
        assert_eq!(parse_metadata_version("4.4"), Some(33));
        assert_eq!(level_name(METADATA_VERSION, 30), "4.3-IV0");
        assert_eq!(level_name(METADATA_VERSION, 1), "UNKNOWN 1");
        assert_eq!(level_name(METADATA_LEVEL_FEATURE, 30), "30");
    }
}
