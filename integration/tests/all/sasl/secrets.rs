//! No secret of any kind appears in a log, an output, an error, or a file that others can read.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use ottla_integration::cluster::free_ports;
use ottla_integration::wait::wait_for;
use ottla_integration::{ChildProcess, binary};
use serde_json::Value;

use super::provider::{Provider, module, token};
use super::{AUTHORIZER, Home, LIMIT, PLAIN, SCRAM, SECRET, login};

/// The password of the stores in `actors/tls/fixtures`.
const STORE_PASSWORD: &str = "store-secret";

/// The secrets that a test has used, as the bytes to search for.
struct Secrets(Vec<Vec<u8>>);

impl Secrets {
    #[track_caller]
    fn assert_absent(&self, place: &str, content: &[u8]) {
        for secret in &self.0 {
            let Some(at) = content.windows(secret.len()).position(|it| it == secret) else {
                continue;
            };
            let around = &content[at.saturating_sub(300)..at + secret.len()];
            panic!("{place} has a secret: {}", String::from_utf8_lossy(around));
        }
    }

    /// Checks the files below `path` that every user can read.
    fn assert_absent_from_files(&self, path: &Path) {
        let Some(it) = fs::metadata(path).ok().filter(|it| it.permissions().mode() & 0o004 != 0)
        else {
            return;
        };
        if it.is_dir() {
            let entries = fs::read_dir(path).expect("a directory").flatten();
            entries.for_each(|entry| self.assert_absent_from_files(&entry.path()));
        } else if !path.ends_with("ottla.reserve") {
            self.assert_absent(&path.display().to_string(), &fs::read(path).unwrap_or_default());
        }
    }
}

/// The settings of a broker with every kind of secret. `key` is a private key in one line.
fn settings(home: &Home, provider: &Provider, port: u16, key: &str) -> String {
    let stores = concat!(env!("CARGO_MANIFEST_DIR"), "/../actors/tls/fixtures");
    let (own, other) = ("listener.name.own", "listener.name.other");
    let oauth = module(&format!("clientId=app clientSecret={SECRET}"));
    format!(
        "log.dirs=data\nottla.cores=1\nottla.log.dir=logs\n\
         listeners=OWN://127.0.0.1:{port},OTHER://127.0.0.1:0\ninter.broker.listener.name=OWN\n\
         listener.security.protocol.map=OWN:SASL_SSL,OTHER:SSL\n\
         authorizer.class.name={AUTHORIZER}\nsuper.users=User:admin\n\
         config.providers=file\n\
         config.providers.file.class=org.apache.kafka.common.config.provider.FileConfigProvider\n\
         {own}.ssl.keystore.type=PEM\n{own}.ssl.keystore.key={key}\n\
         {own}.ssl.keystore.certificate.chain={}\n\
         {other}.ssl.keystore.location={stores}/server-aes.p12\n\
         {other}.ssl.keystore.password=${{file:provided:store}}\n\
         {other}.ssl.truststore.location={stores}/trust.jks\n\
         {other}.ssl.truststore.password={STORE_PASSWORD}\n\
         sasl.enabled.mechanisms=PLAIN,SCRAM-SHA-512,OAUTHBEARER\n\
         {own}.plain.sasl.jaas.config={PLAIN} user_admin=\"{SECRET}\";\n\
         {own}.oauthbearer.sasl.jaas.config={oauth}\nottla.jaas.file=jaas.conf\n\
         sasl.oauthbearer.jwks.endpoint.url={}\nsasl.oauthbearer.expected.issuer=idp\n\
         sasl.oauthbearer.expected.audience=kafka\n\
         sasl.oauthbearer.client.credentials.client.secret={SECRET}\n\
         zookeeper.ssl.keystore.password={SECRET}\npassword.encoder.secret={SECRET}\n\
         ssl.keystore.pass={SECRET}\nplugin.api.key={SECRET}\n",
        fs::read_to_string(home.path("node.crt")).expect("written").replace('\n', " "),
        provider.url("keys"),
    )
}

