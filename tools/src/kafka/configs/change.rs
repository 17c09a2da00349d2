//! Parses the settings to add and delete from the command line and from files.

use std::collections::BTreeMap;

use ottla_client::admin::ResourceKind;
use ottla_config::Holder;
use ottla_inspect::setting_names::unknown;

use crate::kit::secrets::may_set_secret;
use crate::kit::{ParsedArgs, Properties, Stop};

/// Settings by name.
pub(super) type Added = BTreeMap<String, String>;

/// Returns the settings from `--add-config` and `--add-config-file`.
pub(super) fn added(given: &ParsedArgs) -> Result<Properties, Stop> {
    let file = given.value("add-config-file")?.map(Properties::file);
    let mut added = file.transpose()?.unwrap_or_default();
    if let Some(text) = given.value("add-config")? {
        pairs(text)?.iter().for_each(|(key, value)| added.set(key, value));
    }
    let allowed = |c: char| c.is_ascii_alphanumeric() || "$._-".contains(c);
    if let Some((bad, _)) = added.iter().find(|(key, _)| !key.chars().all(allowed)) {
        let origin = added.origin(bad);
        return Err(Stop::error(format!(
            "'{bad}' is not a valid setting name: use only letters, digits and $ . _ -{origin}"
        )));
    }
    Ok(added)
}

/// Appends to a broker error the file and line of the first setting that it names.
pub(super) fn with_origin(refusal: &str, added: &Properties) -> String {
    let words = refusal.split(|c: char| !c.is_ascii_alphanumeric() && !"._-".contains(c));
    let origin = words.map(|word| added.origin(word)).find(|origin| !origin.is_empty());
    format!("{refusal}{}", origin.unwrap_or_default())
}

/// Parses `k1=v1,k2=[a,b]`. Commas within brackets are part of the value.
fn pairs(text: &str) -> Result<Added, Stop> {
    let mut pieces = vec![String::new()];
    let mut open = false;
    for c in text.chars() {
        open = match c {
            '[' => true,
            ']' => false,
            _ => open,
        };
        match (c, pieces.last_mut()) {
            (',', _) if !open => pieces.push(String::new()),
            (c, Some(piece)) => piece.push(c),
            (_, None) => {}
        }
    }
    // Drop trailing empty entries, as Java's `split` does in Kafka's tool.
    while pieces.len() > 1 && pieces.last().is_some_and(String::is_empty) {
        pieces.pop();
    }
    let mut added = Added::new();
    for piece in pieces {
        let (key, value) = pair(&piece).ok_or_else(|| {
            let wanted = "write key=value, or key=[a,b] if the value has commas";
            // A comma in a password makes its rest an entry.
            let piece = if may_set_secret(text) { "[hidden]" } else { &piece };
            Stop::error(format!("--add-config: invalid entry '{piece}'; {wanted}"))
        })?;
        added.insert(key, value);
    }
    Ok(added)
}

/// Parses one `key=value` entry of `--add-config`. An equals sign within brackets is part of the
/// value.
fn pair(piece: &str) -> Option<(String, String)> {
    let (key, value) = piece.split_once('=')?;
    let outside = match value.split_once('[') {
        Some((before, rest)) => {
            let after = rest.split_once(']').map_or("", |(_, after)| after);
            before.contains('=') || after.contains('=')
        }
        None => value.contains('='),
    };
    let plain = value.replace(['[', ']'], "");
    (!outside).then(|| (key.trim().to_owned(), plain.trim().to_owned()))
}

/// Returns the keys from `--delete-config`.
pub(super) fn deleted(given: &ParsedArgs) -> Vec<String> {
    given.values("delete-config").into_iter().map(|key| key.trim().to_owned()).collect()
}

/// Warns about unknown settings of a topic or a group, which a later broker may know.
pub(super) fn warn_of_unknown<'a>(resource: ResourceKind, keys: impl Iterator<Item = &'a String>) {
    for warning in keys.filter_map(|key| unknown(resource, key)) {
        eprintln!("WARN {warning}");
    }
}

/// The notices for settings that were accepted, but that have no effect or none at once.
pub(super) fn notices(resource: ResourceKind, name: &str, added: &Added) -> Vec<String> {
    let holder = match resource {
        ResourceKind::Topic => Holder::Topic,
        ResourceKind::Broker if name.is_empty() => Holder::Cluster,
        ResourceKind::Broker => Holder::Broker,
        ResourceKind::Group => Holder::Group,
        _ => return Vec::new(),
    };
    let notice = |(key, text): (&String, &String)| {
        Some(format!("{key} {}", holder.remark(key, &holder.text_to_store(key, text))?))
    };
    added.iter().filter_map(notice).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn brackets_keep_a_list_together() {
        let added = pairs("retention.ms=1, cleanup.policy=[compact,delete],c=").expect("pairs");
        let found: Vec<_> = added.iter().map(|(k, v)| (k.as_str(), v.as_str())).collect();
        assert_eq!(found, [("c", ""), ("cleanup.policy", "compact,delete"), ("retention.ms", "1")]);
        let scram = pairs("SCRAM-SHA-256=[iterations=8192,password=pw]").expect("a pair");
        assert_eq!(scram["SCRAM-SHA-256"], "iterations=8192,password=pw");
    }

    #[test]
    fn a_malformed_pair_is_rejected() {
        for bad in ["a", "a=1=2", "a=1,b"] {
            assert!(pairs(bad).is_err(), "{bad}");
        }
        assert!(pairs("a=1,").is_ok());
    }
}
