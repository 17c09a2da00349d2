//! Requests to the OpenID provider. None is sent before somebody uses single sign-on, so a node
//! starts and accepts passwords while the provider is down.

use std::sync::Arc;
use std::time::Duration;

use actix_web::{rt, web};
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use ottla_client::{HttpEndpoint, SecurityError};
use ottla_runtime::now;
use ottla_sasl::{
    IdTokenError, IdTokenRules, IdTokenUse, KeySet, Secret, SignIn, ValidToken, Verified,
};
use ottla_wire::base::UserGroups;
use parking_lot::Mutex;
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::time::Instant;

use super::{OidcOptions, refusal};
use crate::state::Limit;
use crate::{ApiError, ApiResult};

/// The shortest time between two discoveries, which any stranger can cause.
const MIN_INTERVAL: Duration = Duration::from_secs(5);
/// How soon a session in use notices that the provider has withdrawn its key.
const REFRESH_INTERVAL: Duration = Duration::from_secs(300);
const MAX_EXCHANGES: usize = 64;
const MAX_RESPONSE_BYTES: usize = 1 << 20;
const GOOGLE: &str = "https://accounts.google.com";

/// The provider's discovery document.
#[derive(Deserialize)]
struct Metadata {
    issuer: String,
    authorization_endpoint: String,
    token_endpoint: String,
    jwks_uri: String,
    userinfo_endpoint: Option<String>,
    #[serde(default)]
    token_endpoint_auth_methods_supported: Vec<String>,
    #[serde(default)]
    claims_parameter_supported: bool,
}

struct Discovered {
    metadata: Metadata,
    keys: KeySet,
    rules: IdTokenRules,
}

/// What the provider gives for an authorization code.
pub(super) struct Tokens {
    pub(super) id: Secret,
    access: Option<Secret>,
}

type Discovery = ApiResult<Arc<Discovered>>;

pub(crate) struct Provider {
    options: OidcOptions,
    /// The end and the result of the last discovery. Locked during the next one.
    attempt: tokio::sync::Mutex<Option<(Instant, Discovery)>>,
    /// The last successful discovery, which keeps sessions valid during an outage.
    known: Mutex<Option<Arc<Discovered>>>,
    exchanges: Limit,
}

impl Provider {
    pub(crate) fn new(options: OidcOptions) -> Self {
        Self {
            options,
            attempt: tokio::sync::Mutex::default(),
            known: Mutex::default(),
            exchanges: Limit::new(MAX_EXCHANGES, "sign-ins"),
        }
    }

    /// The rules as they are configured.
    pub(crate) fn rules(&self) -> &IdTokenRules {
        &self.options.rules
    }

    /// Where the browser signs in. Fails while the provider is down, so that the person stays on
    /// the page that also takes a password. `asks_again` keeps the provider from reusing its own
    /// session.
    pub(super) async fn authorization_url(
        &self,
        sign_in: &SignIn<'_>,
        redirect_uri: &str,
        asks_again: bool,
    ) -> ApiResult<String> {
        let Discovered { metadata, rules, .. } = &*self.discover().await?;
        let scopes = self.options.scope.split([' ', ',']).filter(|it| !["", "openid"].contains(it));
        let scopes: Vec<_> = std::iter::once("openid").chain(scopes).collect();
        let mut query = form_urlencoded::Serializer::new(String::new());
        query.extend_pairs([
            ("response_type", "code"),
            ("client_id", &rules.client_id),
            ("redirect_uri", redirect_uri),
            ("scope", &scopes.join(" ")),
            ("state", &sign_in.state()),
            ("nonce", &sign_in.nonce()),
            ("code_challenge", &sign_in.verifier().digest()),
            ("code_challenge_method", "S256"),
        ]);
        if asks_again {
            // Google does not implement `login`.
            let prompt = if self.is_issuer(GOOGLE) { "select_account" } else { "login" };
            query.append_pair("prompt", prompt);
        }
        // A strict provider otherwise offers these claims only at its user info endpoint.
        if metadata.claims_parameter_supported && rules.user_claim != "sub" {
            let claims = json!({"id_token": {&rules.user_claim: null, "email_verified": null}});
            query.append_pair("claims", &claims.to_string());
        }
        let endpoint = &metadata.authorization_endpoint;
        let separator = if endpoint.contains('?') { '&' } else { '?' };
        Ok(format!("{endpoint}{separator}{}", query.finish()))
    }

    /// Whether `issuer` is the configured one, which is often copied without its last slash.
    pub(super) fn is_issuer(&self, issuer: &str) -> bool {
        issuer.trim_end_matches('/') == self.options.rules.issuer.trim_end_matches('/')
    }

