//! Tests of values, rules and their error messages.

use proptest::prelude::*;

use super::*;
use crate::table;

fn refused(key: &str, text: &str) -> String {
    let definition = table::broker(key).or_else(|| table::topic(key)).expect("a key");
    definition.parse(text).expect_err("refused").to_string()
}

#[test]
fn errors_name_the_expected_value() {
    for (key, text, expected) in [
        (
            "num.io.threads",
            "abc",
            "Invalid value abc for configuration num.io.threads: expected a whole \
             number up to 2147483647",
        ),
        (
            "num.io.threads",
            "0",
            "Invalid value 0 for configuration num.io.threads: expected a number of \
             at least 1",
        ),
        (
            "delete.topic.enable",
            "yes",
            "Invalid value yes for configuration delete.topic.enable: expected true or false",
        ),
        (
            "log.cleaner.min.cleanable.ratio",
            "1.5",
            "Invalid value 1.5 for configuration log.cleaner.min.cleanable.ratio: expected a \
             number from 0 to 1",
        ),
        (
            "compression.type",
            "foo",
            "Invalid value foo for configuration compression.type: expected one of \
             uncompressed, zstd, lz4, snappy, gzip, producer",
        ),
        (
            "log.cleanup.policy",
            "foo",
            "Invalid value foo for configuration log.cleanup.policy: expected any of compact, \
             delete separated by commas",
        ),
    ] {
        assert_eq!(refused(key, text), expected);
    }
}

#[test]
fn level_and_list_errors_name_the_expected_value() {
    for (key, text, expected) in [
        (
            "compression.gzip.level",
            "0",
            "Invalid value 0 for configuration compression.gzip.level: expected a number from 1 to \
             9, or -1",
        ),
        ("listeners", "", "listeners is empty: expected values separated by commas"),
        ("listeners", "a,,b", "listeners contains an empty list item"),
        (
            "process.roles",
            "",
            "process.roles is empty: expected any of broker, controller separated by commas",
        ),
        (
            "group.consumer.migration.policy",
            "foo",
            "Invalid value foo for configuration group.consumer.migration.policy: expected one of \
             DISABLED, DOWNGRADE, UPGRADE, BIDIRECTIONAL in any case",
        ),
        (
            "leader.replication.throttled.replicas",
            "x",
            "Invalid value x for configuration leader.replication.throttled.replicas: expected * \
             or partition:broker pairs separated by commas",
        ),
    ] {
        assert_eq!(refused(key, text), expected);
    }
}

#[test]
fn values_are_read_as_java_reads_them() {
    let read = |kind, text| Value::parse(kind, "key", text).ok();
    assert_eq!(read(Kind::Int, " +5 "), Some(Value::Int(5)));
    assert_eq!(read(Kind::Int, "99999999999"), None);
    assert_eq!(read(Kind::Long, "1.5"), None);
    assert_eq!(read(Kind::Boolean, "TRUE"), Some(Value::Boolean(true)));
    assert_eq!(read(Kind::Double, "0.5d"), Some(Value::Double(0.5)));
    assert_eq!(read(Kind::Double, "1e3"), Some(Value::Double(1000.0)));
    assert_eq!(read(Kind::Double, "inf"), None);
    let list = Value::List(vec!["a".into(), "b".into()]);
    assert_eq!(read(Kind::List, "a , b,a"), Some(list));
    assert_eq!(read(Kind::List, " "), Some(Value::List(Vec::new())));
    assert_eq!(read(Kind::Password, " x "), Some(Value::Text(" x ".into())));
}

#[test]
fn doubles_are_written_as_java_writes_them() {
    assert_eq!(Value::Double(f64::MAX).to_string(), "1.7976931348623157E308");
    assert_eq!(Value::Double(0.5).to_string(), "0.5");
    assert_eq!(Value::Double(2_147_483_647.0).to_string(), "2.147483647E9");
    assert_eq!(Value::Double(1e10).to_string(), "1.0E10");
    assert_eq!(Value::Double(3.0).to_string(), "3.0");
}

proptest! {
    #[test]
    fn any_text_for_any_key_is_read_or_refused(text in "\\PC{0,30}", pick in 0usize..500) {
        let count = table::definitions().count();
        let definition = table::definitions().nth(pick % count).expect("a key");
        if let Ok(value) = definition.parse(&text) {
            // A parsed value must round-trip through its string form.
            let again = definition.parse(&value.to_string());
            prop_assert_eq!(again.expect("reads again"), value);
        }
    }

    #[test]
    fn numbers_keep_their_value(number in any::<i64>()) {
        let value = Value::parse(Kind::Long, "key", &number.to_string()).expect("a number");
        prop_assert_eq!(value, Value::Long(number));
    }

    #[test]
    fn a_double_round_trips(number in any::<f64>().prop_filter("finite", |n| n.is_finite())) {
        let text = Value::Double(number).to_string();
        prop_assert_eq!(Value::parse(Kind::Double, "key", &text).ok(), Some(Value::Double(number)));
    }
}
