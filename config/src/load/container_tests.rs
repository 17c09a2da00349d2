//! Tests of environments that were written for Apache's, Confluent's and Bitnami's images.

use super::*;

const TLS: &str = "KAFKA_LISTENERS=SSL://:1 KAFKA_SSL_KEYSTORE_LOCATION=k";

/// The file system of a container.
struct Container(tempfile::TempDir);

impl Container {
    fn with(files: &[(&str, &str)]) -> Self {
        let root = tempfile::tempdir().unwrap();
        for (name, text) in files {
            let path = root.path().join(name);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, text).unwrap();
        }
        Self(root)
    }

    /// Loads `NAME=value` pairs that are separated by spaces; `~` stands for the root.
    fn load(&self, variables: &str) -> Result<Settings, String> {
        let variables = variables.replace('~', self.0.path().to_str().unwrap());
        let pairs = variables.split(' ').map(|pair| pair.split_once('=').unwrap());
        let environment = pairs.map(|(name, value)| (name.into(), value.into())).collect();
        let sources = Sources { environment, ..Sources::default() };
        let loaded = Settings::load_under(&sources, self.0.path()).map_err(|it| it.to_string())?;
        assert!(!loaded.notices.iter().any(|it| matches!(it, Notice::Unknown { .. })));
        Ok(loaded.settings)
    }

    /// The value of `key` for the listener `SSL`.
    #[track_caller]
    fn get(&self, variables: &str, key: &str) -> String {
        let settings = self.load(variables).unwrap();
        let text = settings.for_listener("SSL", key).map_or("null", |it| it.1);
        text.replace(self.0.path().to_str().unwrap(), "~")
    }
}

#[test]
fn kafka_variables_have_the_syntax_of_property_files() {
    let container = Container::with(&[]);
    for (written, meant) in [
        ("a\\\n\tb\\\r\n\tc\n", "abc"),
        ("a\\\\d\\u00fc\\né", "a\\dü\né"),
        ("a\nb\\\nc", "a\nbc"),
        ("a\\user", "a\\user"),
    ] {
        assert_eq!(container.get(&format!("KAFKA_BROKER_RACK={written}"), "broker.rack"), meant);
        assert_eq!(container.get(&format!("OTTLA_BROKER_RACK={written}"), "broker.rack"), written);
    }
}

#[test]
fn an_empty_variable_clears_a_value_where_that_is_valid() {
    let class = crate::AuthorizerSettings::CLASS_NAME;
    let file = format!("super.users=User:a\nauthorizer.class.name={class}");
    let container = Container::with(&[("mnt/shared/config/server.properties", &file)]);
    for (key, expected) in [
        ("ssl.endpoint.identification.algorithm", ""),
        ("listener.name.ssl.ssl.endpoint.identification.algorithm", ""),
        ("super.users", ""),
        ("num.partitions", "1"),
        ("inter.broker.listener.name", "null"),
        ("authorizer.class.name", class),
    ] {
        let name = key.to_uppercase().replace('.', "_");
        assert_eq!(container.get(&format!("{TLS} KAFKA_{name}="), key), expected, "{key}");
    }
    for definition in crate::definitions() {
        let name = definition.name.to_uppercase().replace('.', "_");
        container.load(&format!("KAFKA_{name}=")).unwrap();
    }
}

#[test]
fn secret_files_are_read_only_for_a_tls_listener() {
    let files = "KAFKA_SSL_KEYSTORE_FILENAME=k.jks KAFKA_SSL_KEY_CREDENTIALS=key";
    let variables = format!("KAFKA_ADVERTISED_LISTENERS=SSL://a:1 {files}");
    let container = Container::with(&[("etc/kafka/secrets/key", "secret\n")]);
    assert_eq!(container.get(&variables, "ssl.keystore.location"), "~/etc/kafka/secrets/k.jks");
    assert_eq!(container.get(&variables, "ssl.key.password"), "secret");
    let empty = Container::with(&[]);
    assert!(empty.load(&variables).unwrap_err().contains("KAFKA_SSL_KEY_CREDENTIALS: cannot read"));
    empty.load(files).unwrap();
}

#[test]
fn bitnami_requires_client_certificates_unless_told_otherwise() {
    let container = Container::with(&[
        ("opt/bitnami/kafka/config/certs/kafka.keystore.jks", ""),
        ("mode", "requested\n"),
    ]);
    let bitnami = "KAFKA_CFG_LISTENERS=SSL://:1";
    for (variables, expected) in [
        (TLS.to_owned(), "none"),
        (bitnami.to_owned(), "required"),
        (format!("{TLS} KAFKA_TLS_TYPE=JKS"), "required"),
        (format!("{TLS} KAFKA_TLS_CLIENT_AUTH_FILE=~/mode"), "requested"),
        (format!("{bitnami} KAFKA_CFG_SSL_CLIENT_AUTH=none"), "none"),
        (
            format!("{TLS} KAFKA_TLS_CLIENT_AUTH=none KAFKA_TLS_SSL_CLIENT_AUTH=required"),
            "required",
        ),
    ] {
        assert_eq!(container.get(&variables, "ssl.client.auth"), expected, "{variables}");
    }
    let own = "KAFKA_CFG_LISTENER_NAME_SASL_SSL_SSL_CLIENT_AUTH=required";
    assert_eq!(container.get(own, "listener.name.sasl_ssl.ssl.client.auth"), "required");
}

