//! A client's SASL login: it carries the tokens of [`Exchange`] in SaslHandshake and
//! SaslAuthenticate requests, and obtains OAuth tokens.

pub(crate) mod stream;

use std::io;
use std::time::Duration;

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::{SaslAuthenticateRequest, SaslHandshakeRequest};
use kafka_protocol::protocol::{Request, StrBytes};
use ottla_runtime::{blocking, monotonic_ms, new_id, now, timeout};
use ottla_sasl::{Credentials, Exchange, JaasFile, Secret, Token, TokenSource};
use ottla_wire::base::LogLimit;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::error::ClientError;
use crate::http::HttpEndpoint;
use crate::security::SecurityError;

/// The version of SaslAuthenticate to use: the first that reports the session's lifetime.
pub(crate) const AUTHENTICATE_VERSION: i16 = 1;
/// The shortest interval between two warnings about the failed logins of one client.
const WARNING_INTERVAL_MS: u64 = 10_000;
/// How long a login waits for a new token while the old one would still do.
const REFRESH_TIMEOUT: Duration = Duration::from_secs(2);
/// The shortest time for which an old token is kept. It stays valid for twice as long.
const MIN_REUSE_MS: i64 = 500;

/// The credentials that the connections of a transport log in with.
#[doc(hidden)]
pub struct Login {
    credentials: Credentials,
    token_endpoint: Option<HttpEndpoint>,
    /// The latest token from `token_endpoint`.
    token: Mutex<Option<Token>>,
    warnings: LogLimit<WARNING_INTERVAL_MS>,
}

/// Sends the requests of a login, while no other request is sent.
pub(crate) trait Channel {
    async fn exchange<R: Request>(
        &mut self,
        version: i16,
        request: &R,
    ) -> Result<R::Response, ClientError>;
}

impl From<ottla_sasl::ConfigError> for SecurityError {
    fn from(error: ottla_sasl::ConfigError) -> Self {
        Self::new(error.key, error.reason)
    }
}

impl Login {
    /// # Errors
    /// The settings of the token endpoint are invalid.
    pub(crate) fn new(credentials: Credentials) -> Result<Self, SecurityError> {
        let token_endpoint = match credentials.token_source() {
            Some(TokenSource::Endpoint(it)) => {
                Some(HttpEndpoint::new("sasl.oauthbearer.token.endpoint.url", &it.url, &it.tls)?)
            }
            _ => None,
        };
        let (token, warnings) = Default::default();
        Ok(Self { credentials, token_endpoint, token, warnings })
    }

    /// Logs in, and returns when to do so again, if the login expires.
    pub(crate) async fn authenticate(
        &self,
        channel: &mut impl Channel,
        version: i16,
    ) -> Result<Option<Instant>, ClientError> {
        let (bearer, started) = (self.bearer().await?, Instant::now());
        let mechanism = StrBytes::from_static_str(self.credentials.mechanism().name());
        let handshake = SaslHandshakeRequest::default().with_mechanism(mechanism);
        let response = channel.exchange(1, &handshake).await?;
        if let Some(code) = ResponseError::try_from_code(response.error_code) {
            let enabled: Vec<&str> = response.mechanisms.iter().map(StrBytes::as_str).collect();
            return Err(self.failed(code, &format!("the listener's mechanisms are {enabled:?}")));
        }
        let nonce = new_id().simple().to_string();
        let (mut exchange, mut token) = Exchange::start(&self.credentials, &nonce, bearer.as_ref());
        loop {
            let request = SaslAuthenticateRequest::default().with_auth_bytes(token.into());
            let response = channel.exchange(version, &request).await?;
            if let Some(code) = ResponseError::try_from_code(response.error_code) {
                return Err(self.failed(code, response.error_message.as_deref().unwrap_or("")));
            }
            let next = exchange.on_token(&response.auth_bytes).map_err(|failure| {
                self.failed(ResponseError::SaslAuthenticationFailed, &failure.cause)
            })?;
            let Some(next) = next else {
                let lifetime_ms = u64::try_from(response.session_lifetime_ms).ok();
                let lifetime = lifetime_ms.filter(|ms| *ms > 0).map(Duration::from_millis);
                // The last quarter is for requests that wait at the broker behind earlier ones.
                return Ok(lifetime.and_then(|lifetime| started.checked_add(lifetime / 4 * 3)));
            };
            token = next;
        }
    }

    /// Logs `reason`, for which [`ClientError`] has no room.
    fn failed(&self, code: ResponseError, reason: &str) -> ClientError {
        *self.token.lock() = None;
        if self.warnings.allows(monotonic_ms()) {
            let (mechanism, user) = (self.credentials.mechanism().name(), self.credentials.user());
            tracing::warn!(mechanism, user, reason, "a broker or controller rejected the login");
        }
        ClientError::Refused(code)
    }

