//! The SASL login of a connection, and its renewal (KIP-368).
//!
//! A broker closes a connection that sends a request in the middle of a login, or after the login
//! has expired. So while a login has a lifetime, callers take turns to queue their requests, in the
//! order of their calls, and the first whose turn comes late enough renews the login first.

use std::sync::Arc;
use std::time::Duration;

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::SaslAuthenticateRequest;
use kafka_protocol::protocol::{HeaderVersion, Request};
use ottla_runtime::timeout_with_grace;
use ottla_wire::codec::decode_response;
use tokio::sync::{Mutex, MutexGuard};
use tokio::time::Instant;

use super::{Connection, skip_header};
use crate::error::ClientError;
use crate::login::{AUTHENTICATE_VERSION, Channel, Login};

/// The limit for a renewal, which waits at the broker behind the requests that were sent before.
/// The timeout of the request that starts it applies too.
pub(super) const RENEWAL_TIMEOUT: Duration = Duration::from_secs(60);

/// A login that expires.
pub(super) struct Session {
    login: Arc<Login>,
    /// When the login is due for renewal. The lock is the turn to queue a request.
    renew_at: Mutex<Option<Instant>>,
}

impl Session {
    /// Logs in; returns `None` if the login never expires.
    pub(super) async fn open(
        connection: &Connection,
        login: &Arc<Login>,
        timeout: Duration,
    ) -> Result<Option<Box<Self>>, ClientError> {
        let renew_at = authenticate(connection, login, timeout).await?;
        let session = Self { login: Arc::clone(login), renew_at: Mutex::new(renew_at) };
        Ok(renew_at.map(|_| Box::new(session)))
    }

    /// The credentials, and when the login is due for renewal.
    pub(super) fn into_renewal(self) -> Option<(Arc<Login>, Instant)> {
        Some((self.login, self.renew_at.into_inner()?))
    }

    async fn turn(&self, connection: &Connection) -> Result<Turn<'_>, ClientError> {
        let mut renew_at = self.renew_at.lock().await;
        if renew_at.is_some_and(|at| at <= Instant::now()) {
            *renew_at = authenticate(connection, &self.login, RENEWAL_TIMEOUT).await?;
        }
        Ok(Some(renew_at))
    }
}

/// Held while a request is queued.
type Turn<'a> = Option<MutexGuard<'a, Option<Instant>>>;

impl Connection {
    /// Waits until a request may be queued.
    pub(super) async fn turn(&self) -> Result<Turn<'_>, ClientError> {
        match &self.session {
            None if self.lacks_login => Err(ClientError::Refused(ResponseError::IllegalSaslState)),
            None => Ok(None),
            // Boxed, so that the future of every request does not grow by that of a login.
            Some(session) => Box::pin(session.turn(self)).await,
        }
    }
}

/// Logs in, and returns when to do so again.
async fn authenticate(
    connection: &Connection,
    login: &Login,
    timeout: Duration,
) -> Result<Option<Instant>, ClientError> {
    // A starting controller lists no versions.
    let version = connection.version_within::<SaslAuthenticateRequest>(0, AUTHENTICATE_VERSION);
    let mut channel = Unfinished(Some(connection));
    let attempt = login.authenticate(&mut channel, version.unwrap_or(AUTHENTICATE_VERSION));
    let renew_at = timeout_with_grace(timeout, attempt).await.ok_or(ClientError::TimedOut)??;
    channel.0 = None;
    Ok(renew_at)
}

/// A connection in the middle of a login. It is closed if the login fails or its caller gives up.
struct Unfinished<'a>(Option<&'a Connection>);

impl Channel for Unfinished<'_> {
    async fn exchange<R: Request>(
        &mut self,
        version: i16,
        request: &R,
    ) -> Result<R::Response, ClientError> {
        let response = self.0.ok_or(ClientError::Closed)?.enqueue(version, request).await?;
        let mut body = response.await.map_err(|_| ClientError::Disconnected)?;
        skip_header(&mut body, R::Response::header_version(version))?;
        Ok(decode_response::<R>(&mut body, version)?)
    }
}

impl Drop for Unfinished<'_> {
    fn drop(&mut self) {
        if let Some(connection) = self.0 {
            connection.close();
        }
    }
}
