//! The requests of a login, their limits, and the settings that a broker refuses.

use std::io::{Read, Write};
use std::time::Instant;

use bytes::Bytes;
use kafka_protocol::messages::{
    ApiVersionsRequest, MetadataRequest, SaslAuthenticateRequest, SaslAuthenticateResponse,
    SaslHandshakeRequest,
};
use ottla_integration::OttlaProcess;
use ottla_integration::raw::RawClient;
use ottla_integration::wait::wait_for;

use super::{Home, LIMIT, LOG_LOGINS, PLAIN, RENEWED, SECRET, login, options};

fn connect(broker: &OttlaProcess) -> RawClient {
    RawClient::connect(broker.port()).expect("connected")
}

fn handshake(client: &mut RawClient, version: i16, mechanism: &'static str) -> i16 {
    let request = SaslHandshakeRequest::default().with_mechanism(mechanism.into());
    client.call(version, &request).expect("a response").error_code
}

fn authenticate(user: &str, password: &str) -> SaslAuthenticateRequest {
    SaslAuthenticateRequest::default().with_auth_bytes(format!("\0{user}\0{password}").into())
}

fn log_in(client: &mut RawClient, user: &str, password: &str) -> SaslAuthenticateResponse {
    assert_eq!(handshake(client, 1, "PLAIN"), 0);
    client.call(2, &authenticate(user, password)).expect("a response")
}

fn is_served(client: &mut RawClient) -> bool {
    client.call(1, &MetadataRequest::default()).is_ok()
}

#[test]
fn only_a_completed_login_opens_the_connection() {
    let broker = options("PLAIN").start();
    let mut client = connect(&broker);
    client.call(0, &ApiVersionsRequest::default()).expect("served before the login");
    assert!(!is_served(&mut client));

    let mut client = connect(&broker);
    assert_eq!((handshake(&mut client, 1, "GSSAPI"), is_served(&mut client)), (33, false));
    let mut client = connect(&broker);
    assert_eq!((handshake(&mut client, 1, "PLAIN"), is_served(&mut client)), (0, false));
    let mut client = connect(&broker);
    assert_eq!(handshake(&mut client, 1, "PLAIN"), 0);
    assert_eq!(client.call(0, &ApiVersionsRequest::default()).expect("sent").error_code, 34);
    assert!(!is_served(&mut client));
    let mut client = connect(&broker);
    assert_eq!(client.call(1, &authenticate("alice", SECRET)).expect("sent").error_code, 34);

    // A request that is sent right behind a wrong password is not served either.
    let mut client = connect(&broker);
    assert_eq!(handshake(&mut client, 1, "PLAIN"), 0);
    client.send(1, &authenticate("alice", "not-s3cret")).expect("sent");
    assert!(client.create_topic("smuggled", 1).is_err());

    let mut client = connect(&broker);
    assert_eq!(log_in(&mut client, "alice", "not-s3cret").error_code, 58);
    assert!(!is_served(&mut client));

    let mut client = connect(&broker);
    assert_eq!(log_in(&mut client, "alice", SECRET).error_code, 0);
    // The connection stays logged in when it moves to its assigned core.
    assert!((0..20).all(|_| is_served(&mut client)));
    assert_eq!(client.create_topic("smuggled", 1).expect("a response"), 0);
    assert_eq!((handshake(&mut client, 1, "PLAIN"), is_served(&mut client)), (34, true));

    wait_for("the log line", LIMIT, || broker.log().contains("wrong password").then_some(()));
    assert!(!broker.log().contains(SECRET));
}

#[test]
fn tokens_are_bare_frames_after_the_first_handshake_version() {
    let broker = options("PLAIN").start();
    for (password, is_valid) in [(SECRET, true), ("wrong", false)] {
        let mut client = connect(&broker);
        assert_eq!(handshake(&mut client, 0, "PLAIN"), 0);
        client.send_frame(format!("\0alice\0{password}").as_bytes()).expect("sent");
        assert_eq!(client.receive_frame().ok(), is_valid.then(Bytes::new));
        assert_eq!(is_served(&mut client), is_valid);
    }
}

