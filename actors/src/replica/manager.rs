//! The actor that carries images out.

use std::sync::Arc;

use actix::prelude::*;
use ottla_core::base::{Bug, Offset, TopicId};
use ottla_core::controller::{ImageDelta, MetadataImage, ResourceType};
use parking_lot::Mutex;
use uuid::Uuid;

use super::dirs::Placement;
use super::fetcher::Fetchers;
use super::plan::{Hosted, Plan, Planner};
use super::relocate;
use crate::controller::{ApplyImage, Carried, settings_under};
use crate::node::Node;
use crate::runtime::{Epitaph, ReplyPort, log_levels};

/// Starts, changes and stops this broker's partitions as the metadata says.
///
/// Lives on the control core, owned by the guardian. It carries out one image at a time: its
/// mailbox rests until logs are open and directories out of the way. Rebuilt after a panic, it
/// compares the next image with what is running.
pub struct ReplicaManager {
    node: Arc<Node>,
    /// Whether an image was carried out: only then does a delta say all that changed.
    current: bool,
    fetchers: Arc<Mutex<Fetchers>>,
    _epitaph: Epitaph,
}

impl ReplicaManager {
    /// A manager for the partitions of `node`.
    #[must_use]
    pub fn new(node: Arc<Node>, epitaph: Epitaph) -> Self {
        Self::with_fetchers(node, Arc::default(), epitaph)
    }

    /// As [`new`](Self::new), with the fetchers that the manager before it has started.
    pub(crate) fn with_fetchers(
        node: Arc<Node>,
        fetchers: Arc<Mutex<Fetchers>>,
        epitaph: Epitaph,
    ) -> Self {
        Self { node, current: false, fetchers, _epitaph: epitaph }
    }

    /// Puts dynamic settings of brokers in force.
    fn reconfigure(&self, image: &MetadataImage, delta: Option<&ImageDelta>) {
        let changed = |delta: &ImageDelta| {
            delta.changed_configs.iter().any(|resource| resource.kind == ResourceType::Broker)
        };
        if delta.is_none_or(changed) {
            let settings = settings_under(&self.node.settings, image, self.node.broker_id);
            let before = self.node.dynamic.load();
            if let Some(levels) = log_levels()
                && before.ottla_log_level != settings.ottla_log_level
            {
                levels.follow(&settings.ottla_log_level);
            }
            self.node.dynamic.store(Arc::new(settings));
        }
    }

    fn plan(&mut self, image: &MetadataImage, delta: Option<&ImageDelta>) -> Plan {
        let settings = self.node.dynamic.load();
        let planner = Planner { broker: self.node.broker_id, image, settings: &settings };
        match delta.filter(|_| self.current) {
            Some(delta) => planner.changes(delta),
            None => planner.everything(&self.node.partitions.list()),
        }
    }
}

impl Actor for ReplicaManager {
    type Context = Context<Self>;

    /// A manager that was rebuilt does not know what the one before it had carried out.
    fn started(&mut self, ctx: &mut Self::Context) {
        let image = self.node.image.load_full();
        if image.offset() > Offset::ZERO {
            let (done, _) = ReplyPort::oneshot();
            self.apply(ApplyImage { image, delta: None, done }, ctx);
        }
    }
}

impl Handler<ApplyImage> for ReplicaManager {
    type Result = ();

    fn handle(&mut self, message: ApplyImage, ctx: &mut Context<Self>) {
        self.apply(message, ctx);
    }
}

impl ReplicaManager {
    fn apply(&mut self, message: ApplyImage, ctx: &mut Context<Self>) {
        let ApplyImage { image, delta, done } = message;
        self.reconfigure(&image, delta.as_ref());
        let plan = self.plan(&image, delta.as_ref());
        let delta = delta.filter(|_| self.current);
        self.current = true;
        // a partition refuses until it is there, and is asked again
        {
            let mut fetchers = self.fetchers.lock();
            plan.delete.iter().for_each(|partition| fetchers.remove(partition));
            for hosted in &plan.host {
                fetchers.update(&self.node, &hosted.spec);
            }
        }
        let node = Arc::clone(&self.node);
        let carried = async move {
            let directories = carry_out(&node, plan).await;
            relocate::go_on(&node, &image);
            node.groups.on_image(&node, &image, delta.as_ref());
            done.send(Some(Carried { directories }));
        };
        ctx.wait(carried.into_actor(self));
    }
}

/// Deletes, then starts; returns the directories chosen for replicas that had none, or another.
async fn carry_out(node: &Node, plan: Plan) -> Vec<(TopicId, i32, Uuid)> {
    let stopping: Vec<_> =
        plan.delete.iter().map(|partition| node.partitions.stop(partition, true)).collect();
    futures_util::future::join_all(stopping).await;
    let mut placement = Placement::new(node);
    let mut chosen = Vec::new();
    let mut starting = Vec::new();
    for Hosted { spec, directory } in plan.host {
        if node.partitions.spec(&spec.partition).is_some() {
            node.partitions.update(spec);
            continue;
        }
        let partition = spec.partition.clone();
        let led = &spec.leadership;
        let is_lost = placement.is_gone(directory) && !Bug::LostDiskLeads.is_planted();
        if led.leader == node.broker_id && led.replicas.len() > 1 && is_lost {
            // the cluster has yet to hear of the loss: whoever followed this one would lose it, too
            continue;
        }
        let Some(dir) = placement.of(&partition, directory) else {
            tracing::error!(%partition, "cannot start the replica: its log directory is offline");
            continue;
        };
        let choice = (spec.topic_id, partition.partition, dir.id());
        let choice = Some(choice).filter(|_| dir.id() != directory);
        let opened = node.partitions.start(spec, &dir);
        starting.push(async move { (partition, choice, opened.await) });
    }
    for (partition, choice, opened) in futures_util::future::join_all(starting).await {
        match opened {
            Ok(_) => chosen.extend(choice),
            // what is not on disk must not be missed there at the next start
            Err(refusal) => {
                tracing::error!(%partition, ?refusal, "cannot start the partition");
            }
        }
    }
    chosen
}

#[cfg(test)]
#[path = "manager_tests.rs"]
mod tests;
