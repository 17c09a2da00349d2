//! Tests of loading: layers, the files of each Kafka release, and notices.

use std::io::Write;

use super::*;
use crate::table;

fn load(file: &str, environment: &[(&str, &str)], overrides: &[&str]) -> Result<Loaded, LoadError> {
    let mut sources = Sources {
        file: None,
        environment: environment.iter().map(|(k, v)| ((*k).into(), (*v).into())).collect(),
        overrides: overrides.iter().map(|given| (*given).into()).collect(),
    };
    let mut written = tempfile::NamedTempFile::new().expect("a temporary file");
    if !file.is_empty() {
        written.write_all(file.as_bytes()).expect("written");
        sources.file = Some(written.path().to_owned());
    }
    Settings::load(&sources)
}

fn said(loaded: &Loaded) -> Vec<String> {
    loaded.notices.iter().map(ToString::to_string).collect()
}

#[test]
fn later_layers_win() {
    let file = "num.partitions=2\nlog.retention.hours = 3\nmessage.max.bytes:7\n";
    let environment = [("KAFKA_NUM_PARTITIONS", "4"), ("OTTLA_MESSAGE_MAX_BYTES", "9")];
    let loaded = load(file, &environment, &["num.partitions=5"]).expect("valid");
    assert_eq!(loaded.settings.num_partitions, 5);
    assert_eq!(loaded.settings.layer("num.partitions"), Layer::Override);
    assert_eq!(loaded.settings.message_max_bytes, 9);
    assert_eq!(loaded.settings.layer("message.max.bytes"), Layer::Environment);
    assert_eq!(loaded.settings.log_retention_ms, 3 * 3_600_000);
    assert_eq!(loaded.settings.layer("log.retention.hours"), Layer::File);
    assert!(loaded.notices.is_empty(), "{:?}", said(&loaded));
}

#[test]
fn the_environment_is_read_as_kafkas_image_reads_it() {
    let environment = [
        ("KAFKA_HEAP_OPTS", "-Xmx1g"),
        ("KAFKA_OPTS", "x"),
        ("KAFKA_LOG4J_ROOT_LOGLEVEL", "INFO"),
        ("KAFKA_VERSION", "4.3.0"),
        ("KAFKA_", "x"),
        ("CLUSTER_ID", "abc"),
        ("OTTLA_LOG_LEVEL", "debug"),
        ("KAFKA_LISTENERS", "A___B://:0,C__D://127.0.0.1:0"),
        ("KAFKA_LISTENER_SECURITY_PROTOCOL_MAP", "A___B:PLAINTEXT,C__D:PLAINTEXT"),
        ("KAFKA_LISTENER_NAME_C__D_MAX_CONNECTIONS", "5"),
    ];
    let loaded = load("", &environment, &[]).expect("valid");
    assert_eq!(loaded.settings.ottla_cluster_id.as_deref(), Some("abc"));
    assert_eq!(loaded.settings.ottla_log_level, "debug");
    assert_eq!(loaded.settings.listeners.len(), 2);
    assert!(loaded.notices.is_empty(), "{:?}", said(&loaded));
}

#[test]
fn kafka_opts_names_the_jaas_file() {
    for options in [
        "-Djava.security.auth.login.config=/etc/jaas.conf",
        "-Xmx1g -Djava.security.auth.login.config==file:/etc/jaas.conf -Dx=y",
        "-Djava.security.auth.login.config=/a -Djava.security.auth.login.config='/etc/jaas.conf'",
    ] {
        let loaded = load("", &[("KAFKA_OPTS", options)], &[]).expect("valid");
        assert_eq!(loaded.settings.get("ottla.jaas.file"), Some("/etc/jaas.conf"), "{options}");
    }
}

#[test]
fn neither_errors_nor_debug_output_show_a_password() {
    let key = "listener.name.a.plain.sasl.jaas.config";
    let settings = Settings::with([(key, "s3cret"), ("plugin.token", "s3cret")]).expect("valid");
    assert!(!format!("{settings:?}").contains("s3cret"));
    let error = Settings::with([(key, "s3cret${file:x}")]).expect_err("a placeholder");
    assert!(!format!("{error} {error:?}").contains("s3cret"), "{error}");
}

#[test]
fn underscores_become_dots_underscores_and_hyphens() {
    let pairs = [("KAFKA_A_B__C___D".to_owned(), "1".to_owned())];
    assert_eq!(environment::read(&pairs, &Source::default(), &[]).settings[0].key, "a.b_c-d");
}

