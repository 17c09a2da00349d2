//! Tests of name resolution, of identity checks and of timeouts between nodes.

use std::io;
use std::net::IpAddr;
use std::time::Duration;

use kafka_protocol::messages::ApiVersionsResponse;
use ottla_client::{ByteStream, Tcp};
use ottla_cluster::bootstrap::Location;
use ottla_config::{SecurityProtocol, Settings};
use ottla_log::storage::ScratchDisk;
use ottla_wire::codec::ApiKey;
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};
use tokio::time::{Instant, sleep};
use uuid::Uuid;

use super::peer::ConnectError;
use super::*;
use crate::broker::Broker;
use crate::partition::testing::until;
use crate::requests::encode;
use crate::test_kit::start_in_cluster;

/// The network of the machine 10.0.0.1. Its only peer sends one byte a second, and falls silent
/// after one response.
struct Fake;

impl Transport for Fake {
    fn connect<'a>(
        &'a self,
        _: &'a str,
        _: u16,
    ) -> LocalBoxFuture<'a, io::Result<Box<dyn ByteStream>>> {
        let (near, far) = tokio::io::duplex(1_024);
        actix_rt::spawn(trickle(far));
        Box::pin(async { Ok(Box::new(near) as Box<dyn ByteStream>) })
    }

    fn resolve<'a>(&'a self, host: &'a str) -> LocalBoxFuture<'a, io::Result<Vec<IpAddr>>> {
        let found: &[&str] = match host {
            "one" | "service" => &["10.0.0.1"],
            "two" => &["10.0.0.2", "fd00::2"],
            "all" => &["10.0.0.1", "10.0.0.2", "10.0.0.3"],
            "localhost" => &["::1", "127.0.0.1"],
            _ => return Box::pin(async { Err(io::ErrorKind::NotFound.into()) }),
        };
        Box::pin(async move { Ok(found.iter().map(|ip| ip.parse().unwrap()).collect()) })
    }

    fn is_local(&self, address: IpAddr) -> bool {
        address.is_loopback() || address == IpAddr::from([10, 0, 0, 1])
    }
}

async fn trickle(mut stream: DuplexStream) -> io::Result<()> {
    let versions = encode(ApiKey::ApiVersions, 3, 1, &ApiVersionsResponse::default());
    let envelope = encode(ApiKey::Envelope, 0, 2, &EnvelopeResponse::default());
    for (response, pause) in [(versions, None), (envelope, Some(Duration::from_secs(1)))] {
        let mut request = vec![0; stream.read_u32().await? as usize];
        stream.read_exact(&mut request).await?;
        for byte in response.unwrap() {
            stream.write_u8(byte).await?;
            if let Some(pause) = pause {
                sleep(pause).await;
            }
        }
    }
    stream.read_to_end(&mut Vec::new()).await.map(drop)
}

fn address(host: &str, port: u16) -> Address {
    Address { host: host.to_owned(), port }
}

#[actix::test]
async fn only_a_name_of_this_node_alone_is_local() {
    let locate = async |host: &str, port| {
        let pairs = [
            ("listeners", "PLAINTEXT://:9092,CONTROLLER://:9093"),
            ("advertised.listeners", "PLAINTEXT://one:9092,CONTROLLER://one:9093"),
            ("controller.listener.names", "CONTROLLER"),
            ("controller.quorum.bootstrap.servers", &format!("{host}:{port}")),
        ];
        let settings = Settings::with(pairs).unwrap();
        let settings = settings.quorum.as_ref().unwrap();
        let discoverer = Discoverer { settings, node_id: 1, transport: &Fake };
        let (location, others) = discoverer.locate(address(host, port)).await;
        (location, others.into_iter().map(|it| it.host).collect::<Vec<_>>().join(" "))
    };
    for own in ["one", "10.0.0.1", "localhost"] {
        assert_eq!(locate(own, 9093).await, (Location::Local, String::new()));
    }
    assert_eq!(locate("one", 9094).await, (Location::Remote, "one".to_owned()));
    assert_eq!(locate("two", 9093).await, (Location::Remote, "two".to_owned()));
    assert_eq!(locate("late", 9093).await, (Location::Unresolved, "late".to_owned()));
    assert_eq!(locate("all", 9093).await, (Location::Shared, "10.0.0.2 10.0.0.3".to_owned()));
    assert_eq!(locate("service", 9093).await, (Location::Shared, String::new()));
}

