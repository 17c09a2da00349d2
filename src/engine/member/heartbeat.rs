//! The heartbeats that keep a member in its group while a test advances the engine's clock.

use std::sync::Arc;

use kafka_protocol::messages::HeartbeatRequest;
use ottla_broker::changes::EMBEDDED;
use ottla_client::{Admin, Identity, Route};
use ottla_coordinator::group::{Caller, ClientLibrary, Request, Response};
use ottla_wire::codec::text;
use tokio::sync::oneshot;
use uuid::Uuid;

use crate::engine::Group;

/// The API version that a message claims, which selects the coordinator's rules.
const VERSION: i16 = 8;

impl Group {
    /// Renews a member's session. The consumer learns of any error by its own heartbeats.
    ///
    /// A coordinator on this node gets a message, because the clock's next step waits for the
    /// broker's cores but not for a client.
    pub(super) async fn heartbeat(&self, member: &Identity) {
        let request = HeartbeatRequest::default()
            .with_group_id(self.wire_id())
            .with_generation_id(member.generation)
            .with_member_id(text(&member.member_id));
        let response = self.call_locally(Request::Heartbeat(request.clone())).await;
        if !matches!(response, Some(Response::Heartbeat(it)) if it.error_code == 0) {
            let route = Route::Coordinator(self.id().to_owned());
            let send = |it: Admin| async move { it.ask(route, request).await };
            drop(self.shared().at_coordinator(send).await);
        }
    }

    /// Sends a message to this node's coordinator. Returns `None` if the engine has stopped.
    pub(in crate::engine) async fn call_locally(&self, request: Request) -> Option<Response> {
        let caller = Caller {
            client_id: Arc::from(EMBEDDED.0),
            client_host: Arc::from(EMBEDDED.1),
            version: VERSION,
            fresh_id: Uuid::nil(),
            engine: Some(self.shared().clients.run()),
            library: ClientLibrary::Ottla,
        };
        let (reply, response) = oneshot::channel();
        let node = self.shared().node().ok()?;
        node.call_group(self.id(), caller, request, move |it| drop(reply.send(it)));
        response.await.ok()
    }
}