#[test]
#[ignore = "gate"]
fn no_secret_is_shown_or_left_readable() {
    let (home, provider, port) = (Home::new(), Provider::start(None), free_ports(1)[0]);
    let node = home.write_certificates();
    home.write("node.crt", &node.certificate);
    home.write("provided", &format!("store={STORE_PASSWORD}"));
    home.write("jaas.conf", &format!("KafkaServer {{ {SCRAM} username=a password={SECRET}; }};"));
    home.format(1, "data", "one");
    home.write("server", &settings(&home, &provider, port, &node.key.replace('\n', " ")));
    let tokens = [token(1, "kafka"), token(9, "kafka")];
    let texts = [SECRET, STORE_PASSWORD, node.key.lines().nth(1).unwrap()];
    let signatures = tokens.iter().filter_map(|token| token.rsplit('.').next());
    let mut secrets = Secrets(texts.into_iter().chain(signatures).map(Vec::from).collect());
    for line in fs::read_to_string(home.path("data/ottla.scram-bootstrap")).unwrap().lines() {
        let user: Value = serde_json::from_str(line).unwrap();
        let key = user["stored_key"].as_str().unwrap();
        secrets.0.extend([key.into(), BASE64_STANDARD.decode(key).unwrap()]);
    }

    let mut start = std::process::Command::new(binary::ottla());
    start.args(["start", "server"]).current_dir(home.0.path());
    start.env_clear().env("HOME", home.0.path()).env("RUST_LOG", "trace");
    let mut broker = ChildProcess::start("ottla", &mut start, &home.0.path().join("out")).unwrap();
    wait_for("the start", LIMIT, || {
        assert!(broker.exit_status().is_none(), "{}", broker.tail());
        broker.output().find("started and serves")
    });
    let run = |line: &str| {
        let result = home.ottla(line);
        let (Ok(output) | Err(output)) = &result;
        secrets.assert_absent(line, output.as_bytes());
        result
    };
    let client = |login: &str| {
        let tls = "security.protocol=SASL_SSL\nssl.truststore.location=ca.crt";
        home.client("client", &format!("127.0.0.1:{port}"), &format!("{tls}\n{login}"))
    };
    for (login, is_valid) in [
        (login("SCRAM-SHA-512", "admin", SECRET), true),
        (login("SCRAM-SHA-512", SECRET, "admin"), false),
        (login("PLAIN", "admin", &format!("not-{SECRET}")), false),
        (login("PLAIN", "admin", SECRET).replace("\";", ""), false),
        (provider.settings(SECRET, ""), true),
        (provider.settings(&format!("not-{SECRET}"), ""), false),
    ] {
        let result = run(&format!("topics --list {}", client(&login)));
        assert_eq!(result.is_ok(), is_valid, "{result:?}");
    }
    let from_file = "sasl.mechanism=OAUTHBEARER\nsasl.oauthbearer.token.endpoint.url=file:token";
    for (token, is_valid) in tokens.iter().zip([true, false]) {
        home.write("token", token);
        assert_eq!(run(&format!("topics --list {}", client(from_file))).is_ok(), is_valid);
    }

    let admin = client(&login("PLAIN", "admin", SECRET));
    let alter = |change: &str| run(&format!("configs --alter {change} {admin}"));
    let password = "--broker 1 --add-config listener.name.other.ssl.keystore.password";
    alter(&format!("{password}={STORE_PASSWORD}")).unwrap();
    alter(&format!("{password}={SECRET}")).unwrap_err();
    alter(&format!("--broker 1 --add-config sasl.jaas.config={SECRET}")).unwrap_err();
    alter(&format!("--user bob --add-config SCRAM-SHA-512=[password={SECRET}]")).unwrap();
    alter(&format!("--user bob --add-config SCRAM-SHA-512=[pasword={SECRET}]")).unwrap_err();
    run(&format!("context add secured {admin}")).unwrap();
    for line in ["configs --describe --all --broker 1", "configs --describe --entity-type users"] {
        run(&format!("{line} {admin}")).unwrap();
    }
    for line in ["config server", "config server --changed", "context list"] {
        run(line).unwrap();
        run(&format!("{line} --output json")).unwrap();
    }
    for line in ["doctor server", "doctor --context secured", "doctor --log-dirs data", "status"] {
        _ = run(line);
        _ = run(&format!("{line} --output json"));
    }
    broker.stop(LIMIT);
    secrets.assert_absent("the broker's output", broker.output().as_bytes());
    for entry in fs::read_dir(home.0.path()).unwrap().flatten() {
        secrets.assert_absent_from_files(&entry.path());
    }
}
