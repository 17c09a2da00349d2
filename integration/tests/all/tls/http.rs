//! The HTTP listener with TLS, as curl sees it.

use super::*;

#[test]
fn a_certificate_logs_in_and_a_renewed_one_is_served() {
    let pki = Pki::new();
    let broker = pki
        .node()
        .set("ottla.http.listener", "https://127.0.0.1:0")
        .set("listener.name.http.ssl.client.auth", "requested")
        .set("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer")
        .start();
    let curl = |options: &str, path: &str| {
        let mut curl = Command::new("curl");
        curl.args(["-sS", "--noproxy", "*", "--cacert", "ca.crt"]).args(options.split_whitespace());
        pki.run(curl.arg(broker.http().url() + path), "").unwrap()
    };
    assert!(curl("", "/topics").contains("needs a login"));
    assert!(curl("--cert ann.pem", "/topics/t").contains("ann lacks Describe"));
    let served = || curl("--write-out %{certs}", "/topics");
    let before = served();
    pki.issue_node("node.pem", 200);
    wait_for("the new certificate", LIMIT, || (served() != before).then_some(()));
}