#[test]
fn foreign_environment_variables_do_not_stop_the_start() {
    let services = [
        ("KAFKA_PORT", "tcp://10.96.12.34:9092"),
        ("KAFKA_SERVICE_HOST", "10.96.12.34"),
        ("KAFKA_SERVICE_PORT", "9092"),
        ("KAFKA_SERVICE_PORT_CLIENTS", "9092"),
        ("KAFKA_PORT_9092_TCP", "tcp://10.96.12.34:9092"),
        ("KAFKA_PORT_9092_TCP_ADDR", "10.96.12.34"),
        ("KAFKA_CONTROLLER_PORT", "udp://10.96.12.34:9093"),
        ("OTTLA_PORT", "tcp://10.96.12.35:9092"),
        ("OTTLA_SERVICE_HOST", "10.96.12.35"),
    ];
    let loaded = load("", &services, &[]).expect("none of them is a setting");
    assert_eq!(loaded.settings.listeners, Settings::defaults().listeners);
    assert_eq!(said(&loaded).len(), 1, "{:?}", said(&loaded));
    assert!(services.iter().all(|(name, _)| said(&loaded)[0].contains(name)));

    // Variables meant for a client program: their names map to legacy broker keys, but their values
    // are invalid for a broker, so they are ignored.
    let clients = [("KAFKA_PORT", "kafka:9092"), ("KAFKA_ZOOKEEPER_SESSION_TIMEOUT_MS", "6s")];
    let loaded = load("", &clients, &[]).expect("none of them is a setting");
    assert_eq!(loaded.settings.listeners, Settings::defaults().listeners);
    assert!(said(&loaded).iter().any(|line| line.contains("KAFKA_PORT")), "{:?}", said(&loaded));

    // Variables meant for the broker still apply and are still validated.
    let meant = load("", &[("KAFKA_PORT", "9093")], &[]).expect("valid");
    assert_eq!(meant.settings.listeners[0].port, 9093);
    load("", &[("KAFKA_NUM_PARTITIONS", "many")], &[]).expect_err("a number is needed");
}

#[test]
fn overrides_take_precedence_over_dynamic_settings() {
    let start = load("num.partitions=2", &[], &["max.connections=1000"]).expect("valid").settings;
    let changed = |key: &str, text: &str| [(key.to_owned(), text.to_owned())].into();
    let after = start
        .with_dynamic(&changed("max.connections", "0"), &changed("num.partitions", "4"))
        .expect("valid");
    assert_eq!((after.max_connections, after.num_partitions), (1000, 4));
    assert_eq!(after.layer("max.connections"), Layer::Override);
    let chain = [("1000", Layer::Override), ("0", Layer::DynamicDefaultBroker)];
    assert_eq!(after.values().chain("max.connections"), chain);
}

#[test]
fn limits_of_a_listener_belong_to_it() {
    let given = [
        "listeners=PLAINTEXT://:0,INT://:0",
        "listener.security.protocol.map=INT:PLAINTEXT,PLAINTEXT:PLAINTEXT",
        "listener.name.int.max.connections=5",
    ];
    let settings = load("", &[], &given).expect("valid").settings;
    let limits: Vec<_> = settings.listeners.iter().map(|one| one.max_connections).collect();
    assert_eq!(limits, [i32::MAX, 5]);
}

#[test]
fn unused_zookeeper_keys_get_one_line_together() {
    let file = "zookeeper.connect=localhost:2181\nzookeeper.connection.timeout.ms=18000\n\
                zookeeper.sync.time.ms=1\nzookeeper.new.key=1\n";
    let loaded = load(file, &[], &[]).expect("valid");
    let [line] = said(&loaded).try_into().expect("one line");
    assert!(line.contains("(zookeeper.new.key, zookeeper.sync.time.ms): no effect"), "{line}");
}

#[test]
fn unknown_keys_get_a_suggestion() {
    let loaded = load("log.retension.hour=1\nsegment.bytes=5\nqqq=1\n", &[], &[]).expect("valid");
    let lines = said(&loaded);
    assert_eq!(lines.len(), 3, "{lines:?}");
    assert!(lines[0].contains("log.retension.hour ") && lines[0].contains("log.retention.hours?"));
    assert!(lines[1].contains("qqq (file)"), "{}", lines[1]);
    assert!(lines[2].contains("log.segment.bytes?"), "{}", lines[2]);
}