#[test]
fn a_slow_response_is_awaited_and_silence_is_not() {
    let mut runtime = tokio::runtime::Builder::new_current_thread();
    let runtime = runtime.enable_time().start_paused(true).build().unwrap();
    tokio::task::LocalSet::new().block_on(&runtime, async {
        let connection = PeerConnection::open(&Fake, &address("two", 9093)).await.unwrap();
        let started = Instant::now();
        assert!(connection.call(&EnvelopeRequest::default()).await.is_ok());
        assert!(started.elapsed() > Duration::from_secs(10));

        let started = Instant::now();
        assert_eq!(
            connection.call(&EnvelopeRequest::default()).await,
            Err(ottla_client::ClientError::TimedOut)
        );
        assert!(connection.is_closed() && started.elapsed() < Duration::from_secs(3));
    });
}

#[actix::test]
async fn a_node_that_polls_gets_its_messages_although_it_refuses_connections() {
    let contacts = Arc::new(Contacts::new(BrokerId(1), Uuid::from_u128(1), 9_000));
    let sessions = ObserverSessions::new(Arc::clone(&contacts));
    let listener = Listener {
        name: "CONTROLLER".to_owned(),
        protocol: SecurityProtocol::Plaintext,
        bound: ([10, 0, 0, 1], 9093).into(),
        advertised_host: "one".to_owned(),
        advertised_port: 9093,
        max_connections: 1,
    };
    let connection = Arc::new(ConnectionInfo::new(listener.bound, Arc::new(listener)));
    let sender = wire::Sender { node_id: BrokerId(2), incarnation_id: Uuid::from_u128(2) };
    // A node that was heard at time 0 counts as never heard.
    while ottla_runtime::monotonic_ms() == 0 {
        sleep(Duration::from_millis(1)).await;
    }
    assert!(sessions.on_poll(sender, &connection, None).is_some());
    contacts.connect_failed(sender.node_id, io::ErrorKind::ConnectionRefused);
    assert!(sessions.route(sender.node_id).is_some());
    drop(connection);
    assert!(sessions.route(sender.node_id).is_none());
}

#[actix::test]
async fn a_connection_must_reach_the_expected_node_of_this_cluster() {
    let dir = tempfile::tempdir().unwrap();
    let pairs = [
        ("node.id", "1"),
        ("listeners", "PLAINTEXT://127.0.0.1:0,CONTROLLER://127.0.0.1:0"),
        ("controller.listener.names", "CONTROLLER"),
        ("controller.quorum.bootstrap.servers", "127.0.0.1:0"),
        ("log.dirs", dir.path().to_str().unwrap()),
        ("ottla.cores", "1"),
    ];
    let settings = Arc::new(Settings::with(pairs).unwrap());
    let broker = Broker::start(settings, Arc::new(ScratchDisk)).await.unwrap();
    let cluster = broker.node().controller.cluster().unwrap();
    let (host, port) = broker.controller_address().unwrap();
    let trouble = async |identity: NodeIdentity, expected| {
        let (directory, contacts) = (Arc::clone(&cluster.directory), Arc::clone(&cluster.contacts));
        let sessions = Arc::clone(&cluster.inbound.sessions);
        let handles =
            PeerHandles { identity, transport: Arc::new(Tcp), directory, contacts, sessions };
        match peer::open(handles, BrokerId(expected), address(&host, port)).await {
            Ok(_) => String::new(),
            Err(ConnectError::WrongNode(trouble)) => trouble,
            Err(_) => panic!("the node is unreachable"),
        }
    };
    let other = NodeIdentity { node_id: BrokerId(3), ..cluster.identity.clone() };
    assert_eq!(trouble(other.clone(), 1).await, "");
    assert!(trouble(other.clone(), 2).await.starts_with("node 1 responds"));
    assert!(trouble(cluster.identity.clone(), 2).await.starts_with("this node itself"));
    let foreign = NodeIdentity { cluster_id: "foreign".into(), ..other };
    assert!(trouble(foreign, 1).await.contains("another cluster"));

    // The search for a voter that has moved accepts only the same node.
    let (servers, cluster_id) = ([(host.clone(), port)], &*cluster.identity.cluster_id);
    let found = directory::find_node(&Tcp, &servers, cluster_id, BrokerId(1)).await;
    assert_eq!(found, Some(address(&host, port)));
    assert_eq!(directory::find_node(&Tcp, &servers, cluster_id, BrokerId(2)).await, None);
    assert_eq!(directory::find_node(&Tcp, &servers, "foreign", BrokerId(1)).await, None);
    assert!(!cluster.directory.may_have_moved(BrokerId(2)), "this node's log is not restored");

    let (port, limit) = (broker.listeners()[0].bound.port(), Duration::from_secs(60));
    let connection = Connection::connect(&Tcp, "127.0.0.1", port, "test", limit).await.unwrap();
    assert!(cluster.verify_broker(&connection, BrokerId(1)).is_ok());
    assert!(cluster.verify_broker(&connection, BrokerId(2)).is_err());
    broker.kill().await;
}

