//! The `groups` workload: members of a KIP-848 group join, leave and crash, and no partition may
//! have two owners.
//!
//! A member owns a partition from its `assigned` callback until its `revoked` callback returns. No
//! fault keeps a running member from its coordinator for a whole session, so none is evicted.

use std::collections::{BTreeMap, BTreeSet};
use std::future::ready;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{LocalBoxFuture, try_join, try_join_all};
use ottla_client::consumer::{Rebalance, RebalanceListener};
use ottla_client::{Consumer, ConsumerConfig, GroupProtocol, MembershipConfig, TopicPartition};
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

use super::{Clients, one_in, one_of, pause, text};
use crate::net::ClientProcess;
use crate::topics::{PARTITIONS, TOPIC};

pub(super) const GROUP: &str = "members";
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// How long the group may take to settle after the faults. It includes a crashed member's session.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(120);

type Partitions = BTreeSet<TopicPartition>;

#[derive(Default)]
struct Owners {
    /// The partitions of each running member.
    members: BTreeMap<u32, Partitions>,
    started: u32,
    violation: Option<String>,
    is_settled: bool,
}

struct Member {
    id: u32,
    owners: Arc<Mutex<Owners>>,
}

impl Member {
    fn new(owners: &Arc<Mutex<Owners>>) -> Self {
        let mut all = owners.lock();
        all.started += 1;
        let id = all.started;
        all.members.insert(id, Partitions::new());
        Self { id, owners: Arc::clone(owners) }
    }
}

impl RebalanceListener for Member {
    fn assigned<'a>(
        &'a mut self,
        _: &'a Rebalance,
        added: &'a Partitions,
    ) -> LocalBoxFuture<'a, ()> {
        let (id, mut owners) = (self.id, self.owners.lock());
        tracing::debug!("member {id} is assigned {added:?}");
        if let Some(mut own) = owners.members.remove(&id) {
            let clash = owners.members.iter().find_map(|(other, owned)| {
                let partition = owned.intersection(added).next()?;
                Some(format!("{partition} has two owners: members {other} and {id}"))
            });
            owners.violation = owners.violation.take().or(clash);
            own.extend(added.iter().cloned());
            owners.members.insert(id, own);
        }
        Box::pin(ready(()))
    }

    fn revoked<'a>(&'a mut self, _: &'a Rebalance, gone: &'a Partitions) -> LocalBoxFuture<'a, ()> {
        Box::pin(async move {
            pause(one_of(&[1, 1_500])).await;
            tracing::debug!("member {} has revoked {gone:?}", self.id);
            if let Some(own) = self.owners.lock().members.get_mut(&self.id) {
                own.retain(|partition| !gone.contains(partition));
            }
        })
    }
}

impl Clients {
    /// Replaces members at random until the run ends, and then waits for an even assignment.
    ///
    /// # Errors
    /// An invariant is violated, or a consumer cannot be started.
    pub(crate) async fn run_members(self) -> Result<(), String> {
        let owners = Arc::new(Mutex::new(Owners::default()));
        let members = try_join_all((0..PARTITIONS).map(|_| self.keep_joining(&owners)));
        try_join(members, self.wait_until_settled(&owners)).await?;
        let violation = owners.lock().violation.take();
        violation.filter(|_| !self.env.history.borrow().commits_destroyed).map_or(Ok(()), Err)
    }

    async fn wait_until_settled(&self, owners: &Mutex<Owners>) -> Result<(), String> {
        while !self.done.get() {
            sleep(POLL_INTERVAL).await;
        }
        let deadline = Instant::now() + SETTLE_TIMEOUT;
        while Instant::now() < deadline {
            sleep(POLL_INTERVAL).await;
            let mut owners = owners.lock();
            if owners.members.values().map(Partitions::len).eq((0..PARTITIONS).map(|_| 1)) {
                owners.is_settled = true;
                return Ok(());
            }
        }
        Err(format!("the consumer group does not settle: {:?}", owners.lock().members))
    }

    async fn keep_joining(&self, owners: &Arc<Mutex<Owners>>) -> Result<(), String> {
        let is_settled = || owners.lock().is_settled;
        while !is_settled() {
            pause(3_000).await;
            let process = Arc::new(ClientProcess::new(self.net.clone()));
            let member = Member::new(owners);
            let id = member.id;
            let mut config = ConsumerConfig::new(&self.bootstrap);
            config.client = self.config(&format!("owner-{id}"));
            config.client.transport = process.clone();
            config.group = Some(MembershipConfig::new(GROUP));
            let protocol =
                GroupProtocol::ConsumerWithAssignor(one_of(&["uniform", "range"]).into());
            let consumer = Consumer::start_with_protocol(config, protocol).map_err(text)?;
            consumer.subscribe_with(&[TOPIC], member).map_err(text)?;
            while !is_settled() && (self.done.get() || !one_in(40)) {
                if let Err(error) = consumer.poll(POLL_INTERVAL).await {
                    self.forbid_without_faults(format!("a member's poll failed: {error}"));
                    sleep(POLL_INTERVAL).await;
                }
            }
            // An application that closes its consumer processes no more records.
            owners.lock().members.remove(&id);
            if is_settled() || !one_in(12) {
                consumer.close().await;
            }
            process.crash();
        }
        Ok(())
    }
}
