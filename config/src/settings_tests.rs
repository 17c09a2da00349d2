//! Tests of the effective settings and of cross-key validation.

use super::*;

fn refused(pairs: &[(&str, &str)]) -> String {
    Settings::with(pairs.iter().copied()).expect_err("refused").to_string()
}

#[test]
fn defaults_are_kafkas() {
    let settings = Settings::defaults();
    assert_eq!(settings.node_id, 1);
    assert_eq!(settings.log_retention_ms, 7 * 24 * 3_600_000);
    assert_eq!(settings.log_flush_interval_ms, i64::MAX);
    assert_eq!(settings.log_dirs, [PathBuf::from("data")]);
    assert_eq!(settings.metadata_log_dir, PathBuf::from("data"));
    assert_eq!(settings.listeners.len(), 1);
    assert_eq!(settings.advertised_listeners[0].to_string(), "PLAINTEXT://localhost:9092");
    assert_eq!(settings.inter_broker_listener_name, "PLAINTEXT");
}

#[test]
fn finer_units_take_precedence() {
    let with = |pairs: &[(&str, &str)]| Settings::with(pairs.iter().copied()).expect("valid");
    let hours = ("log.retention.hours", "2");
    let minutes = ("log.retention.minutes", "3");
    assert_eq!(with(&[hours]).log_retention_ms, 7_200_000);
    assert_eq!(with(&[minutes, hours]).log_retention_ms, 180_000);
    assert_eq!(with(&[("log.retention.ms", "4"), minutes, hours]).log_retention_ms, 4);
    assert_eq!(with(&[("log.retention.hours", "-1")]).log_retention_ms, -1);
    let roll = [("log.roll.hours", "1"), ("log.roll.jitter.ms", "9")];
    assert_eq!(with(&roll).log_roll_ms, 3_600_000);
    assert_eq!(with(&roll).log_roll_jitter_ms, 9);
    assert_eq!(with(&[("log.flush.scheduler.interval.ms", "8")]).log_flush_interval_ms, 8);
}

#[test]
fn conflicting_settings_are_rejected() {
    for (pairs, expected) in [
        (
            &[("node.id", "2"), ("broker.id", "3")][..],
            "Invalid value 2 for configuration node.id: conflicts with broker.id=3; set only \
             one of them",
        ),
        (&[("log.retention.hours", "0")], "-1 retains them forever"),
        (&[("log.roll.ms", "0")], "log.roll.ms: expected a number of at least 1"),
        (&[("log.dirs", "")], "log.dirs is empty"),
        (&[("queued.max.request.bytes", "5")], "(socket.request.max.bytes)"),
        (&[("max.connections.per.ip", "0")], "add exceptions to max.connections.per.ip.overrides"),
        (&[("max.connections.per.ip.overrides", "foo:bar")], "address:count pairs"),
        (&[("offsets.topic.compression.codec", "9")], "expected 0 (none), 1 (gzip)"),
        (&[("advertised.listeners", "PLAINTEXT://0.0.0.0:1")], "clients cannot connect to 0.0.0.0"),
        (
            &[
                ("advertised.listeners", "B://a:1"),
                ("listeners", "A://:1"),
                ("listener.security.protocol.map", "A:PLAINTEXT,B:PLAINTEXT"),
            ],
            "may only use names from listeners",
        ),
        (&[("advertised.listeners", "SSL://a:1")], "has no certificate: set ssl.keystore.location"),
        (&[("listeners", "SSL://:9093")], "has no certificate: set ssl.keystore.location"),
        (&[("listeners", "PLAINTEXT://:1,SASL_SSL://:2")], "listener SASL_SSL uses"),
        (&[("listeners", "FOO://:1")], "listener.security.protocol.map has no protocol for FOO"),
        (
            &[("inter.broker.listener.name", "X")],
            "listener.security.protocol.map has no protocol for X",
        ),
        (
            &[
                ("inter.broker.listener.name", "PLAINTEXT"),
                ("security.inter.broker.protocol", "PLAINTEXT"),
            ],
            "set only one of them",
        ),
        (&[("controller.listener.names", "PLAINTEXT")], "there is no listener for clients"),
        (
            &[("listener.name.plaintext.max.connections", "x")],
            "expected a whole number up to 2147483647",
        ),
        (&[("sasl.login.refresh.window.factor", "x")], "expected a number"),
    ] {
        let error = refused(pairs);
        assert!(error.contains(expected), "{pairs:?}: {error}");
    }
}

#[test]
fn dynamic_settings_override_static_ones() {
    let fixed =
        Settings::with([("log.retention.ms", "1000"), ("max.connections", "7")]).expect("valid");
    let one = |key: &str, text: &str| BTreeMap::from([(key.to_owned(), text.to_owned())]);
    let cluster = one("log.retention.ms", "2000");
    let both = fixed.with_dynamic(&cluster, &one("log.retention.ms", "3000")).expect("valid");
    assert_eq!(both.log_retention_ms, 3000);
    assert_eq!(both.max_connections, 7);
    let layers: Vec<_> = both.values().chain("log.retention.ms").into_iter().collect();
    let expected = [
        ("3000", Layer::DynamicBroker),
        ("2000", Layer::DynamicDefaultBroker),
        ("1000", Layer::Override),
    ];
    assert_eq!(layers, expected);
    let none = BTreeMap::new();
    assert_eq!(both.with_dynamic(&cluster, &none).expect("valid").log_retention_ms, 2000);
    assert_eq!(both.with_dynamic(&none, &none).expect("valid"), fixed);
    let error = fixed.with_dynamic(&one("log.retention.ms", "x"), &none).expect_err("refused");
    assert_eq!(error.key(), Some("log.retention.ms"));
}

#[test]
fn internal_replication_factors_are_capped_at_the_broker_count() {
    assert_eq!(Settings::internal_replication_factor(3, 1), 1);
    assert_eq!(Settings::internal_replication_factor(3, 5), 3);
    assert_eq!(Settings::internal_replication_factor(3, 0), 1);
}

#[test]
fn listener_prefixes_lead_to_the_plain_key() {
    let key = |name| definition_of(name).map(|(listener, it)| (listener, it.name));
    assert_eq!(key("max.connections"), Some((None, "max.connections")));
    let prefixed = key("listener.name.x.ssl.keystore.location");
    assert_eq!(prefixed, Some((Some("x"), "ssl.keystore.location")));
    let mechanism = key("listener.name.x.scram-sha-256.sasl.jaas.config");
    assert_eq!(mechanism, Some((Some("x"), "sasl.jaas.config")));
    assert_eq!(key("listener.name.x.nothing"), None);
}
