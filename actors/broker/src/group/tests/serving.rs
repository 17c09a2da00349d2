//! Tests of serving, restarting and panicking coordinators.

use actix::{Context, Handler, Message};
use bytes::Bytes;
use kafka_protocol::messages::sync_group_request::SyncGroupRequestAssignment;
use kafka_protocol::messages::{HeartbeatRequest, SyncGroupRequest};
use ottla_coordinator::group::{DeletedTopic, TopicChange};
use ottla_runtime::tell;
use ottla_wire::base::TopicName;

use super::*;
use crate::coordinator::CoordinatorActor;
use crate::group::GroupService;

/// Sent by a test to the group coordinator: panic now.
#[derive(Message)]
#[rtype(result = "()")]
struct PanicNow;

impl Handler<PanicNow> for CoordinatorActor<GroupService> {
    type Result = ();

    fn handle(&mut self, _: PanicNow, _: &mut Context<Self>) {
        panic!("injected panic");
    }
}

async fn stable(coordinated: &Coordinated) -> String {
    let member = coordinated.join("").await.member_id.to_string();
    let joined = coordinated.join(&member).await;
    assert_eq!((joined.error_code, joined.generation_id), (0, 1));
    let assignment = SyncGroupRequestAssignment::default()
        .with_member_id(text(&member))
        .with_assignment(Bytes::from("all"));
    let request = SyncGroupRequest::default()
        .with_group_id(text(GROUP).into())
        .with_member_id(text(&member))
        .with_generation_id(1)
        .with_assignments(vec![assignment]);
    match coordinated.call(4, Request::Sync(request)).await {
        Response::Sync(response) => assert_eq!(response.assignment, Bytes::from("all")),
        other => panic!("not a sync: {other:?}"),
    }
    member
}

async fn heartbeat(coordinated: &Coordinated, member: &str) -> i16 {
    let request = HeartbeatRequest::default()
        .with_group_id(text(GROUP).into())
        .with_member_id(text(member))
        .with_generation_id(1);
    match coordinated.call(4, Request::Heartbeat(request)).await {
        Response::Heartbeat(response) => response.error_code,
        other => panic!("not a heartbeat: {other:?}"),
    }
}

#[test]
fn groups_and_offsets_survive_a_restart() {
    run(async |path| {
        let coordinated = Coordinated::on(path).await;
        coordinated.loaded().await;
        let member = stable(&coordinated).await;
        assert_eq!(coordinated.commit("simple", 7).await, 0);
        coordinated.rig.crash().await;

        let coordinated = Coordinated::on(path).await;
        coordinated.loaded().await;
        assert_eq!(coordinated.committed("simple").await, Some(7));
        assert_eq!(heartbeat(&coordinated, &member).await, 0);
        assert!(coordinated.rig.close().await);
    });
}

#[test]
fn a_coordinator_that_panics_is_rebuilt_from_its_log() {
    run(async |path| {
        let coordinated = Coordinated::on(path).await;
        coordinated.loaded().await;
        let member = stable(&coordinated).await;
        for at in 1..=20 {
            assert_eq!(coordinated.commit("simple", at).await, 0);
        }
        let died = coordinated.groups.0.routes.get(&0).expect("a route");
        tell(&died.addr, PanicNow);
        until(async || {
            let route = coordinated.groups.0.routes.get(&0).expect("a route");
            route.generation > died.generation
        })
        .await;
        coordinated.loaded().await;
        assert_eq!(coordinated.committed("simple").await, Some(20));
        assert_eq!(heartbeat(&coordinated, &member).await, 0);
        assert!(coordinated.rig.close().await);
    });
}

#[test]
fn pending_requests_are_redirected_when_the_coordinator_dies() {
    run(async |path| {
        let coordinated = Coordinated::on(path).await;
        coordinated.loaded().await;
        let first = stable(&coordinated).await;
        let second = coordinated.join("").await.member_id.to_string();
        let (parked, ()) = futures_util::future::join(coordinated.join(&second), async {
            // The join is parked until the first member rejoins.
            let rebalance = ResponseError::RebalanceInProgress.code();
            until(async || heartbeat(&coordinated, &first).await == rebalance).await;
            let route = coordinated.groups.0.routes.get(&0).expect("a route");
            tell(&route.addr, PanicNow);
        })
        .await;
        assert_eq!(parked.error_code, ResponseError::NotCoordinator.code());
        assert!(coordinated.rig.close().await);
    });
}

#[test]
fn commits_of_a_burst_share_appends_and_are_all_kept() {
    run(async |path| {
        let coordinated = Coordinated::on(path).await;
        coordinated.loaded().await;
        let names: Vec<String> = (0..300).map(|n| format!("burst-{n}")).collect();
        let commits = names
            .iter()
            .enumerate()
            .map(|(n, name)| coordinated.commit(name, i64::try_from(n).expect("small")));
        let codes = futures_util::future::join_all(commits).await;
        assert!(codes.iter().all(|code| *code == 0));
        let batches = coordinated.rig.offsets(&Coordinated::partition()).await;
        assert!(batches.len() < 300, "{} batches", batches.len());
        assert_eq!(coordinated.committed("burst-299").await, Some(299));
        assert!(coordinated.rig.close().await);
    });
}

#[test]
fn offsets_of_deleted_topics_are_removed() {
    run(async |path| {
        let coordinated = Coordinated::on(path).await;
        coordinated.loaded().await;
        assert_eq!(coordinated.commit("simple", 7).await, 0);
        let deleted = DeletedTopic { id: ottla_runtime::new_id(), name: TopicName::from("t") };
        coordinated.groups.0.publish(TopicChange::Deleted([deleted].into()));
        until(async || coordinated.committed("simple").await.is_none()).await;
        assert!(coordinated.rig.close().await);
    });
}

#[test]
fn a_resigned_coordinator_serves_no_requests() {
    run(async |path| {
        let coordinated = Coordinated::on(path).await;
        coordinated.loaded().await;
        coordinated.follow_leadership(0);
        assert!(coordinated.groups.indexes().is_empty());
        let code = ResponseError::NotCoordinator.code();
        assert_eq!(coordinated.commit("simple", 1).await, code);
        let listed = coordinated.call(5, Request::list(&[], &[])).await;
        let merged = crate::group::merge_listings(vec![Some(listed)]);
        assert_eq!(merged, Err(ResponseError::CoordinatorLoadInProgress));
        assert!(coordinated.rig.close().await);
    });
}
