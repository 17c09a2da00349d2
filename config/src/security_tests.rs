//! Tests that unsupported security settings are rejected from every source, and harmless ones are
//! accepted.

use std::collections::BTreeMap;

use super::*;
use crate::{LoadError, Loaded, SecurityProtocol, Settings, Sources, definitions};

const MAP: &str = "listener.security.protocol.map";

/// The ways to pass settings to `Settings::load`.
#[derive(Clone, Copy, Debug)]
enum Via {
    File,
    Override,
    Variables(&'static str),
}

const SOURCES: [Via; 5] = [
    Via::File,
    Via::Override,
    Via::Variables("KAFKA_"),
    Via::Variables("KAFKA_CFG_"),
    Via::Variables("OTTLA_"),
];

/// Splits `key=value key=value`.
fn pairs(settings: &str) -> impl Iterator<Item = (&str, &str)> {
    settings.split_whitespace().map(|pair| pair.split_once('=').expect("key=value"))
}

fn variables(prefix: &str, settings: &str) -> Vec<(String, String)> {
    let name = |key: &str| format!("{prefix}{}", key.to_uppercase().replace('.', "_"));
    pairs(settings).map(|(key, value)| (name(key), value.to_owned())).collect()
}

fn load(via: Via, settings: &str) -> Result<Loaded, LoadError> {
    let file = tempfile::NamedTempFile::new().expect("a file");
    let mut sources = Sources::default();
    match via {
        Via::File => {
            std::fs::write(file.path(), settings.replace(' ', "\n")).expect("written");
            sources.file = Some(file.path().to_owned());
        }
        Via::Override => sources.overrides = settings.split_whitespace().map(Into::into).collect(),
        Via::Variables(prefix) => sources.environment = variables(prefix, settings),
    }
    Settings::load(&sources)
}

/// Configurations that ask for security that Ottla lacks, and must be rejected. In each, the first
/// key is the one that the error must name.
const REJECTED: [&str; 14] = [
    "authorizer.class.name=com.example.Authorizer",
    "principal.builder.class=com.example.Builder",
    "listener.name.plaintext.principal.builder.class=com.example.Builder",
    "create.topic.policy.class.name=com.example.Policy",
    "alter.config.policy.class.name=com.example.Policy",
    "security.inter.broker.protocol=SSL",
    "security.inter.broker.protocol=SASL_PLAINTEXT",
    "listeners=PLAINTEXT://:1,sasl_ssl://:2",
    "advertised.listeners=SASL_SSL://a:1",
    "listener.security.protocol.map=PLAINTEXT:PLAINTEXT,plaintext:ssl",
    // A controller listener without a certificate is rejected on a quorum voter, and also on a
    // standalone node, which would not even open it.
    "listeners=PLAINTEXT://:1,C://:2 controller.listener.names=C controller.quorum.voters=1@a:2 \
     listener.security.protocol.map=PLAINTEXT:PLAINTEXT,C:SSL",
    "listeners=PLAINTEXT://:1,SASL_SSL://:2 controller.listener.names=SASL_SSL",
    "ssl.engine.factory.class=com.example.Factory",
    // The listener named SSL would carry the traffic between brokers in the clear.
    "security.inter.broker.protocol=SSL listeners=SSL://:1 \
     listener.security.protocol.map=SSL:PLAINTEXT",
];

#[test]
fn a_missing_protection_stops_the_start_from_every_source() {
    for settings in REJECTED {
        let (key, _) = pairs(settings).next().expect("a key");
        for via in SOURCES {
            let error = load(via, settings).err().unwrap_or_else(|| panic!("{via:?} {settings}"));
            assert_eq!(error.error.key(), Some(key), "{via:?}: {error}");
            assert!(error.place.is_some(), "{via:?}: {error}");
        }
        // The same settings must be rejected by `Settings::with`, which a broker embedded in
        // another program uses.
        assert_eq!(Settings::with(pairs(settings)).expect_err(settings).key(), Some(key));
    }
}

#[test]
fn a_missing_protection_cannot_be_set_dynamically() {
    let start = "listeners=PLAINTEXT://:1,C://:2 controller.listener.names=C";
    let start = load(Via::Override, start).expect("valid").settings;
    for change in [
        "principal.builder.class=com.example.Builder",
        "listener.name.plaintext.principal.builder.class=com.example.Builder",
        "listener.security.protocol.map=PLAINTEXT:PLAINTEXT,C:SSL",
        "listeners=PLAINTEXT://:1,C://:2,SSL://:3",
    ] {
        let own: BTreeMap<_, _> = pairs(change).map(|(k, v)| (k.into(), v.into())).collect();
        let error = start.check_dynamic(&BTreeMap::new(), &own).expect_err(change);
        assert_eq!(error.key(), own.keys().next().map(String::as_str));
    }
}

#[test]
fn a_stored_protection_does_not_cancel_other_dynamic_settings() {
    let stored = pairs("principal.builder.class=com.example.Builder log.retention.ms=-1");
    let stored = stored.map(|(key, value)| (key.into(), value.into())).collect();
    let mut rejected = Vec::new();
    let settings = Settings::defaults().with_valid_dynamic(&BTreeMap::new(), &stored, |error| {
        rejected.extend(error.key().map(str::to_owned));
    });
    assert_eq!(settings.log_retention_ms, -1);
    assert_eq!(rejected, ["principal.builder.class"]);
}

#[test]
fn settings_that_ask_for_no_missing_protection_are_accepted() {
    let stock_map = "listener.security.protocol.map=CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,\
                     SSL:SSL,SASL_PLAINTEXT:SASL_PLAINTEXT,SASL_SSL:SASL_SSL";
    for settings in [
        stock_map,
        "authorizer.class.name= security.inter.broker.protocol=PLAINTEXT",
        "ssl.keystore.location=/k.jks ssl.keystore.password=x ssl.client.auth=required",
        "sasl.enabled.mechanisms=PLAIN super.users=User:a allow.everyone.if.no.acl.found=false",
        // A listener named `SSL` but mapped to PLAINTEXT is accepted, as used behind a proxy that
        // terminates TLS.
        "listeners=SSL://:1 listener.security.protocol.map=SSL:PLAINTEXT",
    ] {
        for via in SOURCES {
            load(via, settings).unwrap_or_else(|error| panic!("{via:?}: {error}"));
        }
    }
    let defaults = definitions().filter_map(|it| Some((it.name, it.default?)));
    Settings::with(defaults).expect("every default may be written out");
}

#[test]
fn errors_name_the_kafka_cfg_variable() {
    let mut environment = variables("KAFKA_CFG_", "listener.security.protocol.map=PLAINTEXT:SSL");
    environment.extend(variables("KAFKA_CFG_", "num.partitions=2 authorizer.class.name=A"));
    let mut sources = Sources { environment, ..Sources::default() };
    let error = Settings::load(&sources).expect_err("rejected");
    let place = "by KAFKA_CFG_AUTHORIZER_CLASS_NAME in the environment";
    assert_eq!(error.place.as_deref(), Some(place));
    let more: Vec<_> = error.beside.more.iter().map(|other| other.error.key()).collect();
    assert_eq!(more, [Some(MAP)]);

    sources.overrides = vec!["authorizer.class.name=".into(), format!("{MAP}=PLAINTEXT:PLAINTEXT")];
    assert_eq!(Settings::load(&sources).expect("overridden").settings.num_partitions, 2);
}

#[test]
fn a_kafka_cfg_variable_does_not_hide_another_layer() {
    let mut environment = variables("KAFKA_", "security.inter.broker.protocol=SSL");
    environment.extend(variables("KAFKA_CFG_", "security.inter.broker.protocol=PLAINTEXT"));
    Settings::load(&Sources { environment, ..Sources::default() }).expect_err("rejected");
}

#[test]
fn every_protection_is_a_key_in_the_table() {
    let known = definitions().filter(|it| it.is_unsupported_protection());
    assert_eq!(known.count(), PROTECTIONS.len());
}

#[test]
fn a_listener_has_its_own_value_or_the_common_one() {
    let settings = "listeners=SSL://:1 ssl.keystore.location=common zookeeper.connect=a:1 \
                    listener.name.ssl.ssl.keystore.location=own";
    let settings = Settings::with(pairs(settings)).expect("valid");
    let location = |listener| settings.for_listener(listener, "ssl.keystore.location");
    let own = Some(("listener.name.ssl.ssl.keystore.location".to_owned(), "own"));
    assert_eq!(location("SSL"), own);
    assert_eq!(location("OTHER"), Some(("ssl.keystore.location".to_owned(), "common")));
    // With ZooKeeper, the controller listener is derived from the inter-broker listener.
    assert_eq!(settings.controller_protocol(), Some(("CONTROLLER", SecurityProtocol::Ssl)));
    assert_eq!(location("CONTROLLER"), own);
}

#[test]
fn a_broker_connects_to_the_controllers_with_the_mapped_protocol() {
    let settings = "listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CONTROLLER:SSL \
                    process.roles=broker controller.quorum.bootstrap.servers=a:2";
    let settings = Settings::with(pairs(settings)).expect("valid");
    assert_eq!(settings.controller_protocol(), Some(("CONTROLLER", SecurityProtocol::Ssl)));
    assert_eq!(settings.inter_broker_protocol(), SecurityProtocol::Plaintext);
}
