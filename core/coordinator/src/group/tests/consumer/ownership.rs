//! No partition has two owners, whatever happens to members, responses and the coordinator.

use proptest::prelude::*;
use proptest::test_runner::RngSeed;

use super::*;

const CLIENTS: usize = 4;

/// A consumer that takes new partitions at once, and gives old ones up when it gets round to it.
/// Only then does it report either.
#[derive(Default)]
struct Client {
    index: usize,
    restarts: usize,
    epoch: i32,
    owned: Vec<i32>,
    assigned: Vec<i32>,
    /// The last assignment that it has finished applying.
    applied: Vec<i32>,
    /// What the coordinator is known to have been told.
    reported: Option<Vec<i32>>,
}

impl Client {
    fn request(&self) -> Beat {
        let id = format!("{}-{}", self.restarts, self.index);
        let request = match self.epoch {
            0 => entering(&id).with_server_assignor((self.index == 1).then(|| text("range"))),
            epoch if self.reported.as_ref() == Some(&self.applied) => beat(&id, epoch),
            epoch => owning(&id, epoch, &self.applied),
        };
        request.with_instance_id((self.index == 0).then(|| text("i")))
    }

    fn reset(&mut self, restarts: usize) {
        *self = Self { index: self.index, restarts: self.restarts + restarts, ..Self::default() };
    }

    fn revoke(&mut self) {
        // Like Java, it reports after each change, even if it is back where it was.
        self.reported.take_if(|_| self.owned != self.assigned);
        self.owned.clone_from(&self.assigned);
        self.applied.clone_from(&self.assigned);
    }

    fn receive(&mut self, reply: Reply) {
        if reply.error_code == E::NotCoordinator.code() {
            self.reported = None;
        } else if reply.error_code != 0 {
            self.reset(0);
        } else {
            (self.epoch, self.reported) = (reply.member_epoch, Some(self.applied.clone()));
            self.assigned = assigned(reply).unwrap_or_else(|| self.assigned.clone());
            self.owned.extend(&self.assigned);
            self.owned.sort_unstable();
            self.owned.dedup();
        }
    }

    fn act(&mut self, harness: &mut Harness, action: u8) {
        match action {
            0 | 1 => {
                send(harness, self.request());
                // Java then sends every field, and librdkafka the same request.
                self.reported.take_if(|_| action == 0);
            }
            2 | 3 => {
                harness.hold = true;
                let waiter = start(harness, self.request());
                harness.hold = false;
                harness.time_out_append(action == 2);
                self.receive(reply(harness, waiter).unwrap());
            }
            4 => {
                send(
                    harness,
                    self.request().with_member_epoch(if self.index == 0 { -2 } else { -1 }),
                );
                self.reset(1);
            }
            5 => self.reset(1),
            6 => *harness = harness.reloaded(),
            7 => harness.advance(100),
            8 => {
                let partitions = harness.cluster.topic("t").unwrap().partitions;
                harness.cluster.set_topic("t", partitions + 1);
            }
            9..=13 => self.revoke(),
            _ => self.receive(send(harness, self.request())),
        }
    }
}

fn exclusively_owned(clients: &[Client]) -> usize {
    let mut all: Vec<i32> = clients.iter().flat_map(|client| client.owned.clone()).collect();
    all.sort_unstable();
    assert!(all.is_sorted_by(|a, b| a < b), "a partition has two owners: {all:?}");
    all.len()
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 48,
        rng_seed: RngSeed::Fixed(848),
        failure_persistence: None,
        ..ProptestConfig::default()
    })]

    #[test]
    fn every_partition_has_at_most_one_owner_and_in_the_end_exactly_one(
        actions in prop::collection::vec((0..CLIENTS, 0..28u8), 0..120),
        assignment_interval in 0..2i64,
    ) {
        let mut harness = with_partitions(5);
        harness.cluster.set("consumer.assignment.interval.ms", assignment_interval);
        let mut clients: Vec<_> =
            (0..CLIENTS).map(|index| Client { index, ..Client::default() }).collect();
        for (client, action) in actions {
            clients[client].act(&mut harness, action);
            exclusively_owned(&clients);
        }
        for client in (0..CLIENTS).cycle().take(80) {
            clients[client].revoke();
            clients[client].act(&mut harness, u8::MAX);
            exclusively_owned(&clients);
            harness.advance(1_000);
        }
        let partitions = harness.cluster.topic("t").unwrap().partitions;
        assert_eq!(exclusively_owned(&clients), partitions as usize);
        assert_eq!(harness.state(), GroupState::Stable);
        assert_eq!(described(&mut harness.reloaded()), described(&mut harness));
    }
}
