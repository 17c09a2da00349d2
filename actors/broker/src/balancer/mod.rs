//! Runs the balancer, whose decisions are in `ottla-balancer`.
//!
//! | file | contents |
//! |---|---|
//! | `actor` | `BalancerActor`: feeds the state machine, and executes its decisions |
//! | `peers` | what the active balancer asks of each broker, and how that broker responds |

mod actor;
mod peers;

use std::collections::BTreeMap;
use std::sync::Arc;

pub(crate) use actor::start;
use arc_swap::ArcSwapOption;
use kafka_protocol::error::ResponseError;
use ottla_balancer::{Config, active_balancer};
use ottla_log::storage::Disk;
use ottla_metadata::reports::BalancerReport;
use ottla_metadata::{ApiError, MetadataImage};
use ottla_wire::base::BrokerId;
pub(crate) use peers::BalancerRequest;
use peers::BalancerResponse;

use crate::interbroker::BrokerClient;
use crate::replica::relocate::RelocationHandles;

/// The result of the last round. Only the active balancer has one.
#[derive(Debug)]
pub(crate) struct BalancerStatus {
    pub(crate) report: BalancerReport,
    /// The number of placement violations, by kind.
    pub(crate) violations: BTreeMap<&'static str, usize>,
}

/// The parts of a broker that the balancer uses.
#[derive(Clone)]
pub(crate) struct BalancerHandles {
    pub(crate) local: RelocationHandles,
    pub(crate) disk: Arc<dyn Disk>,
    pub(crate) brokers: BrokerClient,
    pub(crate) image_changes: ottla_runtime::watch::Sender<()>,
    pub(crate) status: Arc<ArcSwapOption<BalancerStatus>>,
}

impl BalancerHandles {
    /// The broker whose balancer is active; `None` while this node is out of touch with the quorum.
    fn active(&self, image: &MetadataImage) -> Option<BrokerId> {
        let Some(cluster) = self.local.controller.cluster() else {
            return Some(self.local.broker_id);
        };
        active_balancer(image, cluster.leader().filter(|_| cluster.has_lease())?)
    }

    /// Gets the report of the active balancer.
    ///
    /// # Errors
    /// There is none, or it does not respond.
    pub(crate) async fn report(&self) -> Result<BalancerReport, ApiError> {
        let image = self.local.image.load_full();
        let response = match self.active(&image) {
            Some(broker) => self.ask(broker, BalancerRequest::Report).await,
            None => Err("the quorum has no leader".to_owned()),
        };
        match response {
            Ok(BalancerResponse::Report(report)) => {
                Ok(BalancerReport { mode: Config::of(&image).mode.name().to_owned(), ..report })
            }
            other => {
                let text =
                    format!("cannot reach the balancer: {}", other.err().unwrap_or_default());
                Err(ApiError::new(ResponseError::BrokerNotAvailable, text))
            }
        }
    }
}
