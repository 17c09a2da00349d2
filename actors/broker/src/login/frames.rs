//! Translates between a connection's frames and its SASL [`Session`]: it responds to the requests
//! of a login itself, and decides whether any other request may be served.

use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::{ArcSwap, ArcSwapOption};
use bytes::Bytes;
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::{
    ApiVersionsRequest, ApiVersionsResponse, SaslAuthenticateRequest, SaslAuthenticateResponse,
    SaslHandshakeRequest, SaslHandshakeResponse,
};
use kafka_protocol::protocol::{Decodable, Encodable, HeaderVersion, StrBytes};
use ottla_metadata::MetadataImage;
use ottla_runtime::{monotonic_ms, new_id, now};
use ottla_sasl::{
    Authority, Failure, FailureKind, Identity, KeySet, Proof, ProvedCredential, ScramCredential,
    ScramMechanism, Session, Verified, Verifier,
};
use ottla_wire::base::Principal;
use ottla_wire::codec::api::Api;
use ottla_wire::codec::{ApiKey, RequestHeader, decode, decode_header, encode_response};

use super::{ListenerLogin, from_stored, has_other_nodes, users_image};

/// How long a new connection may take to log in.
pub(crate) const LOGIN_TIMEOUT: Duration = Duration::from_secs(10);

/// What to do with a frame.
pub(crate) enum Verdict {
    /// Pass it to the dispatcher.
    Serve,
    /// Send this response; `completed` is set if it is the last one of a login.
    Respond { key: ApiKey, response: Bytes, completed: Option<Completed> },
    /// Send the response, which may be empty, after the listener's delay, and close the connection.
    Close { key: ApiKey, response: Bytes, cause: String },
}

/// A successful login.
pub(crate) struct Completed {
    pub(crate) principal: Principal,
    /// The client id in the login's last request; a bare token has none.
    pub(crate) client_id: Option<StrBytes>,
    pub(crate) credential: Option<StoredLogin>,
}

/// A login with a SCRAM credential from the metadata.
#[derive(Debug)]
pub(crate) struct StoredLogin {
    user: String,
    proved: ProvedCredential,
}

impl StoredLogin {
    /// Whether the credential has been changed or deleted since.
    pub(crate) fn is_revoked(&self, image: &MetadataImage) -> bool {
        let ProvedCredential { mechanism, stored_key } = &self.proved;
        let current = image.scram_user(&self.user).and_then(|it| it.get(&mechanism.code()));
        current.is_none_or(|it| it.stored_key != *stored_key)
    }
}

/// The login state of one connection.
pub(crate) struct ConnectionLogin {
    pub(crate) session: Session,
    sources: Sources,
}

struct Sources {
    listener: Arc<ListenerLogin>,
    image: Arc<ArcSwap<MetadataImage>>,
    previous_image: Arc<ArcSwapOption<MetadataImage>>,
}

impl Sources {
    fn metadata(&self) -> Arc<MetadataImage> {
        users_image(&self.image, &self.previous_image)
    }
}

impl ConnectionLogin {
    pub(super) fn new(
        listener: Arc<ListenerLogin>,
        image: Arc<ArcSwap<MetadataImage>>,
        previous_image: Arc<ArcSwapOption<MetadataImage>>,
    ) -> Self {
        let session = Session::new(Arc::clone(&listener.config));
        Self { session, sources: Sources { listener, image, previous_image } }
    }

    pub(crate) fn on_frame(&mut self, frame: &Bytes) -> Verdict {
        const HANDSHAKE: i16 = ApiKey::SaslHandshake as i16;
        const AUTHENTICATE: i16 = ApiKey::SaslAuthenticate as i16;
        if self.session.expects_bare_token() {
            return self.on_bare_token(frame);
        }
        let verdict = match frame.first_chunk().map(|key| i16::from_be_bytes(*key)) {
            Some(HANDSHAKE) => self.on_handshake(frame),
            Some(AUTHENTICATE) if !self.session.is_authenticated() => self.on_authenticate(frame),
            key => {
                let is_api_versions = key == Some(ApiKey::ApiVersions as i16);
                Some(match self.session.on_request(monotonic_ms(), is_api_versions) {
                    Ok(()) => Verdict::Serve,
                    Err(failure) if is_api_versions => refuse_versions(frame, failure),
                    Err(failure) => close(failure.cause),
                })
            }
        };
        verdict.unwrap_or_else(|| close("a SASL request is malformed".to_owned()))
    }

    /// Checks the credentials of an HTTP request instead of frames, and logs a failure.
    pub(crate) fn verify(
        self,
        proof: &Proof,
        peer: SocketAddr,
        cluster_id: &str,
        ticket_ms: u64,
    ) -> Option<Verified> {
        let Self { session, sources } = self;
        let verifier = Verifier { session, authority: &sources, cluster_id, ticket_ms };
        let log = |failure: &Failure| sources.listener.failures.log(peer, "HTTP", &failure.cause);
        verifier.verify(now(), proof).inspect_err(log).ok()
    }

    /// Logs why the connection ends without a valid login.
    pub(crate) fn log_failure(&self, peer: SocketAddr, reason: &dyn fmt::Display) {
        let ListenerLogin { name, failures, .. } = &*self.sources.listener;
        failures.log(peer, name, reason);
    }

