//! Ottla's own admin requests, which travel as JSON in a tagged field of DescribeCluster.

use bytes::Bytes;
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::{DescribeClusterRequest, DescribeClusterResponse};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::{Admin, Refusal};
use crate::{ClientError, Route};

impl Admin {
    /// Sends `request` in the tagged field `tag`, and returns that field of the response.
    /// Retriable errors are retried.
    ///
    /// # Errors
    /// No response was received. The inner error is the broker's rejection, or
    /// `UNSUPPORTED_VERSION` if it does not know the field.
    #[doc(hidden)]
    pub async fn operation<T: DeserializeOwned>(
        &self,
        route: Route,
        tag: i32,
        request: &impl Serialize,
    ) -> Result<Result<T, Refusal>, ClientError> {
        let json = serde_json::to_vec(request).expect("requests are plain data");
        let response = self.exchange_field(route, tag, json.into()).await?;
        Ok(response.and_then(|json| {
            serde_json::from_slice(&json).map_err(|error| Refusal {
                error: ResponseError::UnknownServerError,
                message: Some(format!("cannot read the broker's response: {error}")),
            })
        }))
    }

    async fn exchange_field(
        &self,
        route: Route,
        tag: i32,
        field: Bytes,
    ) -> Result<Result<Bytes, Refusal>, ClientError> {
        let unsupported = || Refusal {
            error: ResponseError::UnsupportedVersion,
            message: Some("the broker is not Ottla, or is too old for this command".to_owned()),
        };
        let request = DescribeClusterRequest::default().with_unknown_tagged_field(tag, field);
        let code = |response: &DescribeClusterResponse| response.error_code;
        let sent = self.request_with(route, i16::MAX, move |_| request.clone(), code).await;
        let mut response = match sent {
            Err(ClientError::Unsupported { .. }) => return Ok(Err(unsupported())),
            response => response?,
        };
        let checked = Refusal::check(response.error_code, response.error_message.as_ref());
        Ok(checked.and(response.unknown_tagged_fields.remove(&tag).ok_or_else(unsupported)))
    }
}
