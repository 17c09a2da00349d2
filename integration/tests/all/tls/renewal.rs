//! Replacing the certificate of a running broker, as seen in its metrics, which use TLS too.

use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use ottla_client::{Connection, Security, Tcp, Transport};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::*;

const DAYS: &str = "ottla_tls_certificate_expiry_days{listener=\"PLAINTEXT\"}";
const FAILED: &str = "ottla_tls_reload_failed{listener=\"PLAINTEXT\"}";

fn start(pki: &Pki) -> OttlaProcess {
    pki.node().set("ottla.metrics.listener", "https://127.0.0.1:0").start()
}

fn transport(pki: &Pki) -> Arc<dyn Transport> {
    let security = Security::from_properties([
        ("security.protocol", "SSL"),
        ("ssl.truststore.location", &pki.path("ca.crt")),
        ("ssl.keystore.location", &pki.path("ann.pem")),
    ]);
    security.unwrap().over(Arc::new(Tcp))
}

/// The value of one series, rounded.
async fn metric(pki: &Pki, broker: &OttlaProcess, series: &str) -> f64 {
    let log = broker.log();
    let (_, rest) = log.rsplit_once("metrics at https://127.0.0.1:").unwrap();
    let port = rest.split_once('/').unwrap().0.parse().unwrap();
    let mut stream = transport(pki).connect("127.0.0.1", port).await.unwrap();
    stream.write_all(b"GET /metrics HTTP/1.1\r\nHost: test\r\n\r\n").await.unwrap();
    let mut page = String::new();
    stream.read_to_string(&mut page).await.unwrap();
    let value = page.lines().find_map(|line| line.strip_prefix(series)).expect(series);
    value.trim().parse::<f64>().unwrap().round()
}

#[actix::test]
async fn a_changed_file_is_reloaded_unless_it_is_unusable_and_connections_stay() {
    let pki = Pki::new();
    let broker = start(&pki);
    let open =
        Connection::connect(&*transport(&pki), "127.0.0.1", broker.port(), "old", LIMIT).await;
    assert_eq!(metric(&pki, &broker, DAYS).await, 50.0);

    pki.write("node.pem", "half a file");
    wait_for_log(&broker, "cannot reload TLS stores, keeping the old listener=\"PLAINTEXT\"");
    assert_eq!(metric(&pki, &broker, FAILED).await, 1.0);
    pki.as_user(&broker.bootstrap(), "topics --create --topic t", "");

    // Without retries, one failed request fails the producer.
    let produce =
        "produce t --command-property retries=0 --command-property enable.idempotence=false";
    pki.issue_node("node.pem", 70);
    wait_for("the reload under load", LIMIT, || {
        pki.as_user(&broker.bootstrap(), produce, &lines(5_000));
        broker.log().contains("TLS stores reloaded listener=\"PLAINTEXT\"").then_some(())
    });
    assert_eq!(metric(&pki, &broker, DAYS).await, 70.0);
    assert_eq!(metric(&pki, &broker, FAILED).await, 0.0);
    let request = ottla_client::messages::ApiVersionsRequest::default();
    open.unwrap().call(0, &request, LIMIT).await.unwrap();
}

#[actix::test]
async fn alter_configs_replaces_a_store_or_refuses_and_outlasts_a_restart() {
    let pki = Pki::new();
    let mut broker = start(&pki);
    let address = broker.bootstrap();
    let alter = |settings: &str| {
        let line =
            format!("configs --bootstrap-server {address} --command-config client --broker 1");
        pki.ottla(&format!("{line} --alter --add-config {settings}"), "")
    };
    let key = "listener.name.plaintext.ssl.keystore";
    let wrong = format!("{key}.location={},{key}.password=a-secret", fixture("server.jks"));
    assert_fails(alter(&wrong), &["password is wrong"]);
    assert_fails(alter("listener.name.plaintext.ssl.client.auth=none"), &["and restart"]);
    pki.issue("renamed.pem", &subject("other", &["127.0.0.1".to_owned()], 70));
    let renamed = format!("{key}.location={}", pki.path("renamed.pem"));
    assert_fails(alter(&renamed), &["ssl.allow.dn.changes"]);
    assert_eq!(metric(&pki, &broker, DAYS).await, 50.0);

    let next = format!("{key}.location={}", pki.path("next.pem"));
    for days in [70, 80] {
        pki.issue_node("next.pem", days);
        alter(&next).unwrap();
        assert_eq!(metric(&pki, &broker, DAYS).await, f64::from(days));
    }
    assert!(!broker.log().contains("a-secret"));

    // The store that the static settings name is no longer needed.
    broker.set("listener.name.metrics.ssl.keystore.location", pki.path("next.pem"));
    broker.stop();
    fs::remove_file(pki.path("node.pem")).unwrap();
    broker.start_again();
    assert_eq!(metric(&pki, &broker, DAYS).await, 80.0);
    let doctor = format!(
        "doctor --override log.dirs={} --override listeners=PLAINTEXT://127.0.0.1:0 --override \
         listener.security.protocol.map=PLAINTEXT:SSL --override ssl.keystore.location=node.pem \
         --override ssl.truststore.location=ca.crt",
        broker.data_dir().display()
    );
    let said = pki.ottla(&doctor, "").unwrap();
    assert!(said.contains("--command-config FILE"), "{said}");
}

