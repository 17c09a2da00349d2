//! The nodes of a cluster, and a verdict on its health: `survey` asks the brokers, and
//! `assessment` judges their responses.

mod assessment;
mod balancer;
mod survey;

pub use assessment::{Assessment, NodeState, NodeStatus, Verdict};
pub use balancer::{BalancerMove, BalancerStatus};
use ottla_client::{ClientConfig, ClientError};

/// Assesses a cluster, with clients that it starts on this thread. With `is_thorough`, each broker
/// also probes the logs that it leads, which costs too much for a view that refreshes itself.
pub async fn assess(config: ClientConfig, is_thorough: bool) -> Result<Assessment, ClientError> {
    Ok(assessment::assess(&survey::survey(config, is_thorough).await?))
}
