//! Takes a request to any broker, and a step of a round to this broker's uploader.

use std::time::Duration;

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::DescribeClusterRequest;
use ottla_runtime::{ReplyPort, tell};
use ottla_wire::base::BrokerId;

use super::protocol::{Failure, POLL_TIME, PeerRequest, PeerResponse, PeerResult};
use super::uploader::RoundStep;
use super::{BackupHandle, Shared};

/// The limit for one request. One to a broker that is fenced meanwhile fails sooner.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);

impl BackupHandle {
    /// Answers another broker.
    pub(crate) async fn answer(&self, request: PeerRequest) -> PeerResult {
        match &self.0 {
            Some(shared) => shared.answer(request).await,
            None => Err(Failure::permanent("ottla.remote.url is not set: every broker needs it")),
        }
    }
}

impl Shared {
    async fn answer(&self, request: PeerRequest) -> PeerResult {
        let (id, step) = match request {
            PeerRequest::Round { id, step } => (id, step),
            PeerRequest::HasOwnedBucket => {
                return Ok(PeerResponse::HasOwnedBucket(self.host.bucket.is_ownership_confirmed()));
            }
            PeerRequest::Now { ticket, is_full } => {
                return self.await_point(ticket, is_full).await.map(PeerResponse::Now);
            }
        };
        let not_running = || Failure::transient("the uploader is not running");
        let uploader = self.uploader.load_full().ok_or_else(not_running)?;
        let (reply, response) = ReplyPort::oneshot();
        tell(&*uploader, RoundStep { id, step, reply });
        match tokio::time::timeout(POLL_TIME, response).await {
            Ok(result) => result.ok_or_else(not_running)?,
            Err(_) => Ok(PeerResponse::Pending),
        }
    }

    /// Sends a request to any broker, this one included, and waits for as long as it is pending.
    pub(super) async fn ask(&self, broker: BrokerId, request: PeerRequest) -> PeerResult {
        loop {
            let response = match broker == self.host.broker_id {
                true => self.answer(request.clone()).await?,
                false => self.send(broker, &request).await.map_err(|it| it.on(broker))?,
            };
            if !matches!(response, PeerResponse::Pending) {
                return Ok(response);
            }
        }
    }

    async fn send(&self, broker: BrokerId, request: &PeerRequest) -> PeerResult {
        let json = serde_json::to_vec(request).map_err(Failure::transient)?;
        let mut request = DescribeClusterRequest::default();
        request.unknown_tagged_fields.insert(PeerRequest::TAG, json.into());
        let response = self.host.brokers.call(broker, 0..=2, request, REQUEST_TIMEOUT).await;
        let response = response.map_err(Failure::transient)?;
        if let Some(error) = ResponseError::try_from_code(response.error_code) {
            return Err(Failure::transient(format_args!("it refused a request with {error}")));
        }
        let json = response.unknown_tagged_fields.get(&PeerRequest::TAG);
        let json = json.ok_or_else(|| Failure::permanent("its response is empty"))?;
        serde_json::from_slice::<PeerResult>(json).map_err(Failure::transient)?
    }
}