#[test]
fn a_listener_without_sasl_says_so() {
    let (home, broker) = (Home::new(), OttlaProcess::with_defaults());
    assert_eq!(handshake(&mut connect(&broker), 1, "PLAIN"), 34);
    let client = home.client("client", &broker.bootstrap(), &login("PLAIN", "alice", SECRET));
    let output = home.ottla(&format!("topics --list {client}")).unwrap_err();
    assert!(output.contains("security.protocol"), "{output}");
}

#[test]
fn a_stranger_gets_few_bytes_seconds_and_log_lines() {
    let (broker, started) = (options("PLAIN").start(), Instant::now());
    let mut silent = connect(&broker).into_stream();
    let mut large = connect(&broker).into_stream();
    large.write_all(&9_000_u32.to_be_bytes()).expect("written");
    assert_eq!(large.read(&mut [0]).expect("closed"), 0);
    wait_for("the log line", LIMIT, || broker.log().contains("too long").then_some(()));

    let mut guessers: Vec<_> = (0..200).map(|_| connect(&broker)).collect();
    for client in &mut guessers {
        assert_eq!(handshake(client, 1, "PLAIN"), 0);
        client.send(1, &authenticate("alice", "guess")).expect("sent");
    }
    let mut client = connect(&broker);
    assert_eq!(log_in(&mut client, "alice", SECRET).error_code, 0);
    let long = MetadataRequest::default().with_topics(Some(vec![Default::default(); 9_000]));
    client.call(1, &long).expect("the size limit is lifted");

    assert_eq!(silent.read(&mut [0]).expect("closed"), 0);
    assert!(is_served(&mut client));
    let lines = broker.log().matches("authentication failed").count() as u64;
    assert!(lines <= 20 * (1 + started.elapsed().as_secs() / 10), "{lines} lines");
}

#[test]
#[ignore = "gate"]
fn thousands_of_failed_logins_leave_nothing_behind() {
    let broker = options("PLAIN").set("connection.failed.authentication.delay.ms", 0).start();
    let descriptors = || std::fs::read_dir(format!("/proc/{}/fd", broker.id())).unwrap().count();
    let mut user = connect(&broker);
    assert_eq!(log_in(&mut user, "alice", SECRET).error_code, 0);
    let mut fail = |rounds| {
        for _ in 0..rounds {
            assert!((0..100).all(|_| log_in(&mut connect(&broker), "alice", "x").error_code == 58));
            assert!(is_served(&mut user));
        }
    };
    fail(2);
    let (open, memory) = (descriptors(), broker.anonymous_bytes());
    fail(20);
    wait_for("the connections to close", LIMIT, || (descriptors() <= open + 10).then_some(()));
    assert!(broker.anonymous_bytes() < memory + (8 << 20));
    assert_eq!(log_in(&mut connect(&broker), "alice", SECRET).error_code, 0);
}

#[test]
fn a_login_ends_unless_the_same_user_renews_it() {
    let broker = options("PLAIN").set("connections.max.reauth.ms", 2_000).start();
    let (mut renewing, mut lapsing) = (connect(&broker), connect(&broker));
    assert_eq!(log_in(&mut renewing, "alice", SECRET).session_lifetime_ms, 2_000);
    assert_eq!(log_in(&mut lapsing, "alice", SECRET).error_code, 0);
    wait_for("the login to end", LIMIT, || (!is_served(&mut lapsing)).then_some(()));
    assert_eq!(log_in(&mut renewing, "alice", SECRET).error_code, 0);
    assert!(is_served(&mut renewing));
    assert_eq!(log_in(&mut renewing, "admin", SECRET).error_code, 58);
    assert!(!is_served(&mut renewing));
}

