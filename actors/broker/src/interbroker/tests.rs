//! Tests of the client between two real brokers.

use std::net::TcpListener;
use std::time::Duration;

use futures_util::future::join_all;
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::MetadataRequest;
use ottla_client::ClientError;
use ottla_runtime::fault::{self, FaultKind, Moment};
use ottla_wire::base::BrokerId;
use tempfile::TempDir;

use super::Pool;
use super::pool::{MAX_IN_FLIGHT, MAX_WAITING};
use crate::partition::testing::until;
use crate::test_kit::start_in_cluster;

const LONG: Duration = Duration::from_secs(30);

#[actix::test]
async fn requests_reach_live_brokers_within_limits_and_after_a_panic() {
    let dirs = [(); 2].map(|()| TempDir::new().unwrap());
    let controller = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().to_string();
    let first = start_in_cluster("1", &controller, &dirs[0]).await;
    let second = start_in_cluster("2", &controller, &dirs[1]).await;
    until(async || first.node().image.load().is_alive(BrokerId(2))).await;
    let client = first.node().brokers.clone();
    let call = |id, versions| client.call(BrokerId(id), versions, MetadataRequest::default(), LONG);

    assert_eq!(call(2, 1..=12).await.unwrap().brokers.len(), 2);
    assert_eq!(call(3, 1..=12).await, Err(ClientError::NotKnown));
    assert!(matches!(call(2, 98..=99).await, Err(ClientError::Unsupported { .. })));

    // `open` fails unless the other broker finds this one's token in the metadata.
    client.connector().open(BrokerId(2), "test", LONG).await.unwrap();

    let children = first.node().supervisor.children();
    let actor = children.iter().find(|name| name.starts_with("broker client")).unwrap();
    fault::inject(actor, FaultKind::Panic(Moment::Before));
    until(async || call(2, 1..=12).await.is_ok() && !fault::is_armed(actor)).await;

    let (pool, request) = (Pool::new(client.connector().clone(), "test"), Default::default());
    let calls = (0..MAX_IN_FLIGHT + MAX_WAITING + 5)
        .map(|_| pool.call::<MetadataRequest>(BrokerId(2), 1..=12, &request, LONG));
    let results = tokio::task::unconstrained(join_all(calls)).await;
    let errors: Vec<_> = results.into_iter().filter_map(Result::err).collect();
    assert_eq!(errors, vec![ClientError::Refused(ResponseError::ThrottlingQuotaExceeded); 5]);

    second.stop().await;
    until(async || call(2, 1..=12).await == Err(ClientError::NotKnown)).await;
    first.stop().await;
}
