//! Two elections in quick succession, after which the log with the highest leader epoch is not the
//! one that has the committed records (figure 8 of the Raft paper). Random faults almost never get
//! there.

use std::time::Duration;

use futures_util::future::{join, try_join};
use ottla_wire::base::{BrokerId, TopicPartition};
use tokio::time::{Instant, sleep, timeout};

use super::outages::{shut_down, start};
use super::requests::{VERSION, fetch_request, produce_request};
use super::{Done, Operator};
use crate::check::history::RecordId;
use crate::cluster::Held;
use crate::machine::Shutdown;
use crate::net::HostId;
use crate::topics::{TOPIC, partitions};

/// How long a follower does not hear its leader: too short for either to be fenced.
const CUT: Duration = Duration::from_millis(300);
/// How long a step may take. Other faults can keep it from happening at all.
const STEP_TIMEOUT: Duration = Duration::from_secs(8);
const PAUSE: Duration = Duration::from_millis(20);

/// A record that a leader has appended.
struct Written {
    id: RecordId,
    offset: i64,
}

impl Operator<'_> {
    /// The first leader writes a record that only the third replica copies, and the second leader
    /// one that nobody copies. The third commits the former, and then the whole ISR loses power or
    /// its volumes, but no data.
    pub(super) async fn fail_two_leaders(&mut self) -> Done {
        let (env, partition) = (self.env, self.one_of(&partitions()));
        let Some(ids) = self.three_in_sync(&partition) else { return Ok(()) };
        let mut machines = self.cluster.hold_all(&ids).await;
        let [first, second, third] = &mut machines[..] else { return Ok(()) };
        env.disturb();
        env.net.links.block(ids[0], ids[1], Instant::now() + CUT);
        let Some(written) = self.append(ids[0], &partition).await else { return Ok(()) };
        sleep(PAUSE).await;
        shut_down(env, first, Shutdown::Kill).await;
        if timeout(STEP_TIMEOUT, self.await_election(ids[1], &partition)).await.is_ok() {
            env.net.links.block(ids[1], ids[2], Instant::now() + CUT);
            sleep(PAUSE).await;
            self.append(ids[1], &partition).await;
            shut_down(env, second, Shutdown::Kill).await;
            let commit = async {
                let commit = self.await_commit(ids[2], &partition, &written);
                // the first node may need the second for a quorum
                if timeout(STEP_TIMEOUT, commit).await.is_ok() {
                    Ok(())
                } else {
                    start(env, second).await
                }
            };
            try_join(start(env, first), commit).await?;
            let how = if self.rng.bool() { Shutdown::LoseTail } else { Shutdown::Power };
            let cut_power = async |machine: &mut Held<'_>| {
                machine.disk().write_back();
                shut_down(env, machine, how).await;
            };
            join(cut_power(first), cut_power(third)).await;
        }
        self.bring_up(&mut machines).await
    }

    /// Lets the leader of a partition write a record that no follower gets for a moment.
    pub(super) async fn let_a_leader_run_ahead(&mut self) {
        let partition = self.one_of(&partitions());
        let Some([leader, ..]) = self.three_in_sync(&partition) else { return };
        self.env.net.links.stall_replication(leader, Instant::now() + CUT);
        self.append(leader, &partition).await;
    }

    /// Waits until `broker` knows that it leads.
    async fn await_election(&self, broker: HostId, partition: &TopicPartition) {
        let leader = || {
            let image = self.env.observer.borrow().running.get(&broker)?.image.load_full();
            Some(image.partition(TOPIC, partition.partition)?.leader)
        };
        while leader() != Some(BrokerId(broker.into())) {
            sleep(Duration::from_millis(1)).await;
        }
    }

    /// Writes the only record of a new producer with `acks=1`.
    async fn append(&mut self, broker: HostId, partition: &TopicPartition) -> Option<Written> {
        let id = RecordId { producer: self.rng.u32(1_000..1 << 30), number: 1 };
        let request = produce_request(partition, None, &id.value()).with_acks(1);
        let response =
            self.call(broker, VERSION, &request.with_timeout_ms(1_000), STEP_TIMEOUT).await?;
        let result = response.responses.first()?.partition_responses.first()?;
        (result.error_code == 0).then_some(Written { id, offset: result.base_offset })
    }

    /// Waits until `broker` gives a consumer any record at the offset of `written`. If it is that
    /// one, it must never be lost.
    async fn await_commit(&self, broker: HostId, partition: &TopicPartition, written: &Written) {
        let (request, value) = (fetch_request(partition, written.offset, 1), written.id.value());
        loop {
            let response = self.call(broker, VERSION, &request, STEP_TIMEOUT).await;
            let topics = response.into_iter().flat_map(|it| it.responses);
            let records = topics.flat_map(|it| it.partitions).find_map(|it| it.records);
            if let Some(records) = records.filter(|records| !records.is_empty()) {
                if records.windows(value.len()).any(|bytes| bytes == value) {
                    self.env.log(format!("{partition}: offset {} is committed", written.offset));
                    let mut history = self.env.history.borrow_mut();
                    history.acknowledge(written.id, partition.partition, Some(written.offset));
                }
                return;
            }
            sleep(PAUSE).await;
        }
    }
}