#[test]
fn a_file_without_any_setting_is_refused() {
    for file in ["broker:\n  id: 1\n", "b\0r\0o\0k\0e\0r\0=\0", "{\"broker.id\": 1}"] {
        let error = load(file, &[], &[]).expect_err("refused").to_string();
        assert!(error.contains("contains no known broker setting"), "{error}");
    }
    assert!(load("some.plugin.key=1\n", &[], &[]).is_ok());
    assert!(load("# nothing yet\n", &[], &[]).is_ok());
}

#[test]
fn an_invalid_value_names_its_key_source_and_range() {
    let error = load("num.partitions=none\n", &[], &[]).expect_err("refused").to_string();
    assert!(
        error.starts_with("Invalid value none for configuration num.partitions: expected a whole"),
        "{error}"
    );
    let error = load("", &[("KAFKA_NUM_PARTITIONS", "0")], &[]).expect_err("refused").to_string();
    assert_eq!(
        error,
        "Invalid value 0 for configuration num.partitions: expected a number of at least \
         1 (set in the environment)"
    );
    let error = load("", &[], &["delete.topic.enable=yes"]).expect_err("refused").to_string();
    assert!(error.ends_with("expected true or false (set by --override)"));
    let error = load("", &[], &["delete.topic.enable"]).expect_err("refused").to_string();
    assert_eq!(error, "--override takes key=value, not 'delete.topic.enable'");
}

#[test]
fn an_unreadable_file_is_reported() {
    let sources = Sources { file: Some("/no/such/file".into()), ..Sources::default() };
    let error = Settings::load(&sources).expect_err("refused").to_string();
    assert!(error.starts_with("cannot read the property file /no/such/file: "), "{error}");
    let sources = Sources { file: Some("/".into()), ..Sources::default() };
    let error = Settings::load(&sources).expect_err("refused").to_string();
    assert!(error.contains("is a directory"), "{error}");
    let error = load("a=\\u12\n", &[], &[]).expect_err("refused").to_string();
    assert!(error.contains("is not a property file"), "{error}");
}

#[test]
fn files_are_read_as_java_reads_them() {
    let file = "# comment\n! comment\n  num.partitions \\\n   = 3\nlog.dirs=/a\\\n  ,/b\\u002Cc\n\
                broker.rack : r\\:1\nmessage.max.bytes 10\nnum.partitions=4\n";
    let settings = load(file, &[], &[]).expect("valid").settings;
    assert_eq!(settings.num_partitions, 4);
    assert_eq!(settings.log_dirs, [PathBuf::from("/a"), "/b".into(), "c".into()]);
    assert_eq!(settings.broker_rack.as_deref(), Some("r:1"));
    assert_eq!(settings.message_max_bytes, 10);
}

#[test]
fn addresses_of_old_releases_become_listeners() {
    let loaded = load("port=9192\nhost.name=127.0.0.1\nadvertised.host.name=kafka\n", &[], &[])
        .expect("valid");
    assert_eq!(loaded.settings.listeners[0].to_string(), "PLAINTEXT://127.0.0.1:9192");
    assert_eq!(loaded.settings.advertised_listeners[0].to_string(), "PLAINTEXT://kafka:9192");
    assert_eq!(loaded.notices.len(), 2, "{:?}", said(&loaded));
    let loaded = load("port=9192\nlisteners=PLAINTEXT://:1\n", &[], &[]).expect("valid");
    assert_eq!(loaded.settings.listeners[0].port, 1);
    assert_eq!(loaded.notices.len(), 1, "{:?}", said(&loaded));
}

#[test]
fn a_broker_listens_on_loopback_unless_other_machines_must_reach_it() {
    let listener = |file: &str, environment: &[(&str, &str)]| {
        let settings = load(file, environment, &[]).expect("valid").settings;
        let listener = settings.listeners[0].to_string();
        assert_eq!(settings.get("listeners"), Some(&*listener), "{file}");
        assert_eq!(settings.is_local_by_default(), listener.contains("localhost"), "{file}");
        listener
    };
    let broker = "process.roles=broker\nnode.id=9\ncontroller.quorum";
    for file in [
        "",
        "port=9092",
        "zookeeper.connect=localhost:2181,127.0.0.2,[::1]:2181/kafka",
        &format!("{broker}.voters=1@localhost:9093"),
        include_str!("../server.properties"),
    ] {
        assert_eq!(listener(file, &[]), "PLAINTEXT://localhost:9092", "{file}");
        let image = [("OTTLA_IN_IMAGE", "true"), ("KAFKA_ADVERTISED_LISTENERS", "")];
        assert_eq!(listener(file, &image), "PLAINTEXT://:9092", "{file}");
    }
    for file in [
        "listeners=PLAINTEXT://:9092",
        "advertised.listeners=PLAINTEXT://localhost:9092",
        "port=9092\nadvertised.host.name=kafka",
        "port=9092\nzookeeper.connect=zk",
        "zookeeper.connect=localhost:2181,10.0.0.2:2181/kafka",
        &format!("{broker}.voters=1@localhost:9093,2@b:9093"),
        &format!("{broker}.bootstrap.servers=b:9093"),
    ] {
        assert_eq!(listener(file, &[]), "PLAINTEXT://:9092", "{file}");
    }
}

