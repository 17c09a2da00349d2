//! Converts the records of connectors whose meaning depends on the release that stored them into
//! explicit settings. No other code tests a connector's age.
//!
//! | Record | Becomes |
//! |---|---|
//! | An HTTP sink that ignores `max.retries` or `behavior.on.error` | One without them |
//! | `ottla.retry.limit.enable` | Nothing: the limits that remain apply |
//! | The source of a PostgreSQL copy from 0.2 or Kafka | `ottla.definitions=false` |
//! | The same from 0.3 | `ottla.definitions=true` |
//!
//! A record is converted as it is read, and the result is stored with the connector's next change.
//! A write of its own would restart the tasks, and could undo a change at another worker. Both
//! forms mean the same to a worker of 0.4.0, so neither a kill nor a mixed group needs care.

use super::tables::Stored;
use crate::builtin::HttpSink;
use crate::convert::is_class;
use crate::{Properties, Sink};

/// The values of [`Stored::created_by`].
const UP_TO_0_2: &str = "0.2";
const ONLY_0_3: &str = "0.3";
const LATER: &str = "later";

const RETRY_LIMITS: [&str; 2] = ["max.retries", "behavior.on.error"];
const RETRY_SWITCH: &str = "ottla.retry.limit.enable";
const POSTGRES_SOURCE: &str = "io.debezium.connector.postgresql.PostgresConnector";
const DEFINITIONS: &str = "ottla.definitions";

/// Looks up a key among a connector's settings as its task would see it.
pub(super) type Lookup<'a> = &'a dyn Fn(&Properties, &str) -> String;

/// Converts a record that was just read. Repeating this changes nothing.
pub(super) fn convert(stored: &mut Stored, lookup: Lookup<'_>) {
    let writer = if stored.ignored.is_some() { ONLY_0_3 } else { UP_TO_0_2 };
    let release = stored.created_by.get_or_insert_with(|| writer.to_owned());
    if let Some(value) = definitions(release, &stored.properties, lookup) {
        stored.converted.insert(DEFINITIONS, Some(value));
    }
    if has_class(&stored.properties, HttpSink::CLASSES) {
        // Obeying them would make the sink fail, or drop records, in an outage that it outlasts.
        let is_ignored = |key: &&str| stored.ignored.as_ref().is_none_or(|it| it.contains(*key));
        let gone = RETRY_LIMITS.into_iter().filter(is_ignored).chain([RETRY_SWITCH]);
        stored.converted.extend(gone.map(|key| (key, None)));
    }
    stored.ignored.get_or_insert_default().retain(|key| !stored.converted.contains_key(&**key));
    stored.apply_conversion();
}

/// Completes the settings that replace `old`, and returns their [`Stored::created_by`]. A script
/// that submits the same settings again must not change which events a topic gets.
pub(super) fn inherit(old: Option<&Stored>, new: &mut Properties, lookup: Lookup<'_>) -> String {
    let release = old.and_then(|it| it.created_by.as_deref()).unwrap_or(LATER);
    if let Some(value) = definitions(release, new, lookup) {
        new.insert(DEFINITIONS.to_owned(), value.to_owned());
    }
    release.to_owned()
}

fn has_class(settings: &Properties, classes: &[&str]) -> bool {
    let name = settings.get("connector.class").map_or("", String::as_str);
    classes.iter().any(|class| is_class(class, "Connector", name))
}

/// The default of `release` for the source of a copy that has no value of its own. The consumers
/// from the time of 0.2 know no such events, and the copies of 0.3 depend on them.
fn definitions(release: &str, settings: &Properties, lookup: Lookup<'_>) -> Option<&'static str> {
    let default = match release {
        UP_TO_0_2 => "false",
        ONLY_0_3 => "true",
        _ => return None,
    };
    let is = |key, value: &str| lookup(settings, key).eq_ignore_ascii_case(value);
    let applies = has_class(settings, &[POSTGRES_SOURCE])
        && is(DEFINITIONS, "")
        && is("ottla.snapshot.truncate", "true")
        && is("ottla.lossless.types", "true")
        && is("ottla.migration.mode", "snapshot")
        // Truncates are skipped by default.
        && !is("skipped.operations", "")
        && lookup(settings, "skipped.operations").split(',').all(|it| it.trim() != "t")
        && is("transforms", "")
        && !is("value.converter.schemas.enable", "false");
    applies.then_some(default)
}

#[cfg(test)]
mod tests {
    use serde_json::{Value as Json, json};

    use super::*;

    fn written(settings: &Properties, key: &str) -> String {
        settings.get(key).cloned().unwrap_or_default()
    }

    /// The converted record, which must survive being stored and read again.
    fn converted(record: Json) -> Stored {
        let read = |record| {
            let mut stored: Stored = serde_json::from_value(record).unwrap();
            convert(&mut stored, &written);
            stored
        };
        let stored = read(record);
        assert_eq!(json!(read(json!(stored))), json!(stored));
        stored
    }

    fn copy() -> Json {
        json!({
            "connector.class": "PostgresConnector", "ottla.snapshot.truncate": "true",
            "ottla.lossless.types": "True", "ottla.migration.mode": "snapshot",
            "skipped.operations": "none",
        })
    }

    #[test]
    fn only_an_http_sink_loses_the_retry_limits_that_it_ignored() {
        for (class, ignored, keeps_limit) in [
            ("HttpSink", Json::Null, false),
            ("HttpSink", json!(["max.retries"]), false),
            ("HttpSink", json!([]), true),
            ("JdbcSink", json!(["max.retries"]), true),
        ] {
            let properties = json!({"connector.class": class, "max.retries": "0"});
            let stored = converted(json!({"properties": properties, "ignored": ignored}));
            assert_eq!(stored.properties.contains_key("max.retries"), keeps_limit, "{ignored}");
        }
    }

    #[test]
    fn an_enabled_retry_limit_loses_only_its_switch() {
        let properties =
            json!({"connector.class": "HttpSink", "max.retries": "0", RETRY_SWITCH: "true"});
        let stored = converted(json!({"properties": properties, "ignored": []}));
        assert_eq!(Vec::from_iter(stored.properties.keys()), ["connector.class", "max.retries"]);
    }

    #[test]
    fn a_copy_keeps_the_events_of_its_release_also_if_it_is_submitted_again() {
        for (mut record, expected) in [
            (json!({}), "false"),
            (json!({"ignored": []}), "true"),
            (json!({"ignored": [], "created_by": "0.2"}), "false"),
            (json!({"ignored": [], "created_by": "later"}), ""),
        ] {
            record["properties"] = copy();
            let stored = converted(record);
            assert_eq!(stored.get(DEFINITIONS), expected);
            let mut again = serde_json::from_value(copy()).unwrap();
            assert_eq!(Some(inherit(Some(&stored), &mut again, &written)), stored.created_by);
            assert_eq!(again, stored.properties);
        }
    }

    #[test]
    fn a_source_that_has_chosen_or_is_no_copy_stays_as_it_is() {
        for (key, value) in [
            (DEFINITIONS, "false"),
            ("ottla.migration.mode", "warn"),
            ("skipped.operations", ""),
            ("skipped.operations", "d, t"),
            ("transforms", "unwrap"),
            ("value.converter.schemas.enable", "false"),
        ] {
            let mut properties = copy();
            properties[key] = json!(value);
            let stored = converted(json!({"properties": properties, "ignored": []}));
            assert_eq!(json!(stored.properties), properties);
        }
    }
}
