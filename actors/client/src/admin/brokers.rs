//! Admin calls for brokers: membership and supported API versions.

use kafka_protocol::messages::metadata_response::MetadataResponseBroker;
use kafka_protocol::messages::{
    ApiVersionsRequest, ApiVersionsResponse, DescribeClusterRequest, DescribeClusterResponse,
    UnregisterBrokerRequest,
};
use kafka_protocol::protocol::StrBytes;
use ottla_wire::base::BrokerId;

use super::{Admin, Refusal};
use crate::{ClientError, Route};

impl Admin {
    /// Returns the cluster id, brokers and controller. With `fenced`, the result includes fenced
    /// brokers (KIP-1073).
    ///
    /// # Errors
    /// No response was received, or the response carries an error.
    pub async fn describe_cluster_with(
        &self,
        fenced: bool,
    ) -> Result<DescribeClusterResponse, ClientError> {
        let endpoint_type = self.endpoint_type as i8;
        // Fenced brokers can be requested from version 2.
        let build = move |version: i16| {
            let request = DescribeClusterRequest::default().with_endpoint_type(endpoint_type);
            if version >= 2 { request.with_include_fenced_brokers(fenced) } else { request }
        };
        let response =
            self.request_with(Route::Any, i16::MAX, build, |response| response.error_code).await?;
        ClientError::check(response.error_code)?;
        Ok(response)
    }

    /// Refreshes the cached addresses if one of the `listed` brokers has moved. A failed request
    /// does that too, but none fails if another broker now has the old address.
    #[doc(hidden)]
    pub async fn follow_moved_brokers(
        &self,
        listed: Vec<MetadataResponseBroker>,
    ) -> Result<(), ClientError> {
        self.run(move |cluster| {
            Box::pin(async move {
                let has_moved = listed.iter().any(|broker| {
                    cluster.metadata().endpoint(BrokerId(broker.node_id.0)).is_some_and(|known| {
                        known.host != broker.host.as_str() || i32::from(known.port) != broker.port
                    })
                });
                if has_moved {
                    cluster.refresh(Some(&[]), false).await?;
                }
                Ok(())
            })
        })
        .await
    }

    /// Returns the API versions that a broker supports.
    ///
    /// # Errors
    /// The broker did not respond, or responded with an error.
    pub async fn api_versions(&self, broker: i32) -> Result<ApiVersionsResponse, ClientError> {
        let request = ApiVersionsRequest::default()
            .with_client_software_name(StrBytes::from_static_str("ottla"))
            .with_client_software_version(StrBytes::from_static_str(env!("CARGO_PKG_VERSION")));
        let response = self.ask(Route::Broker(BrokerId(broker)), request).await?;
        ClientError::check(response.error_code)?;
        Ok(response)
    }

    /// Unregisters a broker that has left the cluster permanently (KIP-631).
    ///
    /// # Errors
    /// No response was received. The inner error is the controller's rejection.
    pub async fn unregister_broker(&self, broker: i32) -> Result<Result<(), Refusal>, ClientError> {
        let request = UnregisterBrokerRequest::default().with_broker_id(broker.into());
        let response = self.ask(Route::Controller, request).await?;
        Ok(Refusal::check(response.error_code, response.error_message.as_ref()))
    }
}
