//! Tests how stored settings are read.

use super::*;
use crate::{Layer, Settings, topic_config, validate_topic};

const THROTTLE: &str = "leader.replication.throttled.rate";

fn map(pairs: &[(&str, &str)]) -> BTreeMap<String, String> {
    pairs.iter().map(|(key, text)| ((*key).to_owned(), (*text).to_owned())).collect()
}

#[test]
fn an_ignored_value_takes_effect_unless_it_allows_unclean_elections() {
    let read = |holder: Holder, text| {
        holder.value::<bool>(&map(&[(UNCLEAN_ELECTION, text)]), UNCLEAN_ELECTION)
    };
    assert_eq!(read(Holder::Topic, "False"), Some(false));
    assert_eq!(read(Holder::Topic, " true "), Some(true));
    assert_eq!(read(Holder::Topic, "True"), None);
    assert_eq!(read(Holder::Broker, "true"), None);
    assert_eq!(Holder::Topic.text_to_store(UNCLEAN_ELECTION, "True"), "true");
    let remark = |text| Holder::Cluster.remark(UNCLEAN_ELECTION, text);
    assert!(matches!(remark("TRUE"), Some(Remark::Held)));
    assert!(remark("FALSE").is_none());
    assert!(remark("false").is_none());
}

#[test]
fn a_throttle_is_a_number_in_any_spelling_that_has_worked() {
    let read = |text| Holder::Broker.value::<i64>(&map(&[(THROTTLE, text)]), THROTTLE);
    for text in ["1000", "+1000", "1e3", "1000.0", " 1000"] {
        assert_eq!(read(text), Some(1_000), "{text}");
    }
    for text in ["100kB", "-1", "NaN", ""] {
        assert_eq!(read(text), None, "{text}");
        assert!(matches!(Holder::Broker.remark(THROTTLE, text), Some(Remark::Unreadable(_))));
    }
}

#[test]
fn every_negative_retention_of_a_broker_keeps_records_forever() {
    for key in ["log.retention.ms", "log.retention.minutes", "log.retention.hours"] {
        let settings = Settings::with([(key, "-2")]).unwrap();
        assert_eq!(topic_config(&settings, &BTreeMap::new()).retention_ms, -1, "{key}");
    }
}

#[test]
fn a_stored_fault_blocks_no_other_key_and_hides_no_new_fault() {
    let settings = Settings::defaults();
    let lags = [("min.compaction.lag.ms", "9"), ("max.compaction.lag.ms", "5")];
    let existing = map(&[[("flush.ms", "soon"), ("former.key", "1")], lags].concat());
    let change = |key: &str, text: &str| {
        let mut wanted = existing.clone();
        wanted.insert(key.to_owned(), text.to_owned());
        check_change(&wanted, &existing, |it| validate_topic(&settings, it)).is_ok()
    };
    assert!(change("retention.ms", "1000"));
    assert!(!change("retention.ms", "long"));
    assert!(!change("flush.ms", "later"));
    assert!(!change("max.compaction.lag.ms", "6"));
}

#[test]
fn a_dynamic_value_that_does_not_apply_leaves_the_others_in_force() {
    let settings = Settings::with([
        ("max.connections.per.ip", "0"),
        ("max.connections.per.ip.overrides", "127.0.0.1:5"),
    ]);
    let cluster = map(&[
        ("log.retention.ms", "-1"),
        ("max.connections.per.ip.overrides", ""),
        ("message.max.bytes", "big"),
    ]);
    let broker = map(&[("log.retention.bytes", "5"), ("message.max.bytes", "7")]);
    let settings = settings.unwrap().with_valid_dynamic(&cluster, &broker, |_| {});
    assert_eq!((settings.log_retention_ms, settings.message_max_bytes), (-1, 7));
    assert_eq!(settings.log_retention_bytes, -1, "earlier releases ignored it, and it deletes");
    let inactive = settings.values().inactive("message.max.bytes", Layer::DynamicDefaultBroker);
    assert_eq!(inactive, Some("big"));
}
