//! Secured brokers that are configured only by the variables of Kafka's container images.

use std::fs;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use ottla_integration::cluster::free_ports;
use ottla_integration::{ChildProcess, binary, wait_for};
use tempfile::TempDir;

const LIMIT: Duration = Duration::from_secs(60);
const CERTIFICATE: &str = "ssl.certificate.location=server.crt ssl.key.location=server.key";

fn fixtures() -> PathBuf {
    binary::workspace_dir().join("actors/tls/fixtures")
}

struct Container {
    _broker: ChildProcess,
    _dir: TempDir,
    port: u16,
}

impl Container {
    /// Starts a single node whose listeners use `protocol`. In `variables`, `@` stands for `prefix`
    /// and `~` for the directory with the stores.
    fn start(prefix: &str, protocol: &str, variables: &str) -> Self {
        let dir = tempfile::tempdir().expect("a directory");
        let certs = dir.path().join("certs");
        fs::create_dir(&certs).expect("a directory");
        fs::write(certs.join("password"), "store-secret\n").expect("a file");
        for (from, to) in [
            ("server.jks", "keystore.jks"),
            ("trust.jks", "truststore.jks"),
            ("server.key", "keystore.key"),
            ("server.crt", "keystore.pem"),
            ("ca.crt", "truststore.pem"),
        ] {
            fs::copy(fixtures().join(from), certs.join(format!("kafka.{to}"))).expect("a copy");
        }
        let [port, controller] = free_ports(2).try_into().expect("two ports");
        let all = format!(
            "@NODE_ID=0 @PROCESS_ROLES=controller,broker @CONTROLLER_LISTENER_NAMES=CONTROLLER \
             @CONTROLLER_QUORUM_VOTERS=0@127.0.0.1:{controller} OTTLA_CORES=1 \
             @LISTENERS={protocol}://127.0.0.1:{port},CONTROLLER://127.0.0.1:{controller} \
             @LISTENER_SECURITY_PROTOCOL_MAP=CONTROLLER:{protocol},{protocol}:{protocol} \
             @INTER_BROKER_LISTENER_NAME={protocol} {variables}"
        );
        let mut command = Command::new(binary::ottla());
        command.arg("start").current_dir(dir.path()).env_clear();
        for (name, value) in all.split(' ').filter_map(|pair| pair.split_once('=')) {
            command.env(name.replace('@', prefix), value.replace('~', &certs.to_string_lossy()));
        }
        let log = dir.path().join("log");
        let mut broker = ChildProcess::start("ottla", &mut command, &log).expect("it runs");
        wait_for("the broker to serve", LIMIT, || {
            assert!(broker.exit_status().is_none(), "{}", broker.tail());
            broker.output().find("started and serves")
        });
        assert!(!broker.output().contains("unknown key"), "{}", broker.output());
        Self { _broker: broker, _dir: dir, port }
    }

    /// Whether a client with these librdkafka properties gets the metadata.
    fn admits(&self, properties: &str) -> bool {
        let mut command = Command::new(binary::ottla());
        command.args(["cat", "-L", "-b", &format!("127.0.0.1:{}", self.port)]);
        let all = properties.split(' ').chain(["ssl.ca.location=ca.crt"]);
        command.args(all.flat_map(|pair| ["-X", pair])).current_dir(fixtures());
        command.output().expect("it runs").status.success()
    }
}

#[test]
fn each_image_requires_client_certificates_in_its_own_spelling() {
    let apache = "@SSL_KEYSTORE_FILENAME=~/kafka.keystore.jks @SSL_KEYSTORE_CREDENTIALS=~/password \
         @SSL_KEY_CREDENTIALS=~/password @SSL_TRUSTSTORE_FILENAME=~/kafka.truststore.jks \
         @SSL_TRUSTSTORE_CREDENTIALS=~/password @SSL_CLIENT_AUTH=required \
         @SSL_ENDPOINT_IDENTIFICATION_ALGORITHM=";
    let bitnami = "KAFKA_MOUNTED_CONF_DIR=~/.. KAFKA_TLS_TYPE=PEM";
    for (prefix, variables) in [("KAFKA_", apache), ("KAFKA_CFG_", bitnami)] {
        let container = Container::start(prefix, "SSL", variables);
        assert!(container.admits(&format!("security.protocol=ssl {CERTIFICATE}")), "{prefix}");
        assert!(!container.admits("security.protocol=ssl"), "{prefix}");
    }
}

#[test]
fn bitnami_users_log_in_with_every_default_mechanism() {
    let variables = "KAFKA_MOUNTED_CONF_DIR=~/.. KAFKA_CERTIFICATE_PASSWORD_FILE=~/password \
         KAFKA_CLIENT_USERS=ann,bob KAFKA_CLIENT_PASSWORDS=one,t\"w=o \
         @SASL_MECHANISM_CONTROLLER_PROTOCOL=PLAIN KAFKA_CONTROLLER_PASSWORD=three \
         @SASL_MECHANISM_INTER_BROKER_PROTOCOL=PLAIN KAFKA_INTER_BROKER_PASSWORD=four";
    let container = Container::start("KAFKA_CFG_", "SASL_SSL", variables);
    for mechanism in ["PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512"] {
        let admits = |user: &str, password: &str| {
            container.admits(&format!(
                "security.protocol=sasl_ssl sasl.mechanism={mechanism} sasl.username={user} \
                 sasl.password={password}"
            ))
        };
        assert!(admits("bob", "t\"w=o") && !admits("user", "bitnami"), "{mechanism}");
    }
}
