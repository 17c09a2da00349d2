//! The actor that looks after the partitions that this broker leads: it checks their followers,
//! sends their ISR changes to the controller, and restores preferred leaders.

use std::sync::Arc;
use std::time::Duration;

use actix::prelude::*;
use arc_swap::ArcSwap;
use ottla_config::Settings;
use ottla_metadata::MetadataImage;
use ottla_runtime::{Child, ExitNotice, LastResort, Supervisor, run_interval, run_later, tell};
use tokio::sync::{Mutex, mpsc};

use crate::controller::{BrokerRequest, CONTROL_CORE, ControllerHandle};
use crate::partition::{
    FetchSessionCache, FollowerAbsent, PartitionActor, Partitions, PendingIsrChange, ShrinkIsr,
};

/// How often the followers' fetch sessions are checked.
const FOLLOWER_CHECK_MS: u64 = 200;

/// What the [`LeaderActor`] uses.
pub(super) struct LeaderHandles {
    pub(super) settings: Arc<Settings>,
    /// The effective `broker.session.timeout.ms`.
    pub(super) session_ms: u64,
    pub(super) image: Arc<ArcSwap<MetadataImage>>,
    pub(super) partitions: Arc<Partitions>,
    pub(super) fetch_sessions: Arc<FetchSessionCache>,
    pub(super) controller: ControllerHandle,
}

/// The ISR proposals without a known outcome. A partition waits for the outcome of its proposal, so
/// these outlive the actor.
struct Proposals {
    queue: mpsc::UnboundedReceiver<PendingIsrChange>,
    in_flight: Vec<PendingIsrChange>,
}

pub(super) fn start(handles: LeaderHandles, supervisor: &Supervisor) {
    let queue = handles.partitions.proposals().open();
    let proposals = Arc::new(Mutex::new(Proposals { queue, in_flight: Vec::new() }));
    let handles = Arc::new(handles);
    let factory = move |_: &mut Context<LeaderActor>, exit_notice| LeaderActor {
        handles: Arc::clone(&handles),
        proposals: Arc::clone(&proposals),
        _exit_notice: exit_notice,
    };
    supervisor.start(Child::new("leader", CONTROL_CORE, LastResort::StopBroker, factory));
}

/// The local partitions that have replicas on other brokers.
fn replicated(partitions: &Partitions) -> impl Iterator<Item = Arc<Addr<PartitionActor>>> {
    partitions.list().into_iter().filter_map(|partition| {
        let spec = partitions.spec(&partition)?;
        let route = partitions.route(&partition)?;
        spec.leadership.is_replicated().then(|| Arc::clone(&route.addr))
    })
}

/// The actor behind ISR changes.
///
/// Runs on the control core under the supervisor and never blocks. After a panic it sends the
/// proposals that were in flight again. Without it a failed follower would block writes, so its
/// permanent failure stops the broker.
struct LeaderActor {
    handles: Arc<LeaderHandles>,
    proposals: Arc<Mutex<Proposals>>,
    _exit_notice: ExitNotice,
}

impl LeaderActor {
    /// Sends all waiting proposals as one request, and then the next ones.
    fn propose(&mut self, ctx: &mut Context<Self>) {
        let (handles, proposals) = (Arc::clone(&self.handles), Arc::clone(&self.proposals));
        let batch = async move {
            let mut proposals = proposals.lock().await;
            let Proposals { queue, in_flight } = &mut *proposals;
            if in_flight.is_empty() && queue.recv_many(in_flight, usize::MAX).await == 0 {
                return false;
            }
            // A proposal without a response may have been written. Until that is known, the leader
            // commits nothing without the replicas that it adds, because they may be elected.
            let changes = in_flight.iter().map(|proposal| proposal.change.clone()).collect();
            if !handles.controller.request(BrokerRequest::AlterIsr(changes)).await {
                return false;
            }
            for proposal in std::mem::take(in_flight) {
                handles.partitions.complete_isr_change(&proposal);
            }
            true
        };
        ctx.spawn(batch.into_actor(self).map(|goes_on, actor, ctx| {
            if goes_on {
                actor.propose(ctx);
            }
        }));
    }

    fn max_lag_ms(&self) -> u64 {
        u64::try_from(self.handles.settings.replica_lag_time_max_ms).unwrap_or(u64::MAX)
    }

    fn shrink_isrs(&mut self, _: &mut Context<Self>) {
        replicated(&self.handles.partitions).for_each(|it| tell(&it, ShrinkIsr(self.max_lag_ms())));
    }