    /// The OAuth token for the next login, if the mechanism needs one.
    async fn bearer(&self) -> Result<Option<Secret>, ClientError> {
        let Some(source) = self.credentials.token_source() else { return Ok(None) };
        let now_ms = now().wall_ms;
        let known = self.token.lock().clone();
        if let Some(token) = known.filter(|token| now_ms < token.stale_at_ms) {
            return Ok(Some(token.value));
        }
        let obtaining = self.obtain_token(source, now_ms);
        let obtained = match self.unexpired_token() {
            Some(_) => timeout(REFRESH_TIMEOUT, obtaining).await,
            None => Some(obtaining.await),
        };
        let reason = match obtained {
            Some(Ok(token)) => return Ok(Some(token.value)),
            Some(Err(reason)) => reason,
            None => "no response in time".to_owned(),
        };
        // As in Java, an outage of the provider stops nothing until the token expires.
        let Some(token) = self.unexpired_token() else {
            let address = format!("the source of OAuth tokens: {reason}");
            return Err(ClientError::Connect { address, kind: io::ErrorKind::InvalidData });
        };
        tracing::warn!(reason, "cannot get a new OAuth token; keeping the old one");
        Ok(Some(self.token.lock().insert(token).value.clone()))
    }

    /// The latest token, to be reused for half of the time that it has left.
    fn unexpired_token(&self) -> Option<Token> {
        let now_ms = now().wall_ms;
        let token = Token::new(self.token.lock().as_ref()?.value.expose(), now_ms);
        (token.stale_at_ms > now_ms + MIN_REUSE_MS).then_some(token)
    }

    async fn obtain_token(&self, source: &TokenSource, now_ms: i64) -> Result<Token, String> {
        match (source, &self.token_endpoint) {
            // A file is read for each login, because another program may have renewed it.
            (TokenSource::File(path), _) => {
                let owned = path.clone();
                let read = blocking(move || ottla_config::read_text(owned.as_ref())).await;
                let text = read.map_err(|error| error.to_string())?;
                Ok(Token::new(&text.map_err(|error| format!("{path}: {error}"))?, now_ms))
            }
            (TokenSource::Endpoint(client), Some(endpoint)) => {
                let failed = |why: &str| format!("{}: {why}", client.url);
                let body = endpoint.request_token(client).await.map_err(|why| failed(&why))?;
                let token = Token::from_response(&body, now_ms);
                let token = token.ok_or_else(|| failed("the response has no access_token"))?;
                Ok(self.token.lock().insert(token).clone())
            }
            (TokenSource::Endpoint(_), None) => unreachable!("`new` prepares the endpoint"),
        }
    }
}

/// The JAAS file that `KAFKA_OPTS` names, in which Kafka's tools look for their credentials last.
pub(crate) fn jaas_file_of_environment() -> Result<Option<JaasFile>, ottla_sasl::ConfigError> {
    const VARIABLE: &str = "KAFKA_OPTS";
    let options = std::env::var(VARIABLE).unwrap_or_default();
    let Some(path) = ottla_config::jaas_file(&options) else { return Ok(None) };
    let text = ottla_config::read_text(path.as_ref()).map_err(|error| ottla_sasl::ConfigError {
        key: VARIABLE.to_owned(),
        reason: format!("cannot read {path}: {error}"),
    })?;
    JaasFile::parse(VARIABLE, path, &text).map(Some)
}

#[cfg(test)]
mod tests {
    use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine};

    use super::*;

    #[actix::test]
    async fn a_token_serves_until_it_expires_while_the_provider_is_silent() {
        tokio::time::pause();
        let provider = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("http://{}/token", provider.local_addr().unwrap());
        let get = |key: &str| match key {
            "sasl.mechanism" => Some("OAUTHBEARER".to_owned()),
            "sasl.oauthbearer.token.endpoint.url" => Some(url.clone()),
            "sasl.oauthbearer.client.id" | "sasl.oauthbearer.client.secret" => Some("a".to_owned()),
            _ => None,
        };
        let login = Login::new(Credentials::from_properties(&get, || Ok(None)).unwrap()).unwrap();
        for (seconds_left, serves) in [(600, true), (-1, false)] {
            let claims = format!(r#"{{"exp":{}}}"#, now().wall_ms / 1000 + seconds_left);
            let text = format!("a.{}.c", BASE64_URL_SAFE_NO_PAD.encode(claims));
            *login.token.lock() = Some(Token::new(&text, 0));
            let found = login.bearer().await.ok().flatten();
            assert_eq!(found.as_ref().map(Secret::expose), serves.then_some(text.as_str()));
        }
    }
}
