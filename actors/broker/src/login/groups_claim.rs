//! Lets the nodes compare the claim from which single sign-on takes a person's groups. All nodes
//! trust the one that has signed a person in, so one wrong file would disable each group's Deny.

use ottla_config::Settings;
use ottla_metadata::MetadataImage;
use ottla_wire::base::BrokerId;

const KEY: &str = "ottla.http.oidc.groups.claim";

/// The feature by which a node registers its claim, if it has one.
pub(crate) fn feature(settings: &Settings) -> Option<(String, i16, i16)> {
    let claim = settings.get(KEY).map(str::trim).filter(|claim| !claim.is_empty())?;
    Some((format!("{KEY}={claim}"), 1, 1))
}

/// A registered node whose claim `settings` lack.
pub(crate) fn node_with_another(settings: &Settings, image: &MetadataImage) -> Option<BrokerId> {
    let own = feature(settings).map(|(name, ..)| name);
    let is_another = |name: &String| name.starts_with(KEY) && Some(name) != own.as_ref();
    let found =
        image.brokers().find(|node| node.features.iter().any(|(name, ..)| is_another(name)));
    found.map(|node| node.id)
}