#[test]
fn a_url_is_shown_without_its_credentials() {
    for (url, shown) in [
        ("https://idp/token", "https://idp/token"),
        ("https://app:s3/c@ret@idp/token", "https://[hidden]@idp/token"),
        ("http://idp/token?client_secret=s3cret", "http://idp/token?[hidden]"),
        ("http://app:s3?cret@idp", "http://[hidden]@?[hidden]"),
    ] {
        assert_eq!(crate::shown_value("sasl.oauthbearer.token.endpoint.url", url), shown);
    }
}

#[test]
fn an_unused_controller_listener_is_reported() {
    let file = "process.roles=broker,controller\nnode.id=1\n\
                controller.listener.names=CONTROLLER\n\
                listeners=PLAINTEXT://:9092,CONTROLLER://:9093\n\
                advertised.listeners=PLAINTEXT://localhost:9092,CONTROLLER://localhost:9093\n";
    let loaded = load(file, &[], &[]).expect("valid");
    assert_eq!(loaded.settings.listeners.len(), 1);
    assert_eq!(loaded.settings.advertised_listeners.len(), 1);
    let lines = said(&loaded);
    assert!(lines.iter().any(|line| line.contains("CONTROLLER://:9093: not opened")), "{lines:?}");
}

#[test]
fn nodes_know_where_the_controllers_are_and_whether_they_are_some() {
    let file = |id: i32, voters: &str| {
        format!(
            "process.roles=broker,controller\nnode.id={id}\ncontroller.quorum.voters={voters}\n\
             controller.listener.names=CONTROLLER\n\
             listeners=PLAINTEXT://:9092,CONTROLLER://127.0.0.1:9093\n"
        )
    };
    let loaded = load(&file(2, "2@b:9093, 1@[::1]:9093,3@c:9094"), &[], &[]).expect("valid");
    let quorum = loaded.settings.quorum.clone().expect("three voters");
    let voters: Vec<_> = quorum.voters.iter().map(ToString::to_string).collect();
    assert_eq!(voters, ["1@[::1]:9093", "2@b:9093", "3@c:9094"]);
    let listener = quorum.listener.expect("a controller has one");
    assert_eq!(listener.to_string(), "CONTROLLER://127.0.0.1:9093");
    assert!(said(&loaded).is_empty(), "{:?}", said(&loaded));

    // A single voter with a controller listener gets quorum settings, so that other nodes can join
    // it. A controller that is not the one listed voter runs standalone.
    let alone = load(&file(1, "1@a:9093"), &[], &[]).expect("valid").settings.quorum;
    assert_eq!(alone.expect("a controller").voters.len(), 1);
    let other = load(&file(2, "1@a:9093"), &[], &[]).expect("valid").settings.quorum;
    assert_eq!(other, None);
    let broker = "process.roles=broker\nnode.id=4\n\
                  controller.quorum.bootstrap.servers=a:9093,[::1]:9094\n";
    let follows = load(broker, &[], &[]).expect("valid").settings.quorum.expect("a cluster");
    assert!(!follows.votes());
    assert_eq!(follows.bootstrap, [("a".to_owned(), 9093), ("::1".to_owned(), 9094)]);
    let listed = format!("{broker}controller.quorum.voters=4@a:9093\n");
    let error = load(&listed, &[], &[]).expect_err("refused").to_string();
    assert!(error.contains("is listed"), "{error}");
    let controller = "process.roles=controller\ncontroller.listener.names=C\n\
                      controller.quorum.voters=1@a:9093\nlisteners=C://:9093\n";
    assert!(load(controller, &[], &[]).expect("valid").settings.listeners.is_empty());
    for (voters, reason) in [
        ("1@a:9093,2@b", "id@host:port"),
        ("1@a:9093,1@b:9093", "duplicate voter id 1"),
        ("2@a:9093,3@b:9093", "is not listed"),
    ] {
        let error = load(&file(1, voters), &[], &[]).expect_err("refused").to_string();
        assert!(error.contains(reason), "{error}");
    }
    let bare = "controller.quorum.voters=1@a:9093,2@b:9093\n";
    let error = load(bare, &[], &[]).expect_err("refused").to_string();
    assert!(error.contains("controller.listener.names"), "{error}");
}

