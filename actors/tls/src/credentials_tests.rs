//! Tests that each misconfiguration names the key, the file and the cure, and no secret.

use super::*;
use crate::testing::{PASSWORD, certificate, decode, fixture, now};
use crate::{Authority, Subject};

const KEYSTORE: &str = "ssl.keystore.location";
const SERVER: (&str, &str) = (KEYSTORE, "server.pem");

#[track_caller]
fn assert_error<T>(result: Result<T, ConfigError>, key: &str, words: &str) {
    let error = result.err().expect("an error");
    assert!(error.key == key && error.reason.contains(words), "{error}");
    assert!(!error.reason.contains("secret") && !error.reason.contains("BEGIN"), "{error}");
}

#[test]
fn unusable_stores_are_explained() {
    let wrong = [(KEYSTORE, "server.jks"), (KEYSTORE_PASSWORD, "other-secret")];
    assert_error(decode(&wrong), KEYSTORE_PASSWORD, "server.jks: the store's password is wrong");
    assert_error(decode(&[(KEYSTORE, "server-pbes2.pem")]), KEY_PASSWORD, "wrong or missing");
    assert_error(decode(&[(KEYSTORE, "absent.jks")]), KEYSTORE, "cannot read");
    assert_error(decode(&[(KEYSTORE, "")]), KEYSTORE, "not a regular file");
    assert_error(decode(&[(KEYSTORE, "subject.txt")]), KEYSTORE, "not a complete JKS");
    assert_error(decode(&[(KEYSTORE, "trust.jks")]), KEYSTORE, "no private key");
    let dsa = [(KEYSTORE, "dsa.jks"), (KEYSTORE_PASSWORD, PASSWORD)];
    assert_error(decode(&dsa), KEYSTORE, "use RSA with 2048");
    let key = String::from_utf8(fixture("server.key")).unwrap();
    let inline = ("ssl.keystore.key", key.as_str());
    assert_error(decode(&[inline]), inline.0, "no certificate");
    assert_error(decode(&[inline, SERVER]), inline.0, "only one of them");
    let other = ("ssl.certificate.location", "ca.crt");
    assert_error(decode(&[inline, other]), inline.0, "belongs to none");
}

#[test]
fn settings_that_cannot_be_honoured_are_rejected() {
    for setting in [
        ("ssl.keystore.type", "PKCS11"),
        ("ssl.crl.location", "ca.crt"),
        ("enable.ssl.certificate.verification", "false"),
        ("ssl.enabled.protocols", "TLSv1.1"),
        ("ssl.cipher.suites", "TLS_RSA_WITH_AES_128_CBC_SHA"),
        ("ssl.principal.mapping.rules", "RULE:"),
        ("ssl.client.auth", "required"),
    ] {
        let acceptor = decode(&[SERVER, setting]).and_then(|it| it.acceptor());
        assert_error(acceptor, setting.0, "");
    }
}

#[test]
fn dates_and_host_names_are_checked() {
    let server = decode(&[SERVER]).unwrap();
    assert_eq!(server.check_dates(now()), Ok(()));
    assert_error(server.check_dates(server.expiry().unwrap() + 86_400), KEYSTORE, "expired on 21");
    assert_error(server.check_dates(0), KEYSTORE, "check the clocks");
    assert_error(server.check_host("other"), KEYSTORE, "not for other");
    assert_eq!(decode(&[SERVER, (HOST_CHECK, "")]).unwrap().check_host("other"), Ok(()));
}

#[test]
fn a_node_must_trust_its_own_certificate() {
    let trusting = |store| decode(&[SERVER, ("ssl.truststore.location", store)]).unwrap();
    assert_eq!(trusting("ca.crt").check_mutual(now()), Ok(()));
    assert_error(trusting("subject.crt").check_mutual(now()), KEYSTORE, "issuer CN=Test CA");
}

#[test]
fn a_renewal_keeps_the_subject_and_the_host_names() {
    let subject = Subject { name: "ca", hosts: &[], now: now(), days: 1 };
    let (_, own) = Authority::create(&subject).unwrap();
    let authority = Authority::load(&(own.key + &own.certificate)).unwrap();
    let issue = |name: &str, hosts: &[&str], allowed: &str| {
        let hosts: Vec<_> = hosts.iter().map(|host| (*host).to_owned()).collect();
        let issued = authority.issue(&Subject { name, hosts: &hosts, ..subject }).unwrap();
        decode(&[("ssl.keystore.key", &(issued.key + &issued.certificate)), (allowed, "true")])
    };
    let old = issue("a", &["h", "::1"], "").unwrap();
    let renew = |name, hosts, allowed| issue(name, hosts, allowed)?.check_replaces(&old);
    assert_eq!(renew("a", &["::1", "h", "more"][..], ""), Ok(()));
    assert_error(renew("b", &["h", "::1"], ""), "ssl.keystore.key", "ssl.allow.dn.changes");
    assert_error(renew("a", &["h"], ""), "ssl.keystore.key", "::1 is dropped");
    assert_eq!(renew("b", &["h", "::1"], "ssl.allow.dn.changes"), Ok(()));
    assert_eq!(renew("a", &["h"], "ssl.allow.san.changes"), Ok(()));
}

#[test]
fn an_empty_subject_or_user_name_is_not_an_identity() {
    let (node, app) = ("chains/no-subject-node.pem", "chains/no-subject-app.pem");
    for (own, peer, rules) in [
        (node, app, "DEFAULT"),
        (node, app, "RULE:^(.*)$/user-$1/"),
        ("server.pem", "version1.pem", "RULE:^CN=[a-z]*(.*)$/$1/"),
    ] {
        let credentials = decode(&[(KEYSTORE, own), ("ssl.principal.mapping.rules", rules)]);
        let acceptor = credentials.unwrap().acceptor().unwrap();
        assert_eq!([own, peer].map(|it| acceptor.is_own_identity(&certificate(it))), [true, false]);
    }
}

#[test]
fn no_byte_of_a_certificate_with_a_critical_policy_can_be_changed() {
    let settings =
        [(KEYSTORE, "chains/critical-policy.pem"), ("ssl.truststore.location", "chains/roots.crt")];
    let credentials = decode(&settings).unwrap();
    let Identity { leaf, issuers, .. } = credentials.identity(Role::Client).unwrap();
    let (trust, issuers) = (credentials.trust_or_system(), [issuers[0].der.clone().into()]);
    let is_valid =
        |leaf: &Certificate| trust.verify(leaf, &issuers, Role::Client, UnixTime::now()).is_ok();
    assert!(is_valid(leaf));
    for at in 0..leaf.der.len() {
        let mut der = leaf.der.clone();
        der[at] ^= 0xff;
        assert!(!Certificate::parse(&der).is_some_and(|it| is_valid(&it)), "{at}");
    }
}