    /// Exchanges an authorization code for tokens.
    pub(super) async fn redeem(
        &self,
        sign_in: &SignIn<'_>,
        code: &str,
        redirect_uri: &str,
    ) -> ApiResult<Tokens> {
        let _turn = self.exchanges.take(1)?;
        let Discovered { metadata, rules, .. } = &*self.discover().await?;
        let verifier = sign_in.verifier();
        let mut fields = vec![
            ("grant_type", "authorization_code"),
            ("code", code),
            ("redirect_uri", redirect_uri),
            ("code_verifier", verifier.expose()),
        ];
        let methods = &metadata.token_endpoint_auth_methods_supported;
        let has_basic = methods.is_empty() || methods.iter().any(|it| it == "client_secret_basic");
        let secret = rules.client_secret.as_ref().map(Secret::expose);
        let basic = secret.filter(|_| has_basic).map(|secret| basic(&rules.client_id, secret));
        let mut headers = vec![("Content-Type", "application/x-www-form-urlencoded")];
        if let Some(basic) = &basic {
            headers.push(("Authorization", basic));
        } else {
            fields.push(("client_id", &rules.client_id));
            fields.extend(secret.map(|secret| ("client_secret", secret)));
        }
        let form = form_urlencoded::Serializer::new(String::new()).extend_pairs(fields).finish();
        let url = &metadata.token_endpoint;
        let endpoint = self.endpoint(url, HttpEndpoint::new).await?;
        let response = endpoint.request("POST", "", &headers, form, MAX_RESPONSE_BYTES).await;
        let response = response.map_err(|reason| unusable(url, reason))?;
        let body: Value = serde_json::from_slice(&response.body).unwrap_or_default();
        let text = |name| body.get(name).and_then(Value::as_str);
        match (text("id_token"), text("error")) {
            (_, Some(error)) => {
                let description = text("error_description").unwrap_or("no description");
                Err(refusal(format!("the provider refuses with {error:?}: {description:?}")))
            }
            (Some(id), None) => {
                Ok(Tokens { id: Secret::new(id), access: text("access_token").map(Secret::new) })
            }
            (None, None) => Err(unusable(url, format!("no ID token, status {}", response.status))),
        }
    }

    /// The groups in the `claims` of an ID token, or else in the user info, where Okta has them.
    /// `None` if neither has the claim.
    pub(super) async fn groups(
        &self,
        claims: &Value,
        tokens: &Tokens,
    ) -> ApiResult<Option<UserGroups>> {
        if let Some(groups) = self.rules().groups(claims).map_err(refusal)? {
            return Ok(Some(groups));
        }
        let _turn = self.exchanges.take(1)?;
        let discovered = self.discover().await?;
        let Some(url) = &discovered.metadata.userinfo_endpoint else { return Ok(None) };
        if !self.is_secure(url) {
            return Err(unusable(url, "it does not use HTTPS"));
        }
        let token = tokens.access.as_ref().ok_or_else(|| unusable(url, "no access token"))?;
        let bearer = Secret::new(format!("Bearer {}", token.expose()));
        let (endpoint, headers) =
            (self.endpoint(url, HttpEndpoint::new).await?, [("Authorization", bearer.expose())]);
        let response =
            endpoint.request("GET", "", &headers, String::new(), MAX_RESPONSE_BYTES).await;
        let response = response.map_err(|reason| unusable(url, reason))?;
        let info: Value = serde_json::from_slice(&response.body).unwrap_or_default();
        let is_same_person = info.get("sub").is_some_and(|it| Some(it) == claims.get("sub"));
        if response.status != 200 || !is_same_person {
            let reason =
                format!("no user info in JSON for this person, status {}", response.status);
            return Err(unusable(url, reason));
        }
        self.rules().groups(&info).map_err(refusal)
    }

    /// Validates an ID token.
    pub(super) async fn validate(
        self: &Arc<Self>,
        token: &str,
        purpose: IdTokenUse,
        sign_in: &SignIn<'_>,
    ) -> ApiResult<ValidToken> {
        self.with_keys(|it| it.rules.validate(token, purpose, sign_in, &it.keys, now().wall_ms))
            .await
    }

    /// Validates the token of a program.
    pub(crate) async fn validate_access_token(
        self: &Arc<Self>,
        token: &str,
    ) -> ApiResult<Verified> {
        self.with_keys(|it| it.rules.validate_access_token(token, &it.keys, now().wall_ms)).await
    }