/// Controller 1 and broker 2.
async fn start_pair(dirs: &[tempfile::TempDir; 2]) -> io::Result<[Broker; 2]> {
    let address = std::net::TcpListener::bind("127.0.0.1:0")?.local_addr()?.to_string();
    let controller = start_in_cluster("1", &address, &dirs[0]).await;
    Ok([controller, start_in_cluster("2", &address, &dirs[1]).await])
}

/// Connections of `broker` that have heard nobody yet, as if its file listed nodes 1 to 3 at a port
/// that refuses them.
fn misdirected_peers(broker: &Broker, port: u16) -> (PeerSet, PeerHandles) {
    let cluster = broker.node().controller.cluster().expect("a cluster");
    let mut settings = cluster.directory.settings.clone();
    settings.voters = (1..=3).map(|id| Voter::new(id, "127.0.0.1".to_owned(), port)).collect();
    let directory = Arc::new(Directory {
        node_id: cluster.identity.node_id,
        settings,
        listener: None,
        remembered: None,
        consensus: Arc::clone(&cluster.voter),
        published: Default::default(),
        discovered: Default::default(),
        proven: Default::default(),
    });
    let identity = cluster.identity.clone();
    let contacts = Arc::new(Contacts::new(identity.node_id, identity.incarnation_id, 9_000));
    let sessions = Arc::new(ObserverSessions::new(Arc::clone(&contacts)));
    let handles = PeerHandles { identity, transport: Arc::new(Tcp), directory, contacts, sessions };
    let (status, supervisor) = (Arc::clone(&cluster.status), broker.node().supervisor.clone());
    (PeerSet::new(handles.clone(), status, supervisor), handles)
}

/// A port that refuses connections for as long as the socket exists.
fn refusing_port() -> io::Result<(tokio::net::TcpSocket, u16)> {
    let socket = tokio::net::TcpSocket::new_v4()?;
    socket.bind(([127, 0, 0, 1], 0).into())?;
    let port = socket.local_addr()?.port();
    Ok((socket, port))
}

#[actix::test]
async fn the_active_controller_is_reached_although_the_file_has_an_outdated_address() {
    let dirs = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let [controller, broker] = start_pair(&dirs).await.unwrap();
    let (_socket, port) = refusing_port().unwrap();
    let (peers, _) = misdirected_peers(&broker, port);
    assert!(peers.forward(BrokerId(1), Lane::Node, Bytes::new()).await.is_ok());
    assert!(peers.send(BrokerId(1), Bytes::new()).await.is_ok());

    // If it has registered an address that does not work here, the polls show one that does.
    let (_, handles) = misdirected_peers(&broker, port);
    handles.directory.on_response(BrokerId(1), Uuid::nil(), &address("polled", 1));
    assert_eq!(handles.directory.routes_to(BrokerId(1))[1], address("polled", 1));
    broker.stop().await;
    controller.stop().await;
}

