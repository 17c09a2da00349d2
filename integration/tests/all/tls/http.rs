//! The HTTP listeners of a broker and a connector worker with TLS, as curl sees them.

use ottla_integration::installed::program;

use super::*;
use crate::connectors::rig::Worker;

#[test]
#[ignore = "gate"]
fn a_certificate_logs_in_and_a_renewed_one_is_served() {
    let pki = Pki::new();
    let broker = pki
        .node()
        .set("ottla.http.listener", "https://127.0.0.1:0")
        .set("listener.name.http.ssl.client.auth", "requested")
        .set("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer")
        .start();
    let curl = |options: &str, path: &str| {
        let mut curl = program("curl");
        curl.args(["-sS", "--noproxy", "*", "--cacert", "ca.crt"]).args(options.split_whitespace());
        pki.run(curl.arg(broker.http().url() + path), "").unwrap()
    };
    assert!(curl("", "/topics").contains("needs a login"));
    assert!(curl("--cert ann.pem", "/topics/t").contains("ann lacks Describe"));
    let address = broker.http().url().replace("https://", "");
    pki.write_client("ann", "ssl.keystore.location=ann.pem\n");
    let list = format!("connect list --url {address} --command-config ann");
    assert_fails(pki.ottla(&list, ""), &["ann lacks"]);
    let served = || curl("--write-out %{certs}", "/topics");
    let before = served();
    pki.issue_node("node.pem", 200);
    wait_for("the new certificate", LIMIT, || (served() != before).then_some(()));
}

#[test]
#[ignore = "gate"]
fn a_connector_worker_applies_or_refuses_each_protection() {
    let pki = Pki::new();
    pki.issue("bob.pem", &subject("bob", &[], 50));
    let broker = pki.node().start();
    let (keys, ca, bootstrap) = (pki.path("node.pem"), pki.path("ca.crt"), broker.bootstrap());
    let stores = |prefix| {
        format!("{prefix}ssl.keystore.location={keys}\n{prefix}ssl.truststore.location={ca}\n")
    };
    let base = format!("security.protocol=SSL\n{}", stores(""));
    for (line, cure) in [
        ("rest.extension.classes=BasicAuthSecurityRestExtension", "remove it"),
        ("ottla.http.oidc.issuer=https://127.0.0.1", "only a broker has single sign-on"),
        ("listeners.https.ssl.client.auth=required", "listeners=https://"),
        ("listeners=https://127.0.0.1:0\nlisteners.https.ssl.protocol=TLSv1.3", "key store"),
    ] {
        pki.write("worker", &format!("bootstrap.servers={bootstrap}\ngroup.id=g\n{base}{line}"));
        assert_fails(pki.ottla("connect-distributed worker", ""), &[cure]);
    }
    // The worker's certificate is a login, which its callers must not get for nothing.
    let closed = Worker::start(&bootstrap, &base);
    assert_eq!(closed.rest.call("GET", "/connectors", &serde_json::Value::Null).0, 401);
    assert!(closed.log().contains("nobody can use the REST API"));
    drop(closed);

    let port = ottla_integration::cluster::free_ports(1)[0];
    let https = format!(
        "{base}{}listeners=https://127.0.0.1:{port}\nlisteners.https.ssl.client.auth=requested\n\
         super.users=User:CN=ann",
        stores("listeners.https.")
    );
    let _worker = Worker::start(&bootstrap, &https);
    let curl = |options: &str| {
        let mut curl = program("curl");
        curl.args(["-sS", "--noproxy", "*", "--cacert", "ca.crt"]).args(options.split_whitespace());
        pki.run(curl.arg(format!("https://127.0.0.1:{port}/connectors")), "").unwrap()
    };
    assert!(curl("").contains("needs a login"));
    assert!(curl("--user CN=ann:guess").contains("credentials are wrong"));
    assert!(curl("--cert bob.pem").contains("bob lacks DescribeConfigs"));
    assert_eq!(curl("--cert ann.pem"), "[]");
    let served = || curl("--write-out %{certs}");
    let before = served();
    pki.issue_node("node.pem", 200);
    wait_for("the new certificate", LIMIT, || (served() != before).then_some(()));
}
