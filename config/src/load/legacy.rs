//! Translates keys of older Kafka releases that Ottla can still act on.

use super::notice::Notice;
use crate::settings::default_host;
use crate::values::Values;

/// Translates legacy keys to current ones, unless those are set too.
pub(super) fn translate(values: &mut Values, notices: &mut Vec<Notice>) {
    address(values, "listeners", "host.name", "port", notices);
    address(values, "advertised.listeners", "advertised.host.name", "advertised.port", notices);
    // KIP-937 split this legacy key into a `before` and an `after` limit. Copy its value to each of
    // those that is not set.
    let old = "log.message.timestamp.difference.max.ms";
    let new = ["log.message.timestamp.before.max.ms", "log.message.timestamp.after.max.ms"];
    let Some(text) = values.given(old).map(|(text, _)| text.to_owned()) else { return };
    for key in new.into_iter().filter(|key| values.given(key).is_none()).collect::<Vec<_>>() {
        values.set_derived(key, &text, &[old]);
    }
    notices.push(Notice::Replaced { keys: vec![old.into()], by: new.join(" and "), value: text });
}

/// Combines a legacy host key and port key (removed in 3.0) into one listener address.
fn address(values: &mut Values, new: &str, host: &str, port: &str, notices: &mut Vec<Notice>) {
    let is_given = |key: &&str| values.given(key).is_some();
    let keys: Vec<String> = [host, port].into_iter().filter(is_given).map(str::to_owned).collect();
    if keys.is_empty() {
        return;
    }
    if values.given(new).is_some() {
        notices.push(Notice::Overruled { keys, by: new.to_owned() });
        return;
    }
    // The advertised keys fall back on `host.name` and `port`, as in old Kafka releases.
    let host = [host, "host.name"].into_iter().find(is_given);
    let port = [port, "port"].into_iter().find(is_given);
    let text = |key: Option<&str>| key.and_then(|key| values.text(key)).map(str::trim);
    let host_text = text(host).unwrap_or_else(|| default_host(values));
    let port_text = text(port).unwrap_or("9092");
    let value = format!("PLAINTEXT://{host_text}:{port_text}");
    let causes: Vec<&str> = host.into_iter().chain(port).collect();
    values.set_derived(new, &value, &causes);
    notices.push(Notice::Replaced { keys, by: new.to_owned(), value });
}
