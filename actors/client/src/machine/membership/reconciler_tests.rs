//! Tests that a member claims every partition that it may be reading, and no other.

use kafka_protocol::messages::consumer_group_heartbeat_response as response;

use super::*;
use crate::machine::membership::MembershipConfig;
use crate::machine::testing::{TOPIC_ID, metadata_of};

struct World {
    member: Membership,
    topic: TopicId,
    now: u32,
}

impl World {
    /// A member that owns partitions 0 and 1 in epoch 1, with a heartbeat in flight.
    fn stable() -> Self {
        let mut member = Membership::new(MembershipConfig::new("g"));
        member.use_protocol(GroupProtocol::Consumer, "me".to_owned());
        member.subscribe(["t".into()].into());
        let mut world = Self { member, topic: TOPIC_ID, now: 0 };
        assert_eq!(world.poll(true), "epoch 0 Some([])");
        world.respond(Ok((1, &[0, 1])));
        assert_eq!(world.poll(false), "epoch 1 Some([0, 1])");
        assert_eq!(world.poll(true), "assign [0, 1]");
        world.member.on_assigned();
        world
    }

    /// Polls a second later, and describes the outputs.
    fn poll(&mut self, in_poll: bool) -> String {
        let mut out = Outputs::new();
        self.now += 1000;
        self.member.poll(Tick::at(self.now), in_poll, 0, &mut out);
        let indexes = |all: Partitions| Vec::from_iter(all.iter().map(|it| it.partition));
        let described = out.into_iter().map(|output| match output {
            Output::ConsumerHeartbeat { request, .. } => {
                let topics = request.topic_partitions.map(Vec::into_iter);
                let owned = topics.map(|all| Vec::from_iter(all.flat_map(|it| it.partitions)));
                format!("epoch {} {owned:?}", request.member_epoch)
            }
            Output::Assign { all, .. } => format!("assign {:?}", indexes(all)),
            Output::Revoke { partitions, lost: true } => format!("lose {:?}", indexes(partitions)),
            Output::Revoke { partitions, .. } => format!("revoke {:?}", indexes(partitions)),
            Output::Leave(_) => "leave".to_owned(),
            other => panic!("{other:?}"),
        });
        described.collect::<Vec<_>>().join(", ")
    }

    fn respond(&mut self, result: Result<(i32, &[i32]), ResponseError>) {
        let result = result.map(|(epoch, indexes)| {
            let topic = response::TopicPartitions::default().with_topic_id(self.topic);
            let topics = vec![topic.with_partitions(indexes.to_vec())];
            ConsumerGroupHeartbeatResponse::default().with_member_epoch(epoch).with_assignment(
                Some(response::Assignment::default().with_topic_partitions(topics)),
            )
        });
        let id = self.member.next_id;
        self.member.on_consumer_heartbeat(Tick::at(self.now), id, result, &mut Outputs::new());
        self.member.on_metadata(&metadata_of(self.topic, 3));
    }

    fn revoked(&mut self) -> String {
        self.member.on_revoked(&mut Outputs::new());
        self.poll(true)
    }
}

#[test]
fn a_target_that_is_replaced_during_a_revocation_is_not_taken() {
    let mut world = World::stable();
    world.respond(Ok((1, &[0, 2])));
    assert_eq!(world.poll(true), "revoke [1], epoch 1 Some([0, 1, 2])");
    world.respond(Ok((1, &[0])));
    assert_eq!(world.revoked(), "assign [0], epoch 1 Some([0])");
}

#[test]
fn everything_is_repeated_after_a_lost_response() {
    let mut world = World::stable();
    world.respond(Ok((1, &[0, 1])));
    assert_eq!(world.poll(true), "epoch 1 None");
    world.respond(Err(ResponseError::NetworkException));
    assert_eq!(world.poll(true), "epoch 1 Some([0, 1])");
}

#[test]
fn a_fenced_denied_or_idle_member_loses_its_partitions_before_it_joins_again() {
    let [mut fenced, mut denied, mut idle] = [(); 3].map(|()| World::stable());
    fenced.respond(Err(ResponseError::FencedMemberEpoch));
    denied.respond(Err(ResponseError::SaslAuthenticationFailed));
    idle.now += 300_000;
    assert_eq!(idle.poll(false), "leave");
    idle.respond(Ok((2, &[0, 1])));
    for mut world in [fenced, denied, idle] {
        assert_eq!(world.poll(false), "");
        assert_eq!(world.poll(true), "lose [0, 1]");
        assert_eq!(world.revoked(), "epoch 0 Some([])");
    }
}

#[test]
fn the_partitions_of_a_recreated_topic_are_assigned_anew() {
    let mut world = World::stable();
    world.topic = TopicId::from_u128(8);
    world.respond(Ok((2, &[0])));
    assert_eq!(world.poll(true), "revoke [0, 1], epoch 2 Some([0, 1, 0])");
    assert_eq!(world.revoked(), "assign [0]");
}