#[test]
fn every_invalid_value_is_reported_once() {
    let text = "num.partitions=0\nlog.dirs=/data\nnum.io.threads=none\n";
    let error = load(text, &[], &["num.network.threads=-1"]).expect_err("refused");
    let mut keys: Vec<_> = error.beside.more.iter().filter_map(|other| other.error.key()).collect();
    keys.extend(error.error.key());
    keys.sort_unstable();
    assert_eq!(keys, ["num.io.threads", "num.network.threads", "num.partitions"]);
    let at =
        error.beside.more.iter().find(|other| other.error.key() == Some("num.network.threads"));
    assert_eq!(at.and_then(|other| other.place.as_deref()), Some("by --override"));
}

#[test]
fn an_error_names_an_explicitly_set_key() {
    let (map, names) = ("listener.security.protocol.map", "controller.listener.names");
    let difference = "log.message.timestamp.difference.max.ms";
    for (given, key) in [
        (&["advertised.listeners=SSL://a:1"][..], "advertised.listeners"),
        (&["advertised.port=1", "host.name=0.0.0.0"], "host.name"),
        (&["host.name=a b", "port=1"], "host.name"),
        (&["port=70000"], "port"),
        (&["log.message.timestamp.difference.max.ms=-5"], difference),
        (&["controller.listener.names=PLAINTEXT"], names),
        (&["listener.security.protocol.map=A:PLAINTEXT"], map),
        (&["listener.security.protocol.map=PLAINTEXT:SSL"], map),
    ] {
        let error = load("", &[], given).expect_err("refused");
        assert_eq!(error.error.key(), Some(key), "{error}");
        assert_eq!(error.place.as_deref(), Some("by --override"), "{error}");
        assert!(error.beside.more.is_empty(), "{:?}", error.beside.more);
    }
    let error = load("", &[], &["advertised.listeners=SSL://a:1"]).expect_err("refused");
    let expected = "Invalid value SSL://a:1 for configuration advertised.listeners: it implies \
         listeners=SSL://:1: listener SSL uses SSL";
    assert!(error.to_string().starts_with(expected), "{error}");
}

/// The broker must start with the settings of the property files that each Kafka release ships. The
/// fixtures hold those settings, in a layout of their own.
#[test]
fn the_files_that_kafka_ships_start_it() {
    for (name, text) in [
        ("1.0", include_str!("../fixtures/kafka-1.0.properties")),
        ("2.3", include_str!("../fixtures/kafka-2.3.properties")),
        ("3.9 with ZooKeeper", include_str!("../fixtures/kafka-3.9-zookeeper.properties")),
        ("3.9 with KRaft", include_str!("../fixtures/kafka-3.9-kraft.properties")),
        ("4.4", include_str!("../fixtures/kafka-4.4.properties")),
    ] {
        let loaded = load(text, &[], &[]).unwrap_or_else(|error| panic!("{name}: {error}"));
        assert_eq!(loaded.settings.listeners.len(), 1, "{name}");
        assert_eq!(loaded.settings.log_retention_ms, 168 * 3_600_000, "{name}");
        let lines = said(&loaded);
        let unknown = lines.iter().find(|line| line.contains("unknown key"));
        assert_eq!(unknown, None, "{name}");
        assert!(!lines.iter().any(|line| line.contains("ZooKeeper")), "{name}");
        let uses_zookeeper = loaded.settings.quorum.as_ref().is_some_and(|it| it.uses_zookeeper());
        assert_eq!(uses_zookeeper, text.contains("zookeeper.connect"), "{name}");
        assert_eq!(lines.len(), loaded.notices.len());
    }
}