#[test]
fn an_unsupported_protection_is_refused_with_its_variable() {
    let container = Container::with(&[]);
    let (zookeeper, sasl) = ("KAFKA_ZOOKEEPER_CONNECT=z:1", "KAFKA_LISTENERS=SASL_PLAINTEXT://:1");
    for (context, variable) in [
        (TLS, "KAFKA_OPTS=-Dcom.sun.net.ssl.checkRevocation=true"),
        (TLS, "JAVA_TOOL_OPTIONS=-Xmx1g\t'-Dcom.sun.net.ssl.checkRevocation=TRUE'"),
        (TLS, "EXTRA_ARGS=-Djava.security.properties=/strict"),
        (TLS, "KAFKA_TLS_CLIENT_AUTH=yes"),
        ("KAFKA_SSL_CLIENT_AUTH=none", "KAFKA_CFG_SSL_CLIENT_AUTH=required"),
        (sasl, "KAFKA_CLIENT_PASSWORDS=s3cret,s3cret"),
        (zookeeper, "KAFKA_OPTS=-Dzookeeper.client.secure=true"),
        (zookeeper, "KAFKA_ZOOKEEPER_PROTOCOL=SASL"),
    ] {
        let error = container.load(&format!("{context} {variable}")).unwrap_err();
        assert!(error.contains(variable.split_once('=').unwrap().0), "{error}");
        assert!(!error.contains("s3cret"), "{error}");
        container.load(context).unwrap();
        container.load(variable).unwrap();
    }
    let error = container.load("KAFKA_CFG_LISTENERS=SASL_PLAINTEXT://:1").unwrap_err();
    assert!(error.contains("KAFKA_CLIENT_PASSWORDS: set this variable"), "{error}");
    let trust = format!("{TLS} KAFKA_OPTS=-Djavax.net.ssl.trustStore=/own");
    assert_eq!(container.get(&trust, "ssl.truststore.location"), "/own");
}

#[test]
fn the_default_address_of_the_image_yields_to_the_compose_file() {
    let (container, key) = (Container::with(&[]), "advertised.listeners");
    let image = "KAFKA_ADVERTISED_LISTENERS=PLAINTEXT://localhost:9092";
    let bitnami = format!("{image} KAFKA_CFG_ADVERTISED_LISTENERS=PLAINTEXT://a:1");
    assert_eq!(container.get(&bitnami, key), "PLAINTEXT://a:1");
    let controller = format!(
        "{image} KAFKA_PROCESS_ROLES=controller KAFKA_LISTENERS=C://:1 \
         KAFKA_CONTROLLER_LISTENER_NAMES=C KAFKA_CONTROLLER_QUORUM_VOTERS=1@a:1 \
         KAFKA_INTER_BROKER_LISTENER_NAME=PLAINTEXT"
    );
    assert_eq!(container.get(&controller, key), "null");
}

#[test]
fn the_default_address_of_the_image_yields_to_a_mounted_file() {
    let advertised = |file: &str, variables: &str| {
        let container = Container::with(&[("mnt/shared/config/server.properties", file)]);
        container.get(&format!("OTTLA_IN_IMAGE=true{variables}"), "advertised.listeners")
    };
    let local = "PLAINTEXT://localhost:9092";
    assert_eq!(advertised("", ""), local);
    assert_eq!(advertised("listeners=PLAINTEXT://:9092", ""), local);
    assert_eq!(advertised("listeners=PLAINTEXT://a:1", ""), "null");
    let file = "advertised.listeners=PLAINTEXT://a:1";
    assert_eq!(advertised(file, ""), "PLAINTEXT://a:1");
    assert_eq!(advertised(file, &format!(" KAFKA_ADVERTISED_LISTENERS={local}")), local);
    assert_eq!(
        advertised("", " KAFKA_CFG_ADVERTISED_LISTENERS=PLAINTEXT://b:2"),
        "PLAINTEXT://b:2"
    );
}

#[test]
fn a_new_log_directory_beside_a_volume_or_earlier_data_is_refused() {
    let follow_advice = |container: &Container, variables: &str| {
        let error = container.load(variables).unwrap_err();
        let line = error.split(' ').find(|word| word.starts_with("KAFKA_LOG_DIRS=")).unwrap();
        container.get(&format!("{variables} {line}"), "log.dirs")
    };
    let mounted = Container::with(&[("proc/self/mounts", "a / x\nb /bitnami x\n")]);
    assert_eq!(follow_advice(&mounted, TLS), "/bitnami/kafka/data");
    let file = "mnt/shared/config/server.properties";
    let used = Container::with(&[("old/meta.properties", ""), (file, "")]);
    let root = used.0.path();
    std::fs::write(root.join(file), format!("log.dirs={}/old", root.display())).unwrap();
    assert_eq!(follow_advice(&used, &format!("{TLS} KAFKA_CFG_LOG_DIRS=~/new")), "~/old");
}