#[test]
fn our_client_renews_its_login_between_pipelined_requests() {
    let home = Home::new();
    let broker = options("PLAIN").set("connections.max.reauth.ms", 2_000);
    let broker = broker.env("RUST_LOG", LOG_LOGINS).start();
    let client = home.client("client", &broker.bootstrap(), &login("PLAIN", "alice", SECRET));
    home.ottla(&format!("topics --create --topic t {client}")).unwrap();
    let produce =
        "producer-perf-test --topic t --num-records 2000 --record-size 1 --throughput 500";
    home.ottla(&format!("{produce} {client}")).unwrap();
    assert!(home.ottla(&format!("get-offsets --topic t {client}")).unwrap().contains("t:0:2000"));
    let log = broker.log();
    assert!(log.contains(RENEWED) && !log.contains("in the middle of a login"), "{log}");
}

#[test]
fn producers_and_consumers_report_a_failed_login_instead_of_retrying() {
    let (home, broker) = (Home::new(), options("PLAIN").start());
    let client = home.client("client", &broker.bootstrap(), &login("PLAIN", "alice", "wrong"));
    for command in [
        "producer-perf-test --topic t --num-records 1 --record-size 1 --throughput -1",
        "console-consumer --topic t",
    ] {
        let output = home.ottla(&format!("{command} {client}")).unwrap_err();
        assert!(output.contains("password is wrong"), "{command}: {output}");
    }
    for command in ["topics --list", "console-consumer --topic t"] {
        let output = home.ottla(&format!("{command} --bootstrap-server {}", broker.bootstrap()));
        assert!(output.unwrap_err().contains("another security.protocol"), "{command}");
    }
}

#[test]
fn users_come_from_the_jaas_file_and_no_command_shows_a_password() {
    let home = Home::new();
    let file =
        home.write("jaas.conf", &format!("KafkaServer {{\n{PLAIN}\nuser_bob={SECRET};\n}};"));
    let broker = ottla_integration::OttlaOptions::default()
        .set("listener.security.protocol.map", "PLAINTEXT:SASL_PLAINTEXT")
        .set("sasl.enabled.mechanisms", "PLAIN")
        .set("listener.name.other.plain.sasl.jaas.config", format!("{PLAIN} user_a={SECRET};"))
        .env("KAFKA_OPTS", format!("-Xmx1g -Djava.security.auth.login.config={}", file.display()))
        .start();
    let client = home.client("client", &broker.bootstrap(), &login("PLAIN", "bob", SECRET));
    let all = home.ottla(&format!("configs --describe --all --broker 1 {client}")).unwrap();
    assert!(all.contains("listener.name.other.plain.sasl.jaas.config"), "{all}");
    let change = format!("listener.name.plaintext.plain.sasl.jaas.config={SECRET}");
    let error = home.ottla(&format!("configs --alter --broker 1 --add-config {change} {client}"));
    assert!(error.unwrap_err().contains("requires a restart"));
    assert!(!broker.log().contains(SECRET));
}

#[test]
fn start_and_doctor_name_what_cannot_be_honoured() {
    let home = Home::new();
    let jaas = "sasl.enabled.mechanisms=PLAIN\nlistener.name.sasl_plaintext.plain.sasl.jaas.config";
    for (settings, said) in [
        (String::new(), "Kerberos"),
        ("sasl.enabled.mechanisms=PLAIN".to_owned(), "sasl_plaintext.plain.sasl.jaas.config"),
        (format!("{jaas}=com.example.Ldap required key={SECRET};"), "com.example.Ldap"),
        (format!("{jaas}={PLAIN} user_a=\"{SECRET}\""), "';'"),
        ("sasl.enabled.mechanisms=OAUTHBEARER".to_owned(), "jwks.endpoint.url"),
        (format!("delegation.token.secret.key={SECRET}"), "delegation tokens"),
        ("ottla.jaas.file=absent.conf".to_owned(), "absent.conf"),
    ] {
        home.write(
            "server",
            &format!("log.dirs=data\nlisteners=SASL_PLAINTEXT://127.0.0.1:0\n{settings}"),
        );
        for command in ["start", "doctor"] {
            let output = home.ottla(&format!("{command} server")).unwrap_err();
            assert!(output.contains(said), "{command} with {settings}: {output}");
        }
        _ = home.ottla("config server");
    }
    assert!(!home.0.path().join("data").exists());
}
