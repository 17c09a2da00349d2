//! Sends the requests of `ottla connect`.

use std::time::Duration;

use ottla_tools::kit::http_access::HttpServer;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::Value;

pub(in crate::own) struct Rest(pub(in crate::own) HttpServer);

pub(super) fn encoded(name: &str) -> String {
    utf8_percent_encode(name, NON_ALPHANUMERIC).to_string()
}

pub(in crate::own) fn path_of(connector: &str, route: &str) -> String {
    format!("/connectors/{}{route}", encoded(connector))
}

impl Rest {
    pub(super) fn with_timeout(self, timeout: Duration) -> Self {
        Self(self.0.with_timeout(timeout))
    }

    pub(in crate::own) async fn get(&self, path: &str) -> Result<Value, String> {
        self.call("GET", path, None).await
    }

    pub(in crate::own) async fn call(
        &self,
        method: &str,
        path: &str,
        body: Option<Value>,
    ) -> Result<Value, String> {
        let url = self.0.url();
        let body = body.map(|it| it.to_string()).unwrap_or_default();
        let (status, body) = self.0.request(method, path, body).await.map_err(|error| {
            format!("{error}. Pass --url, or start the broker with ottla.http.listener={url}")
        })?;
        let json: Value = serde_json::from_slice(&body).unwrap_or_default();
        match (status, json["message"].as_str()) {
            (200..300, _) if !json.is_null() || body.is_empty() => Ok(json),
            (401, _) => Err(format!("{url} needs a valid login: pass --user")),
            (_, Some(message)) => Err(message.to_owned()),
            (status, None) => Err(format!("{url} is no Connect API (HTTP status {status})")),
        }
    }
}