    fn on_handshake(&mut self, frame: &Bytes) -> Option<Verdict> {
        let (header, request) = parse::<SaslHandshakeRequest>(frame)?;
        let failure = self.session.on_handshake(&request.mechanism, header.version).err();
        let names = self.session.config().mechanisms();
        let response = SaslHandshakeResponse::default()
            .with_error_code(failure.as_ref().map_or(0, code))
            .with_mechanisms(names.map(|it| StrBytes::from_static_str(it.name())).collect());
        respond(&header, &response, failure.map_or(Ok(None), Err))
    }

    fn on_authenticate(&mut self, frame: &Bytes) -> Option<Verdict> {
        let (header, request) = parse::<SaslAuthenticateRequest>(frame)?;
        let response = SaslAuthenticateResponse::default().with_error_message(None);
        match self.session.on_token(now(), &request.auth_bytes, &self.sources) {
            Ok(step) => {
                let response = response
                    .with_auth_bytes(step.token.into())
                    .with_session_lifetime_ms(i64::try_from(step.lifetime_ms).unwrap_or(i64::MAX));
                respond(&header, &response, Ok(step.identity))
            }
            Err(failure) => {
                let message = Some(StrBytes::from_string(failure.message.clone()));
                let response = response.with_error_code(code(&failure)).with_error_message(message);
                respond(&header, &response, Err(failure))
            }
        }
    }

    /// After version 0 of the handshake, tokens have only a length, and a failure has no response.
    fn on_bare_token(&mut self, token: &[u8]) -> Verdict {
        match self.session.on_token(now(), token, &self.sources) {
            Ok(step) => {
                let length = u32::try_from(step.token.len()).unwrap_or(u32::MAX).to_be_bytes();
                let response = [&length, step.token.as_bytes()].concat().into();
                let completed = step.identity.map(|identity| Completed::new(identity, None));
                Verdict::Respond { key: ApiKey::SaslAuthenticate, response, completed }
            }
            Err(failure) => close(failure.cause),
        }
    }
}

impl fmt::Debug for ConnectionLogin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ConnectionLogin")
    }
}

impl Authority for Sources {
    fn scram_credential(&self, mechanism: ScramMechanism, user: &str) -> Option<ScramCredential> {
        self.metadata().scram_user(user)?.get(&mechanism.code()).cloned().map(from_stored)
    }

    fn has_other_nodes(&self) -> bool {
        has_other_nodes(&self.metadata())
    }

    fn keys(&self) -> Option<Arc<KeySet>> {
        self.listener.keys.as_ref().map(|keys| keys.current())
    }

    fn on_unknown_key(&self) {
        self.listener.keys.iter().for_each(|keys| keys.request_refresh());
    }

    fn nonce(&self) -> String {
        new_id().simple().to_string()
    }
}

fn parse<T: Decodable + HeaderVersion + 'static>(frame: &Bytes) -> Option<(RequestHeader, T)> {
    let mut body = frame.clone();
    let header = decode_header(&mut body).ok()?;
    Api::find(header.api_key).filter(|api| api.serves(header.version))?;
    let request = decode(&mut body, header.version).ok()?;
    Some((header, request))
}

fn respond(
    header: &RequestHeader,
    response: &impl Encodable,
    outcome: Result<Option<Identity>, Failure>,
) -> Option<Verdict> {
    let (key, version) = (header.api_key, header.version);
    let header_version = key.response_header_version(version);
    let response = encode_response(header_version, header.correlation_id, response, version);
    let response = response.ok()?.freeze();
    Some(match outcome {
        Ok(identity) => {
            let completed = identity.map(|it| Completed::new(it, header.client_id.clone()));
            Verdict::Respond { key, response, completed }
        }
        Err(failure) => Verdict::Close { key, response, cause: failure.cause },
    })
}

/// Tells a client that asks for the versions in the middle of a login why it is disconnected.
fn refuse_versions(frame: &Bytes, failure: Failure) -> Verdict {
    let response = ApiVersionsResponse::default().with_error_code(code(&failure));
    let cause = failure.cause.clone();
    parse::<ApiVersionsRequest>(frame)
        .and_then(|(header, _)| respond(&header, &response, Err(failure)))
        .unwrap_or_else(|| close(cause))
}

fn close(cause: String) -> Verdict {
    Verdict::Close { key: ApiKey::SaslAuthenticate, response: Bytes::new(), cause }
}

fn code(failure: &Failure) -> i16 {
    let error = match failure.kind {
        FailureKind::UnsupportedMechanism => ResponseError::UnsupportedSaslMechanism,
        FailureKind::IllegalState => ResponseError::IllegalSaslState,
        FailureKind::Rejected => ResponseError::SaslAuthenticationFailed,
    };
    error.code()
}

impl Completed {
    fn new(identity: Identity, client_id: Option<StrBytes>) -> Self {
        let user = Principal::user(&identity.user);
        // Peers that have not authenticated have this name too, so it never stands for a node.
        let is_node = identity.is_node && !user.is_anonymous();
        let principal = if is_node { user.into_node() } else { user };
        let credential =
            identity.credential.map(|proved| StoredLogin { user: identity.user, proved });
        Self { principal, client_id, credential }
    }
}
