//! Tests of handshakes and of the encrypted stream, over pipes in memory.

use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream, duplex};

use super::*;
use crate::testing::{decode, now};
use crate::{Authority, Subject};

type Settings<'a> = &'a [(&'a str, &'a str)];
type End = Result<TlsStream<DuplexStream>, HandshakeError>;

const KEYSTORE: &str = "ssl.keystore.location";
const TRUSTSTORE: &str = "ssl.truststore.location";
const SERVER: (&str, &str) = (KEYSTORE, "server.pem");
const CA: (&str, &str) = (TRUSTSTORE, "ca.crt");
const ROOTS: (&str, &str) = (TRUSTSTORE, "chains/roots.crt");
const REQUIRED: (&str, &str) = ("ssl.client.auth", "required");
const VERSIONS: [(&str, &str); 2] =
    [("ssl.enabled.protocols", "TLSv1.2"), ("ssl.enabled.protocols", "TLSv1.3")];

/// The server's and the client's end of a handshake.
async fn connect(server: Settings<'_>, client: Settings<'_>, host: &str) -> (End, End) {
    let acceptor = decode(server).unwrap().acceptor().unwrap();
    let connector = decode(client).unwrap().connector().unwrap();
    let (one, other) = duplex(50_000);
    tokio::join!(acceptor.accept(one, async || ()), connector.connect(other, host))
}

#[track_caller]
fn assert_failed(end: End, words: &str) {
    let error = end.err().expect("a failure").to_string();
    assert!(error.contains(words), "{error}");
}

#[tokio::test]
async fn bytes_arrive_whatever_the_sizes_of_writes_and_reads() {
    let data: Vec<u8> = (0..700_000_u32).map(|index| (index % 251) as u8).collect();
    for (write, read) in [(700_000, 1 << 20), (100, 300_000), (40_000, 1_000), (16_385, 16_384)] {
        let (server, client) = connect(&[SERVER], &[CA], "localhost").await;
        let (mut server, mut client) = (server.unwrap(), client.unwrap());
        let send = async {
            for chunk in data.chunks(write) {
                client.write_all(chunk).await.unwrap();
            }
            client.shutdown().await.unwrap();
        };
        let receive = async {
            let (mut all, mut buffer) = (Vec::new(), vec![0; read]);
            while let count @ 1.. = server.read(&mut buffer).await.unwrap() {
                all.extend_from_slice(&buffer[..count]);
            }
            all
        };
        assert!(tokio::join!(send, receive).1 == data, "writes of {write}, reads of {read}");
    }
}

#[tokio::test]
async fn version_1_certificates_serve_on_both_sides() {
    for version in VERSIONS {
        let both = [(KEYSTORE, "version1.pem"), CA, REQUIRED, version];
        let (server, client) = connect(&both, &both, "localhost").await;
        assert_eq!(server.unwrap().peer_certificate().unwrap().subject, "CN=localhost");
        assert!(client.is_ok());
    }
}

#[tokio::test]
async fn a_certificate_from_another_ca_of_the_same_name_is_rejected() {
    for version in VERSIONS {
        for name in ["server.pem", "version1.pem"] {
            let server = [SERVER, (TRUSTSTORE, "namesake.crt"), REQUIRED, version];
            let (server, _) = connect(&server, &[(KEYSTORE, name), CA], "localhost").await;
            assert_failed(server, "add its issuer CN=Test CA");
        }
    }
}

#[tokio::test]
async fn a_trusted_peer_certificate_is_accepted_but_cannot_issue_others() {
    let pinned = [SERVER, (TRUSTSTORE, "server.crt"), REQUIRED];
    let (server, client) = connect(&pinned, &pinned, "localhost").await;
    assert!(server.is_ok() && client.is_ok());
    let child = [(KEYSTORE, "signed-by-server.pem"), CA];
    assert_failed(connect(&pinned, &child, "localhost").await.0, "not from a trusted CA");
}

