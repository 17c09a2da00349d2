//! Binary size, startup time, and memory use when idle and with many partitions and connections.

use std::net::TcpStream;

use bytes::Bytes;
use kafka_protocol::messages::ApiVersionsRequest;
use kafka_protocol::protocol::StrBytes;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use super::{Finding, Limit, mebibytes};
use crate::ottla::OttlaProcess;
use crate::raw::{RawClient, batch};
use crate::{OttlaOptions, binary};

/// The size of the binary under test.
pub fn binary_size() -> Finding {
    let bytes = std::fs::metadata(binary::ottla()).map(|found| found.len()).unwrap_or(u64::MAX);
    Finding::new("size of the binary", mebibytes(bytes), Limit::Below(40.0), "MiB")
}

/// Measures an idle broker: startup time (the median of five starts) and anonymous memory. The
/// resident size also counts the mapped code, which depends on the build and on how the file got
/// into the page cache.
pub fn idle() -> Vec<Finding> {
    let mut ready: Vec<f64> = Vec::new();
    let mut anonymous = 0;
    for _ in 0..5 {
        let broker = OttlaProcess::with_defaults();
        ready.push(broker.ready_after().as_secs_f64() * 1000.0);
        anonymous = anonymous.max(broker.anonymous_bytes());
    }
    ready.sort_by(f64::total_cmp);
    vec![
        Finding::new("ready after its start", ready[ready.len() / 2], Limit::Below(100.0), "ms"),
        Finding::new("anonymous memory, idle", mebibytes(anonymous), Limit::Below(15.0), "MiB"),
    ]
}

/// Measures anonymous memory with `partitions` partitions of one record each and `connections`
/// idle connections.
pub fn memory_at_scale(partitions: i32, connections: usize) -> Finding {
    raise_file_limit();
    let broker = OttlaOptions::default().start();
    let mut client = RawClient::connect(broker.port()).expect("a connection");
    assert_eq!(client.create_topic("crowd", partitions).expect("an answer"), 0);
    for partition in 0..partitions {
        let records = batch(None, &[Bytes::from_static(b"one record")]);
        client.send_batch("crowd", partition, 1, records).expect("it is sent");
        assert_eq!(client.produced().expect("an answer").error, 0, "partition {partition}");
    }
    let idle: Vec<TcpStream> = (0..connections).map(|_| idle_connection(broker.port())).collect();
    let what = format!("anonymous with {partitions} partitions, {} connections", idle.len());
    Finding::new(what, mebibytes(broker.anonymous_bytes()), Limit::Below(145.0), "MiB")
}

/// Opens a connection that sends ApiVersions, as every client does, and then stays idle.
fn idle_connection(port: u16) -> TcpStream {
    let mut client = RawClient::connect(port).expect("a connection");
    let request = ApiVersionsRequest::default()
        .with_client_software_name(StrBytes::from_static_str("crowd"))
        .with_client_software_version(StrBytes::from_static_str("1"));
    assert_eq!(client.call(3, &request).expect("an answer").error_code, 0);
    client.into_stream()
}

fn raise_file_limit() {
    let Rlimit { maximum, .. } = getrlimit(Resource::Nofile);
    // If the limit cannot be raised, the connections fail with their own error.
    let _ = setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum });
}