    /// Checks a token, with new keys if the known ones have not signed it.
    async fn with_keys<T>(
        self: &Arc<Self>,
        check: impl Fn(&Discovered) -> Result<T, IdTokenError>,
    ) -> ApiResult<T> {
        let known = self.known.lock().clone();
        let result = match known.as_deref().map(&check) {
            None | Some(Err(IdTokenError::Signature)) => {
                check(&*self.discover().await.map_err(refusal)?)
            }
            Some(result) => result,
        };
        let is_due = self.attempt.try_lock().is_ok_and(|attempt| {
            attempt.as_ref().is_some_and(|(end, _)| end.elapsed() > REFRESH_INTERVAL)
        });
        if is_due {
            let provider = Arc::clone(self);
            rt::spawn(async move { drop(provider.discover().await) });
        }
        result.map_err(refusal)
    }

    /// Loads the discovery document and the keys, unless that was just tried.
    async fn discover(&self) -> Discovery {
        let mut attempt = self.attempt.lock().await;
        if let Some((end, result)) = &*attempt
            && end.elapsed() < MIN_INTERVAL
        {
            return result.clone();
        }
        let result = self.load().await.map(Arc::new);
        match &result {
            Ok(discovered) => *self.known.lock() = Some(Arc::clone(discovered)),
            Err(error) => tracing::warn!(%error, "single sign-on is unavailable"),
        }
        *attempt = Some((Instant::now(), result.clone()));
        result
    }

    async fn load(&self) -> ApiResult<Discovered> {
        let issuer = self.options.rules.issuer.trim_end_matches('/');
        let url = format!("{issuer}/.well-known/openid-configuration");
        let metadata: Metadata = serde_json::from_slice(&self.get(&url).await?)
            .map_err(|error| unusable(&url, format!("not a discovery document: {error}")))?;
        if !self.is_issuer(&metadata.issuer) {
            let reason = format!("its issuer {:?} is not ottla.http.oidc.issuer", metadata.issuer);
            return Err(unusable(&url, reason));
        }
        let Metadata { authorization_endpoint, token_endpoint, jwks_uri, .. } = &metadata;
        for endpoint in [authorization_endpoint, token_endpoint, jwks_uri] {
            if !self.is_secure(endpoint) {
                return Err(unusable(&url, format!("{endpoint:?} does not use HTTPS")));
            }
        }
        let keys =
            KeySet::parse(&self.get(jwks_uri).await?).map_err(|it| unusable(jwks_uri, it))?;
        let rules = IdTokenRules { issuer: metadata.issuer.clone(), ..self.options.rules.clone() };
        Ok(Discovered { metadata, keys, rules })
    }

    /// Whether `endpoint` is protected as well as the issuer.
    fn is_secure(&self, endpoint: &str) -> bool {
        let is_plain = |url: &str| url.starts_with("http://");
        endpoint.starts_with("https://") || is_plain(&self.rules().issuer) && is_plain(endpoint)
    }

    async fn get(&self, url: &str) -> ApiResult<Vec<u8>> {
        self.endpoint(url, HttpEndpoint::of_document)
            .await?
            .get()
            .await
            .map_err(|reason| unusable(url, reason))
    }

    /// Reads the trust store on a worker thread.
    async fn endpoint(&self, url: &str, open: OpenEndpoint) -> ApiResult<HttpEndpoint> {
        let store = self.options.truststore.as_deref().map(Secret::new);
        let tls = Vec::from_iter(store.map(|path| ("ssl.truststore.location".to_owned(), path)));
        let target = url.to_owned();
        let endpoint = web::block(move || open("the URL", &target, &tls)).await?;
        endpoint.map_err(|error| unusable(url, error))
    }
}

/// A constructor of [`HttpEndpoint`].
type OpenEndpoint = fn(&str, &str, &[(String, Secret)]) -> Result<HttpEndpoint, SecurityError>;

/// A client's `Authorization` header, in which both parts are form-encoded (RFC 6749, 2.3.1).
fn basic(id: &str, secret: &str) -> String {
    let encode = |text: &str| String::from_iter(form_urlencoded::byte_serialize(text.as_bytes()));
    // Not every provider decodes the parts. A plain `~`, as in Entra ID's secrets, suits them all.
    let credentials = [id, secret].map(encode).join(":").replace("%7E", "~");
    format!("Basic {}", BASE64_STANDARD.encode(credentials))
}

fn unusable(url: &str, reason: impl ToString) -> ApiError {
    // The errors of TLS name the setting as a Kafka client has it.
    let reason = reason.to_string().replace("ssl.truststore.location", super::TRUSTSTORE);
    ApiError::unavailable(format!("cannot use the identity provider at {url}: {reason}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_secret_is_encoded_except_for_unreserved_characters() {
        let expected = BASE64_STANDARD.encode("a%3Ab:~.-_%2B%257E");
        assert_eq!(basic("a:b", "~.-_+%7E"), format!("Basic {expected}"));
    }
}
