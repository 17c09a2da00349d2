//! A broker that cannot serve a new connection resets it. An orderly close before the first
//! response means a TLS or SASL mismatch to franz-go, which then fails its buffered records.

use std::io::{ErrorKind, Read};
use std::time::Duration;

use kafka_protocol::messages::{ApiVersionsRequest, MetadataRequest};
use ottla_integration::cluster::free_ports;
use ottla_integration::raw::RawClient;
use ottla_integration::{OttlaOptions, OttlaProcess, wait_for};

fn end_of(client: RawClient) -> Result<usize, ErrorKind> {
    client.into_stream().read(&mut [0]).map_err(|error| error.kind())
}

#[test]
fn a_node_that_waits_for_its_quorum_resets_connections() {
    let (dir, ports) = (tempfile::tempdir().unwrap(), free_ports(2));
    let _waiting = OttlaOptions::default()
        .set("listeners", format!("PLAINTEXT://127.0.0.1:{}", ports[0]))
        .set("node.id", 2)
        .set("process.roles", "broker")
        .set("controller.quorum.voters", format!("1@127.0.0.1:{}", ports[1]))
        .spawn(dir.path());
    let mut client =
        wait_for("the port", Duration::from_secs(60), || RawClient::connect(ports[0]).ok());
    // The socket reports the reset once: to the write, if it has arrived by then.
    let sent = client.send(0, &ApiVersionsRequest::default()).map_err(|error| error.kind());
    assert_eq!(sent.and_then(|_| end_of(client)), Err(ErrorKind::ConnectionReset));
}

#[test]
fn a_broker_that_ends_resets_only_the_connections_that_it_has_not_served() {
    for end in [OttlaProcess::stop, OttlaProcess::kill] {
        let mut broker = OttlaProcess::with_defaults();
        let [silent, mut new, mut served] =
            [(); 3].map(|()| RawClient::connect(broker.port()).unwrap());
        served.call(1, &MetadataRequest::default()).unwrap();
        for client in [&mut new, &mut served] {
            client.call(0, &ApiVersionsRequest::default()).unwrap();
        }
        end(&mut broker);
        let reset = Err(ErrorKind::ConnectionReset);
        assert_eq!([silent, new, served].map(end_of), [reset, reset, Ok(0)]);
    }
}
