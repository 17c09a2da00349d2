//! Tests of how settings configure listeners and clients.

use super::*;
use crate::TokenSource;
use crate::testing::{OAUTH, PLAIN, SCRAM, lookup};

fn server(lines: &str, file: &str) -> Result<ListenerConfig, ConfigError> {
    let file = JaasFile::parse("file", "jaas.conf", file).unwrap();
    ListenerSettings { name: "EXT", get: &lookup(lines), jaas_file: Some(&file) }.server()
}

fn client(lines: &str) -> Result<Credentials, ConfigError> {
    let file = format!("KafkaClient {{ {PLAIN} required username=filed password=s3cret; }};");
    Credentials::from_properties(&lookup(lines), || JaasFile::parse("", "", &file).map(Some))
}

#[test]
fn the_most_specific_jaas_configuration_wins() {
    let users = |lines: &str, file: &str| {
        let config = server(&format!("{ENABLED}=PLAIN\n{lines}"), file).unwrap();
        assert!(!format!("{config:?}").contains("s3cret"));
        config.passwords.into_keys().collect::<Vec<_>>()
    };
    let module = |user: &str| format!("{PLAIN} required user_{user}=s3cret;");
    let general = format!("KafkaServer {{ {SCRAM} required user_x=y; {} }};", module("general"));
    let both = format!("{general} ext.KafkaServer {{ {} }};", module("own"));
    assert_eq!(users(&format!("{JAAS}={}", module("unused")), &general), ["general"]);
    assert_eq!(users("", &both), ["own"]);
    assert_eq!(users(&format!("listener.name.ext.plain.{JAAS}={}", module("set")), &both), ["set"]);
}

#[test]
fn what_cannot_be_honoured_is_refused_by_name() {
    let valid = format!("{ENABLED}=SCRAM-SHA-256, OAUTHBEARER\n{OAUTH}");
    assert_eq!(server(&valid, "").unwrap().mechanisms().count(), 2);
    assert!(server("", "").unwrap_err().reason.contains("Kerberos"));
    for (change, said) in [
        ("listener.name.ext.sasl.enabled.mechanisms=SCRAM-SHA-256,GSSAPI", "Kerberos"),
        ("sasl.enabled.mechanisms=", "not supported"),
        ("delegation.token.secret.key=s3cret", "delegation tokens"),
        ("listener.name.ext.scram-sha-256.sasl.jaas.config=com.x.Ldap required;", "com.x.Ldap"),
        ("listener.name.ext.oauthbearer.sasl.server.callback.handler.class=a.B", "a.B"),
        ("sasl.oauthbearer.jwks.endpoint.url=", "make up a token"),
        ("sasl.oauthbearer.jwks.endpoint.url=ftp://a", "https:"),
        ("sasl.oauthbearer.expected.issuer= ", "another service"),
    ] {
        let error = server(&format!("{valid}\n{change}"), "").unwrap_err();
        assert!(change.starts_with(&error.key) && error.reason.contains(said), "{error}");
    }
    let error = server(&format!("{ENABLED}=PLAIN"), "").unwrap_err();
    assert_eq!(error.key, "listener.name.ext.plain.sasl.jaas.config");
}

#[test]
fn a_claim_is_unverified_only_if_that_is_allowed_and_no_value_is_expected() {
    let checked = |changes: &[&str]| {
        let changes: Vec<_> = changes.iter().map(|it| format!("sasl.oauthbearer.{it}")).collect();
        let lines = format!("{ENABLED}=OAUTHBEARER\n{OAUTH}\n{}", changes.join("\n"));
        let rules = server(&lines, "").unwrap().token_rules.unwrap();
        [rules.issuer.is_some(), rules.audiences.is_some()]
    };
    let [issuer, audience] = ["allow.unverified.issuer=true", "allow.unverified.audience=true"];
    assert_eq!(checked(&[issuer, audience]), [true, true]);
    assert_eq!(checked(&[issuer, "expected.issuer=", "expected.audience="]), [false, true]);
    assert_eq!(checked(&[audience, "expected.audience="]), [true, false]);
}

#[test]
fn clients_use_the_names_of_java_or_librdkafka() {
    let java = format!("sasl.mechanism=SCRAM-SHA-512\n{JAAS}={SCRAM} required username=a");
    for (lines, user) in [
        (format!("{java} password=s3cret;").as_str(), "a"),
        ("sasl.mechanisms=PLAIN\nsasl.username=b\nsasl.password=s3cret", "b"),
        ("sasl.mechanism=PLAIN", "filed"),
    ] {
        let credentials = client(lines).unwrap();
        assert_eq!(credentials.user(), Some(user));
        assert!(!format!("{credentials:?}").contains("s3cret"));
    }
    assert!(client(&format!("{java};")).unwrap_err().reason.contains("password"));
    let error = client(&format!("{java} password=b tokenauth=true;")).unwrap_err();
    assert!(error.reason.contains("delegation"), "{error}");
    let oauth = "sasl.mechanism=OAUTHBEARER\nsasl.oauthbearer.token.endpoint.url=file:///t";
    let credentials = client(oauth).unwrap();
    assert!(matches!(credentials.token_source(), Some(TokenSource::File(path)) if path == "/t"));
}
