//! OAUTHBEARER: how a broker gets its keys, and which tokens it rejects.

use ottla_integration::wait::wait_for;

use super::provider::{NO_KEY, Provider, module, token};
use super::{Home, LIMIT, SECRET, options};

#[test]
fn tokens_are_checked_and_a_rotated_key_is_found_over_https() {
    let home = Home::new();
    home.write_certificates();
    let provider = Provider::start(Some(&home.path("node.pem")));
    let untrusting = provider.trusted_by(options("OAUTHBEARER"));
    let untrusting = untrusting.set("sasl.oauthbearer.jwks.endpoint.retry.backoff.max.ms", 0);
    let mut refused = untrusting.spawn(home.0.path());
    assert_eq!(refused.wait_for_exit(LIMIT).code(), Some(1));
    assert!(refused.output().contains(&provider.url("keys")), "{}", refused.output());

    let trust = format!("ssl.truststore.location=\"{}\"", home.path("ca.crt"));
    let broker = provider
        .trusted_by(options("OAUTHBEARER"))
        .set("listener.name.plaintext.oauthbearer.sasl.jaas.config", module(&trust))
        .start();
    let list = |settings: &str| {
        let client = home.client("client", &broker.bootstrap(), settings);
        home.ottla(&format!("topics --list {client}"))
    };
    let list_with = |token: &str| {
        let path = home.write("token", token);
        let key = "sasl.oauthbearer.token.endpoint.url";
        list(&format!("sasl.mechanism=OAUTHBEARER\n{key}=file://{}", path.display()))
    };
    list(&provider.settings(SECRET, &trust)).unwrap();
    assert!(list(&provider.settings("wrong", &trust)).unwrap_err().contains("401"));
    let foreign = token(1, "another-service");
    assert!(list_with(&foreign).unwrap_err().contains("token is rejected"));
    wait_for("the log line", LIMIT, || broker.log().contains("audience is not").then_some(()));
    assert!(foreign.split('.').all(|part| !broker.log().contains(part)));

    provider.use_key(2);
    wait_for("the new key", LIMIT, || list_with(&token(2, "kafka")).ok());
    list_with(&token(1, "kafka")).unwrap_err();
    drop(provider);
    list_with(&token(2, "kafka")).unwrap();
}

#[test]
fn keys_are_found_behind_a_redirect_and_revoked_by_an_empty_set() {
    let (home, provider) = (Home::new(), Provider::start(None));
    let broker = provider
        .trusted_by(options("OAUTHBEARER"))
        .set("sasl.oauthbearer.jwks.endpoint.url", provider.url("moved"))
        .set("sasl.oauthbearer.jwks.endpoint.refresh.ms", 100)
        .start();
    let path = home.write("token", &token(1, "kafka"));
    let url = format!("sasl.oauthbearer.token.endpoint.url=file://{}", path.display());
    let client =
        home.client("client", &broker.bootstrap(), &format!("sasl.mechanism=OAUTHBEARER\n{url}"));
    let list = || home.ottla(&format!("topics --list {client}"));
    list().unwrap();
    provider.use_key(NO_KEY);
    assert!(wait_for("the revocation", LIMIT, || list().err()).contains("token is rejected"));
}