#[test]
fn the_file_that_ottla_ships_holds_the_defaults() {
    let file = include_str!("../server.properties");
    // Some defaults adapt to the machine or the cluster, but only while their key is not set.
    let shipped = load(file, &[], &[]).expect("valid").settings;
    let set = Vec::from_iter(shipped.values().fixed().map(|(key, _)| key)).join(" ");
    assert_eq!(set, "log.dirs node.id ottla.http.listener ottla.http.listener.required");

    let lines = file.lines().filter(|line| !line.starts_with("# "));
    let uncommented = Vec::from_iter(lines.map(|line| line.trim_start_matches('#'))).join("\n");
    let loaded = load(&uncommented, &[], &[]).expect("valid");
    assert!(loaded.notices.is_empty(), "{:?}", said(&loaded));
    for (key, given) in loaded.settings.values().fixed() {
        let default = match key {
            // These have the defaults of `ottla start` without a file.
            "ottla.http.listener" | "ottla.http.listener.required" => continue,
            "log.dirs" => table::broker("log.dir"),
            _ => table::broker(key),
        };
        let words = |text: &str| {
            let mut words: Vec<_> = text.split(',').map(str::to_owned).collect();
            words.sort_unstable();
            words
        };
        let default = default.and_then(|definition| definition.default).expect("a default");
        assert_eq!(words(&given.text), words(default), "{key}");
    }
}

#[test]
fn only_relevant_ignored_settings_cause_warnings() {
    let file = "num.io.threads=8\nprocess.roles=broker,controller\n\
                client.quota.callback.class=Quotas\nlog.preallocate=true\n\
                remote.log.storage.system.enable=false\n";
    let loaded = load(file, &[], &[]).expect("valid");
    let idle: Vec<&str> = loaded.notices.iter().filter_map(Notice::not_needed).collect();
    assert_eq!(idle, ["num.io.threads", "process.roles"]);
    assert_eq!(loaded.notices.len(), 4, "{:?}", said(&loaded));
}

#[test]
fn a_wrong_value_in_a_file_is_named_with_its_line() {
    let file = "num.partitions=3\n\n# the later one counts\nnum.partitions=none\n";
    let error = load(file, &[], &[]).expect_err("refused").to_string();
    assert!(error.ends_with(", line 4)"), "{error}");
}

#[test]
fn an_override_can_raise_the_minimum_isr_of_a_cluster_but_not_lower_it() {
    let effective = |file: &str, given: &str| {
        let settings = load(file, &[], &[given]).expect("valid").settings;
        let cluster = [("min.insync.replicas".to_owned(), "2".to_owned())].into();
        settings.with_dynamic(&cluster, &[].into()).expect("valid").min_insync_replicas
    };
    let node = "process.roles=broker\ncontroller.quorum.bootstrap.servers=a:9093\n";
    assert_eq!(effective(node, "min.insync.replicas=1"), 2);
    assert_eq!(effective(node, "min.insync.replicas=3"), 3);
    assert_eq!(effective("", "min.insync.replicas=1"), 1);
}

#[test]
fn lines_of_a_pasted_secret_do_not_become_keys() {
    let pem = "-----BEGIN PRIVATE KEY-----\nMIGHs3cret+/A\ns3cret==\n-----END PRIVATE KEY-----";
    for pasted in [
        format!("ssl.keystore.key={pem}"),
        format!("ssl.keystore.key=\n{pem}"),
        format!("#ssl.keystore.key={pem}"),
        format!("plugin.key={pem}"),
        "ssl.key.password=\nmy.s3cret".to_owned(),
        "ssl.key.password=\ns3cret:phrase".to_owned(),
    ] {
        let loaded = load(&format!("{pasted}\nnum.partitions=3\n"), &[], &[]).expect("valid");
        assert!(!format!("{loaded:?}").contains("s3cret"), "{pasted}");
        assert!(said(&loaded)[0].contains("backslash") && loaded.notices[0].not_needed().is_none());
        assert_eq!(loaded.settings.num_partitions, 3);
    }
}

#[test]
fn a_standalone_node_must_not_name_other_controllers() {
    for (file, is_valid) in [
        ("node.id=2\ncontroller.quorum.voters=1@a:9093", false),
        ("node.id=2\ncontroller.quorum.voters=a:9093", false),
        ("node.id=2\ncontroller.quorum.bootstrap.servers=localhost:9093", false),
        ("controller.quorum.bootstrap.servers=a:9093,b:9093", false),
        ("controller.quorum.bootstrap.servers=localhost:9093", true),
        ("node.id=2\ncontroller.quorum.voters=2@a:9093", true),
    ] {
        let settings = load(file, &[], &[]).expect("valid").settings;
        assert_eq!(settings.check_standalone().is_ok(), is_valid, "{file}");
    }
}
