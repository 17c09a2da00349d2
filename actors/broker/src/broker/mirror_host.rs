//! Connects a broker to the actor that controls its cluster's [mirrors](ottla_mirror).

use std::sync::Arc;

use arc_swap::ArcSwap;
use futures_util::future::LocalBoxFuture;
use ottla_client::Transport;
use ottla_metadata::mirror::{MirrorChange, MirrorOutcome};
use ottla_metadata::{ApiError, MetadataImage};
use ottla_mirror::{Host, Transports};
use ottla_wire::base::{BrokerId, TopicPartition};

use super::{Broker, InProcess};
use crate::access::check_first_acl;
use crate::balancer::BalancerHandles;
use crate::controller::ControllerHandle;

/// Lets a serving broker control mirrors, whose sources it reaches over `network`.
pub(super) fn attach(broker: &Broker, network: Arc<dyn Transport>) {
    let node = &broker.node;
    let host = MirrorHost {
        broker_id: node.broker_id,
        cluster_id: Arc::clone(&node.cluster_id),
        image: Arc::clone(&node.image),
        controller: node.controller.clone(),
        balancer: node.balancer_handles(),
        has_authorizer: node.access.is_some(),
    };
    let transports = Transports { local: Arc::new(InProcess::new(broker)), network };
    node.mirror_control.attach(node.supervisor.clone(), Arc::new(host), transports);
}

struct MirrorHost {
    broker_id: BrokerId,
    cluster_id: Arc<str>,
    image: Arc<ArcSwap<MetadataImage>>,
    controller: ControllerHandle,
    balancer: BalancerHandles,
    has_authorizer: bool,
}

impl Host for MirrorHost {
    fn cluster_id(&self) -> &str {
        &self.cluster_id
    }

    fn image(&self) -> Arc<MetadataImage> {
        self.image.load_full()
    }

    fn is_controller(&self) -> bool {
        self.controller.reported_id(&self.image.load()) == self.broker_id
    }

    fn has_lease(&self) -> bool {
        self.controller.cluster().is_none_or(|cluster| cluster.has_lease())
    }

    fn has_authorizer(&self) -> bool {
        self.has_authorizer
    }

    fn check_first_acl(&self) -> Result<(), ApiError> {
        check_first_acl(&self.image.load())
    }

    fn least_room<'a>(
        &'a self,
        partition: &'a TopicPartition,
    ) -> LocalBoxFuture<'a, Option<(BrokerId, u64)>> {
        let image = self.image.load();
        let replicas = image.partition(&partition.topic, partition.partition).map(|it| &it.isr);
        Box::pin(self.balancer.least_room(replicas.cloned().unwrap_or_default(), Some(partition)))
    }

    fn change(&self, change: MirrorChange) -> LocalBoxFuture<'_, Result<MirrorOutcome, ApiError>> {
        Box::pin(self.controller.change_mirror(change))
    }
}