    /// Reports followers that have stopped fetching although they are not fenced. Each check counts
    /// as one interval of idleness, so checks missed during a pause must not be made up for.
    fn check_followers(&mut self, ctx: &mut Context<Self>) {
        run_later(ctx, Duration::from_millis(FOLLOWER_CHECK_MS), Self::check_followers);
        let LeaderHandles { fetch_sessions, session_ms, image, partitions, .. } = &*self.handles;
        let followers = &fetch_sessions.followers;
        let absent = followers.absent(FOLLOWER_CHECK_MS, *session_ms, self.max_lag_ms());
        for follower in absent.into_iter().filter(|id| image.load().is_alive(*id)) {
            replicated(partitions).for_each(|it| tell(&it, FollowerAbsent(follower)));
        }
    }

    fn schedule_rebalance(&mut self, ctx: &mut Context<Self>) {
        let seconds = self.handles.settings.leader_imbalance_check_interval_seconds;
        run_later(ctx, Duration::from_secs(seconds.max(1).unsigned_abs()), |actor, ctx| {
            let controller = actor.handles.controller.clone();
            // If this attempt fails, the next one makes up for it.
            let elect =
                async move { controller.try_request(BrokerRequest::ElectPreferredLeaders).await };
            ctx.spawn(elect.into_actor(actor).map(|_, actor, ctx| actor.schedule_rebalance(ctx)));
        });
    }
}

impl Actor for LeaderActor {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Context<Self>) {
        self.propose(ctx);
        let shrink_interval = Duration::from_millis((self.max_lag_ms() / 2).max(1));
        run_interval(ctx, shrink_interval, Self::shrink_isrs);
        self.check_followers(ctx);
        if self.handles.settings.auto_leader_rebalance_enable {
            self.schedule_rebalance(ctx);
        }
    }
}

#[cfg(test)]
mod tests {
    use ottla_metadata::IsrChange;
    use ottla_runtime::fault::{self, FaultKind, Moment};
    use ottla_runtime::{Clock, timeout};
    use ottla_wire::base::{BrokerId, LeaderEpoch, TopicId, TopicPartition};

    use super::*;
    use crate::controller::{Command, ControllerError, ControllerRequest, Encoded};
    use crate::test_kit::node_with_clock;

    /// A controller that leaves the responses to the test.
    struct Controller(mpsc::Sender<ControllerRequest>);

    impl Actor for Controller {
        type Context = Context<Self>;
    }

    impl Handler<ControllerRequest> for Controller {
        type Result = ();

        fn handle(&mut self, command: ControllerRequest, _: &mut Context<Self>) {
            assert!(self.0.try_send(command).is_ok(), "only one command is in flight at a time");
        }
    }

    #[actix::test]
    async fn a_proposal_stands_until_its_outcome_is_known_also_after_a_panic() {
        let node = node_with_clock(Clock::system(), 1, Settings::defaults());
        let (sender, mut commands) = mpsc::channel(1);
        node.controller.direct_to(Some(Controller(sender).start().recipient()));
        let handles = LeaderHandles {
            settings: Arc::clone(&node.settings),
            session_ms: 2_000,
            image: Arc::clone(&node.image),
            partitions: Arc::clone(&node.partitions),
            fetch_sessions: Arc::clone(&node.fetch_sessions),
            controller: node.controller.clone(),
        };
        start(handles, &node.supervisor);
        let change = IsrChange {
            topic_id: TopicId::nil(),
            partition: 0,
            leader_epoch: LeaderEpoch(0),
            from: vec![BrokerId(1)],
            to: vec![BrokerId(1), BrokerId(2)],
            joining_epoch: Some(7),
        };
        let partition = TopicPartition::new("t", 0);
        let proposal = PendingIsrChange { partition, change: change.clone() };
        let mut next = async || {
            let asked = timeout(Duration::from_secs(30), commands.recv()).await.flatten();
            let Some(ControllerRequest::Decide(Command::Broker(request), reply)) = asked else {
                panic!("the proposal is not sent: {asked:?}");
            };
            assert!(matches!(request, BrokerRequest::AlterIsr(all) if all == [change.clone()]));
            reply
        };
        assert!(node.partitions.proposals().put(proposal.clone()));
        next().await.send(Err(ControllerError::Lost)).expect("the sender waits");
        drop(next().await);
        let _unanswered = next().await;
        let children = node.supervisor.children();
        let name = children.iter().find(|name| &***name == "leader").expect("the actor");
        fault::inject(name, FaultKind::Panic(Moment::Before));
        next().await.send(Ok(Encoded::new(&()))).expect("the restarted actor waits");
        assert!(node.partitions.proposals().put(proposal));
        drop(next().await);
        node.supervisor.close();
        node.cores.stop().await;
    }
}