#[test]
fn a_dynamic_key_and_its_password_are_only_in_files_that_the_owner_alone_can_read() {
    let pki = Pki::new();
    let mut broker = pki.node().set("ottla.log.level", "debug").start();
    pki.issue_node("next.pem", 70);
    let pem = fs::read_to_string(pki.path("next.pem")).unwrap();
    let secrets = ["a-secret", pem.lines().nth(2).unwrap()];
    let prefix = "listener.name.plaintext.ssl";
    let settings = format!(
        "{prefix}.keystore.location=\n{prefix}.keystore.key={}\n{prefix}.key.password=a-secret\n",
        pem.replace('\n', " ")
    );
    pki.write("dynamic", &settings);
    let configs = |line: &str| pki.as_user(&broker.bootstrap(), &format!("configs {line}"), "");
    let mut shown = configs("--broker 1 --alter --add-config-file dynamic");
    shown += &configs("--broker 1 --describe --all");
    shown += &pki.as_user(&broker.bootstrap(), "doctor", "");
    assert!(broker.log().contains("TLS stores reloaded"), "{}", broker.log());

    let data = broker.data_dir();
    let assert_private = || {
        let holds = |file: &PathBuf, secret: &str| {
            String::from_utf8_lossy(&fs::read(file).unwrap()).contains(secret)
        };
        let all = files_under(&data);
        for secret in secrets {
            let holders: Vec<_> = all.iter().filter(|file| holds(file, secret)).collect();
            assert!(!holders.is_empty());
            for path in holders.iter().flat_map(|file| file.ancestors().take(2)) {
                assert_eq!(path.metadata().unwrap().permissions().mode() & 0o077, 0, "{path:?}");
            }
        }
    };
    broker.stop();
    assert_private();
    // An earlier release left the metadata readable by all.
    let metadata = data.join("__cluster_metadata-0");
    for path in files_under(&metadata).iter().chain([&metadata]) {
        fs::set_permissions(path, PermissionsExt::from_mode(0o755)).unwrap();
    }
    broker.start_again();
    broker.stop();
    assert_private();
    shown += &broker.log();
    assert!(!secrets.iter().any(|secret| shown.contains(secret)), "{shown}");
}

/// The files in `dir` and below it, except the one that only reserves space.
fn files_under(dir: &Path) -> Vec<PathBuf> {
    let paths = fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path());
    let all = paths.flat_map(|path| if path.is_dir() { files_under(&path) } else { vec![path] });
    all.filter(|path| !path.ends_with("ottla.reserve")).collect()
}

#[actix::test]
async fn a_key_from_a_config_provider_is_reloaded_but_no_other_file_is_read() {
    let (pki, key) = (Pki::new(), "listener.name.plaintext.ssl.keystore.key");
    let placeholder = |file: &str| format!("${{dir:{}:{file}}}", pki.dir.path().display());
    let class = "org.apache.kafka.common.config.provider.DirectoryConfigProvider";
    let broker = pki
        .node()
        .set("ottla.metrics.listener", "https://127.0.0.1:0")
        .set("config.providers", "dir")
        .set("config.providers.dir.class", class)
        .set("listener.name.plaintext.ssl.keystore.location", "")
        .env(&format!("KAFKA_{}", key.to_uppercase().replace('.', "_")), placeholder("node.pem"))
        .start();
    let alter = |file| {
        let line = "configs --command-config client --broker 1 --alter --add-config";
        pki.ottla(&format!("{line} {key}={} -b {}", placeholder(file), broker.bootstrap()), "")
    };
    pki.issue_node("node.pem", 70);
    wait_for_log(&broker, "TLS stores reloaded listener=\"PLAINTEXT\"");
    pki.issue_node("node.pem", 80);
    alter("node.pem").unwrap();
    assert_eq!(metric(&pki, &broker, DAYS).await, 80.0);
    assert_fails(alter("ann.pem"), &["placeholders are resolved only"]);
}