#[tokio::test]
async fn the_host_name_is_checked_unless_that_is_turned_off() {
    let (server, client) = connect(&[SERVER], &[CA], "other").await;
    assert_failed(client, "not for other");
    assert_failed(server, "the peer rejected this side's certificate");
    let off = ("ssl.endpoint.identification.algorithm", "");
    assert!(connect(&[SERVER], &[CA, off], "other").await.1.is_ok());
}

#[tokio::test]
async fn a_client_without_a_certificate_passes_only_if_none_is_required() {
    let (server, client) = connect(&[SERVER, CA, REQUIRED], &[CA], "localhost").await;
    assert_failed(server, "ssl.client.auth is required");
    let error = client.unwrap().read_u8().await.unwrap_err();
    assert!(error.to_string().contains("requires a client certificate"), "{error}");
    let requested = [SERVER, CA, ("ssl.client.auth", "requested")];
    assert!(connect(&requested, &[CA], "localhost").await.0.unwrap().peer_certificate().is_none());
}

#[tokio::test]
async fn issued_certificates_are_valid_for_their_role_and_time() {
    let subject = Subject { name: "ca", hosts: &[], now: now(), days: 1 };
    let (authority, own) = Authority::create(&subject).unwrap();
    let issue = |subject| authority.issue(&subject).map(|it| it.key + &it.certificate).unwrap();
    let hosts = ["10.0.0.1".to_owned()];
    let node = issue(Subject { name: "node", hosts: &hosts, ..subject });
    let user = issue(Subject { name: "ann", ..subject });
    let expired = issue(Subject { name: "ann", now: now() - 1_000_000, ..subject });
    let trust = ("ssl.truststore.certificates", own.certificate.as_str());
    let [node, user, expired] =
        [&node, &user, &expired].map(|pem| [("ssl.keystore.key", pem.as_str()), trust, REQUIRED]);
    let (server, _client) = connect(&node, &user, "10.0.0.1").await;
    assert_eq!(server.unwrap().peer_certificate().unwrap().subject, "CN=ann");
    assert_failed(connect(&user, &node, "ann").await.1, "lacks the extended key usage serverAuth");
    assert_failed(connect(&node, &expired, "10.0.0.1").await.0, "CN=ann expired on");
}

#[tokio::test]
async fn a_plaintext_peer_is_recognised_and_gets_no_alert() {
    let acceptor = decode(&[SERVER]).unwrap().acceptor().unwrap();
    let (one, mut other) = duplex(100);
    other.write_all(&[0, 0, 0, 10, 0, 18]).await.unwrap();
    assert!(matches!(acceptor.accept(one, async || ()).await, Err(HandshakeError::NotTls)));
    // A Java client would take an alert for the length of a response and run out of memory.
    assert_eq!(other.read(&mut [0; 8]).await.unwrap(), 0);
}

#[tokio::test]
async fn a_client_certificate_that_kafka_accepts_is_accepted_or_its_limit_is_named() {
    let present = async |name: &str| {
        let store = format!("chains/{name}.pem");
        connect(&[SERVER, ROOTS, REQUIRED], &[(KEYSTORE, &store), CA], "localhost").await.0
    };
    for name in ["critical-policy", "any-usage", "namesakes"] {
        assert_eq!(present(name).await.expect(name).peer_certificate().unwrap().subject, "CN=a");
    }
    assert_failed(present("critical-unknown").await, "critical extension");
    assert_failed(present("sha1").await, "unsupported algorithm");
}

#[tokio::test]
async fn each_handshake_gets_the_suitable_one_of_several_keys() {
    let both = [(KEYSTORE, "chains/several-keys.pem"), ROOTS, REQUIRED];
    for host in ["localhost", "other"] {
        let (server, client) = connect(&both, &both, host).await;
        assert_eq!(client.unwrap().peer_certificate().unwrap().subject, format!("CN={host}"));
        assert_eq!(server.unwrap().peer_certificate().unwrap().subject, "CN=client");
        let mut credentials = decode(&both).unwrap();
        credentials.prefer_host(host);
        assert_eq!(credentials.check_host(host).and(credentials.check_mutual(now())), Ok(()));
    }
}