#[actix::test]
async fn a_refusal_does_not_count_against_a_node_that_is_known_to_listen_elsewhere() {
    let dirs = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let [controller, broker] = start_pair(&dirs).await.unwrap();
    let (_socket, port) = refusing_port().unwrap();
    let (peers, handles) = misdirected_peers(&controller, port);
    let counts_as_down = async |id| {
        assert!(peers.send(BrokerId(id), Bytes::new()).await.is_err());
        handles.contacts.update(|liveness, _| liveness.is_majority_down(&[BrokerId(id)]))
    };
    assert!(!counts_as_down(2).await, "it has registered without a controller listener");
    let (directory, voter) = (&handles.directory, BrokerId(1));
    let cluster_id = &*handles.identity.cluster_id;
    let counts = async |at| directory.trusts_refusal(&Tcp, cluster_id, voter, &at).await;
    let (host, registered) = controller.controller_address().unwrap();
    assert!(counts(address(&host, registered)).await);
    assert!(!counts(address("alias", 1)).await, "it responds at its registered address");
    for (process, is_registered) in [(Uuid::nil(), false), (handles.identity.incarnation_id, true)]
    {
        directory.on_response(voter, process, &address("alias", 1));
        assert_eq!(counts(address("alias", 1)).await, is_registered);
    }

    let listener = Arc::clone(&controller.listeners()[0]);
    let connection = Arc::new(ConnectionInfo::new(listener.bound, listener));
    let sender = Sender { node_id: BrokerId(3), incarnation_id: Uuid::from_u128(3) };
    assert!(handles.sessions.on_poll(sender, &connection, None).is_some());
    until(async || handles.sessions.route(BrokerId(3)).is_none()).await;
    assert!(!counts_as_down(3).await, "it has stalled, and its connection is open");
    drop(connection);
    assert!(counts_as_down(3).await);
    broker.stop().await;
    controller.stop().await;
}

#[actix::test]
async fn a_controller_is_reachable_only_where_it_responds_itself() {
    let dirs = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let [controller, broker] = start_pair(&dirs).await.unwrap();
    let (_socket, refusing) = refusing_port().unwrap();
    let peers = &broker.node().controller.cluster().unwrap().peers;
    let taken = format!("127.0.0.1:{}", controller.controller_address().unwrap().1);
    let refusing = format!("127.0.0.1:{refusing}");
    assert!(peers.is_reachable(BrokerId(1), Some(&refusing)).await, "the file takes precedence");
    assert!(!peers.is_reachable(BrokerId(4), Some(&refusing)).await);
    assert!(!peers.is_reachable(BrokerId(4), Some(&taken)).await, "node 1 responds there");
    assert!(!peers.is_reachable(BrokerId(4), None).await);
    broker.stop().await;
    controller.stop().await;
}

#[actix::test]
async fn a_sole_controller_does_not_reuse_the_first_terms_of_an_earlier_cluster() {
    let dirs = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let [controller, broker] = start_pair(&dirs).await.unwrap();
    let cluster = controller.node().controller.cluster().unwrap();
    until(async || cluster.leader_and_epoch().is_some_and(|(_, term)| term >= 1_000)).await;
    broker.stop().await;
    controller.stop().await;
}

#[actix::test]
async fn a_voter_distrusts_its_log_only_for_a_duplicate_that_has_joined_the_quorum() {
    let dirs = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let [controller, broker] = start_pair(&dirs).await.unwrap();
    let cluster = controller.node().controller.cluster().unwrap();
    let duplicate = NodeIdentity { incarnation_id: Uuid::nil(), ..cluster.identity.clone() };
    let listener = Arc::clone(&controller.listeners()[0]);
    let connection = Arc::new(ConnectionInfo::new(listener.bound, listener));
    for (request, has_joined) in [(duplicate.inquiry(), false), (duplicate.handshake(), true)] {
        let response = cluster.respond(&request, &connection);
        // This voter leads, so it trusts its log again as soon as its election task runs.
        assert!(has_joined || !cluster.voter.load_full().unwrap().is_restored());
        assert_eq!(response.await.error_code, DUPLICATE.code());
    }
    broker.stop().await;
    controller.stop().await;
}
