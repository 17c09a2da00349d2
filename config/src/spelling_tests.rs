//! Tests of the spelling of times, durations and sizes.

use super::*;
use crate::{Settings, Sources};

#[test]
fn omitted_time_parts_have_defaults() {
    for (text, ms) in [
        ("now", 10 * DAY),
        ("45s", 10 * DAY - 45_000),
        ("2h", 10 * DAY - 7_200_000),
        ("7d", 3 * DAY),
        ("P1D", 9 * DAY),
        ("1970-01-03", 2 * DAY),
        ("1970-1-3T1:30", 2 * DAY + 5_400_000),
        ("1970-01-03T01:30:05", 2 * DAY + 5_405_000),
        ("1970-01-03T01:30:05.007", 2 * DAY + 5_405_007),
        ("1970-01-03 01:30:05,007", 2 * DAY + 5_405_007),
        ("1970-01-03T01:30:05.5", 2 * DAY + 5_405_500),
    ] {
        assert_eq!(time_ms(text, 10 * DAY), Ok(ms), "{text}");
    }
    for wrong in [
        "",
        "d",
        "-7d",
        "soon",
        "7",
        "1mo",
        "18:30:00",
        "2h ago",
        "31-01-26",
        "1970-13-01",
        "1970-01-03T25:00",
    ] {
        assert!(time_ms(wrong, 0).is_err(), "{wrong}");
    }
}

#[test]
fn a_zone_is_applied_or_refused() {
    for text in [
        "2027-01-01T12:00:00Z",
        "2027-01-01t12:00z",
        "2027-01-01T12:00:00.000999Z",
        "2027-01-01 12:00:00 UTC",
        "2027-01-01T17:30:00+05:30",
        "2027-01-01 17:30:00 +0530",
        "2027-01-01T04:00-08",
        "2027-01-01T13:00:00.000+01:00[Europe/Paris]",
        "1798804800000",
    ] {
        assert_eq!(zoned_time_ms(text, 0), Ok(1_798_804_800_000), "{text}");
    }
    for zone in [" CET", " PM", "+1", "+013", "+25:00", " 01:00"] {
        assert_eq!(date_ms(&format!("2027-01-01T12:00:00{zone}")), None, "{zone}");
    }
    for wrong in ["2027-01-01T12:00:00", "2027-01-01", "1798804800", "1798804800000000"] {
        assert!(zoned_time_ms(wrong, 0).is_err(), "{wrong}");
    }
}

#[test]
fn durations_add_up() {
    for text in ["90m", "1.5h", "0.0625d", "1h30m", "1 h 30 min", "5400000ms", "PT1H30M"] {
        assert_eq!(duration_ms(text), Ok(90 * MINUTE), "{text}");
    }
    for wrong in
        ["", "3", "1M", "1h30", "1,5h", "1,500ms", "P1M", "1.h", "1.2.3s", "999999999999999d"]
    {
        assert!(duration_ms(wrong).is_err(), "{wrong}");
    }
}

#[test]
fn sizes_have_decimal_and_binary_units() {
    assert_eq!(
        ["10GB", "2 kb", "1MiB"].map(size_with_unit),
        [10_000_000_000, 2_000, 1 << 20].map(Some)
    );
    assert_eq!(["10B", "10/s", "1.5KiB/s"].map(size_with_unit), [10, 10, 1_536].map(Some));
    assert_eq!(["10", "1.5", "GB", "-1GB", "1G", "99999999999TB"].map(size_with_unit), [None; 6]);
    assert_eq!(size_text(1_500_000).to_string(), "1.5 MB");
}

#[test]
fn the_spellings_of_the_manual_have_their_values() {
    for (text, ms) in [
        ("500ms", 500),
        ("45s", 45 * SECOND),
        ("1h30m", 90 * MINUTE),
        ("7d", 7 * DAY),
        ("PT2H", 2 * HOUR),
    ] {
        assert_eq!(duration_ms(text), Ok(ms), "{text}");
    }
    for (text, bytes) in
        [("500kB", 500_000), ("50MB", 50_000_000), ("1.5GB", 1_500_000_000), ("512MiB", 512 << 20)]
    {
        assert_eq!(size_with_unit(text), Some(bytes), "{text}");
    }
    let evening = 1_769_884_200_000;
    for text in ["2026-01-31T18:30:00Z", "2026-01-31 19:30+01:00", "2026-01-31T18:30:00.000"] {
        assert_eq!(time_ms(text, 0), Ok(evening), "{text}");
    }
    assert_eq!(time_ms("2026-01-31", 0), Ok(evening - 18 * HOUR - 30 * MINUTE));
}

#[test]
fn dates_at_the_edges_of_the_calendar_keep_their_values() {
    for (text, ms) in [
        ("1969-12-31T23:59:59.9995", -1),
        ("1970-01-01T23:59:60Z", DAY - 1),
        ("9999-12-31T23:59:59.999Z", 253_402_300_799_999),
    ] {
        assert_eq!(date_ms(text), Some(ms), "{text}");
        assert_eq!(utc(ms).and_then(|it| date_ms(&it.to_string())), Some(ms));
    }
    for wrong in
        ["2027-02-29", "2027-01-01T", "2027-01-01T12", "2027-01-01T12:00:61", "2027-01-01-05"]
    {
        assert_eq!(date_ms(wrong), None, "{wrong}");
    }
}

#[test]
fn a_setting_is_converted_to_its_own_unit_or_left_alone() {
    for (key, text, value) in [
        ("retention.ms", "3d", "259200000"),
        ("retention.ms", "3", "3"),
        ("retention.ms", "-PT0.001S", "-PT0.001S"),
        ("log.retention.hours", "3d", "72"),
        ("log.retention.hours", "30m", "30m"),
        ("retention.bytes", "3m", "3m"),
        ("producer_byte_rate", "1MB/s", "1000000"),
        ("group.max.size", "1kB", "1kB"),
        ("listener.name.bytes.ssl.key.password", "1kB", "1kB"),
    ] {
        assert_eq!(setting_value(key, text), value, "{key}");
    }
}

#[test]
fn files_variables_and_overrides_take_units() {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), "log.segment.bytes=2MiB").unwrap();
    let sources = Sources {
        file: Some(file.path().to_owned()),
        environment: [("KAFKA_LOG_RETENTION_BYTES".into(), "1GB".into())].into(),
        overrides: vec!["log.retention.hours=3d".to_owned()],
    };
    let defaults = crate::topic_defaults(&Settings::load(&sources).unwrap().settings);
    assert_eq!(defaults["segment.bytes"], "2097152");
    assert_eq!(defaults["retention.bytes"], "1000000000");
    assert_eq!(defaults["retention.ms"], "259200000");
}

proptest::proptest! {
    #[test]
    fn no_text_causes_a_panic(text in "(2027-01-01T)?[0-9:.,+ Tdhmsé-]{0,24}(TiB)?") {
        _ = time_ms(&text, 0);
        _ = size_with_unit(&text);
    }
}
