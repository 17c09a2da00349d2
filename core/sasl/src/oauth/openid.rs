//! The checks of OpenID Connect's code flow with PKCE (RFC 7636), for nodes that share no state.
//!
//! A sign-in starts with a random seed that only the browser keeps. Its `state`, its `nonce` and
//! its code verifier are digests of that seed. The session is the seed with the ID token, so any
//! node can check it, no node can forge it, and a leaked ID token alone is useless.

use serde_json::Value;

use super::token::{signed_claims, time_ms};
use super::{KeySet, TokenError, TokenRules};
use crate::{Secret, Verified};

/// One person's sign-in to one cluster.
pub struct SignIn<'a> {
    /// The browser's random seed.
    pub seed: &'a str,
    /// The cluster that the session is valid in.
    pub cluster_id: &'a str,
}

impl SignIn<'_> {
    /// Ties the provider's redirect to this browser.
    #[must_use]
    pub fn state(&self) -> String {
        self.derive("state")
    }

    /// Ties the ID token to this browser.
    #[must_use]
    pub fn nonce(&self) -> String {
        self.derive("nonce")
    }

    /// The code verifier. Its [digest](Secret::digest) is the `S256` code challenge.
    #[must_use]
    pub fn verifier(&self) -> Secret {
        Secret::new(self.derive("verifier"))
    }

    fn derive(&self, purpose: &str) -> String {
        Secret::new(format!("{purpose},{},{}", self.cluster_id, self.seed)).digest()
    }
}

/// What an ID token must satisfy.
#[derive(Clone, Debug)]
pub struct IdTokenRules {
    /// The provider.
    pub issuer: String,
    /// The token's audience.
    pub client_id: String,
    /// The claim that names the person.
    pub user_claim: String,
    /// What precedes that claim in the user name.
    pub user_prefix: String,
    /// The tolerated difference from the provider's clock.
    pub clock_skew_ms: i64,
    /// How long a session lasts after its token was issued.
    pub session_ms: i64,
}

/// What an ID token is presented for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum IdTokenUse {
    /// To start a session.
    SignIn,
    /// As part of a session, which outlasts the few minutes for which most ID tokens are valid.
    Session,
}

/// Why an ID token is rejected.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum IdTokenError {
    /// A newer key set may verify the token.
    #[error("the token is not signed by any of the provider's keys")]
    Signature,
    /// Any other cause.
    #[error("{0}")]
    Invalid(String),
}

impl IdTokenRules {
    /// Validates `token` at the wall clock time `now_ms`.
    ///
    /// # Errors
    /// The first rule that the token breaks.
    pub fn validate(
        &self,
        token: &str,
        purpose: IdTokenUse,
        sign_in: &SignIn<'_>,
        keys: &KeySet,
        now_ms: i64,
    ) -> Result<Verified, IdTokenError> {
        let invalid = |reason: &str| Err(IdTokenError::Invalid(reason.to_owned()));
        let claims = signed_claims(token, keys).map_err(|error| self.explain(error))?;
        let text = |name| claims.get(name).and_then(Value::as_str);
        let rules = TokenRules {
            issuer: self.issuer.clone(),
            audiences: vec![self.client_id.clone()],
            subject_claim: self.user_claim.clone(),
            clock_skew_ms: self.clock_skew_ms,
        };
        let issued_ms = time_ms(&claims, "iat").unwrap_or(now_ms);
        let valid_at_ms = if purpose == IdTokenUse::Session { issued_ms } else { now_ms };
        let user = rules.check(&claims, valid_at_ms).map_err(|error| self.explain(error))?.user;
        if text("azp").is_some_and(|party| party != self.client_id) {
            return Err(self.explain(TokenError::Audience));
        }
        if text("nonce") != Some(&sign_in.nonce()) {
            return invalid("the token's nonce belongs to another sign-in");
        }
        // Some providers write this claim as text, and some omit it.
        let is_unverified =
            claims.get("email_verified").is_some_and(|it| it != true && it != "true");
        if self.user_claim == "email" && is_unverified {
            return invalid("the provider has not verified this email address");
        }
        let left_ms = issued_ms.saturating_add(self.session_ms).saturating_sub(now_ms);
        if left_ms <= 0 {
            return invalid("the session has expired");
        }
        let user = format!("{}{user}", self.user_prefix);
        Ok(Verified { user, lifetime_ms: left_ms.unsigned_abs(), ticket: None })
    }

    /// Names the settings of single sign-on, where `error` would name those of SASL.
    fn explain(&self, error: TokenError) -> IdTokenError {
        IdTokenError::Invalid(match error {
            TokenError::UnknownKey | TokenError::Signature => return IdTokenError::Signature,
            TokenError::Issuer => "the token's issuer is not ottla.http.oidc.issuer".to_owned(),
            TokenError::Audience => {
                "the token's audience is not ottla.http.oidc.client.id".to_owned()
            }
            TokenError::Missing("subject") => format!(
                "the ID token has no {} claim: have the provider add it, or change \
                 ottla.http.oidc.user.claim",
                self.user_claim
            ),
            other => other.to_string(),
        })
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::testing::{claims, key_set, sign};

    const OWN: SignIn<'_> = SignIn { seed: "seed", cluster_id: "cluster" };

    /// The user or the error for a token with one changed claim, which expires at 200 seconds.
    fn outcome(name: &str, value: Value, purpose: IdTokenUse, now_ms: i64) -> String {
        let mut claims = claims();
        claims["nonce"] = json!(OWN.nonce());
        claims["email"] = json!("a@example.com");
        claims[name] = value;
        let rules = IdTokenRules {
            issuer: "idp".into(),
            client_id: "kafka".into(),
            user_claim: "email".into(),
            user_prefix: "sso-".into(),
            clock_skew_ms: 0,
            session_ms: 900_000,
        };
        let token = sign(&json!({"alg": "EdDSA"}), &claims);
        let result = rules.validate(&token, purpose, &OWN, &key_set(), now_ms);
        result.map_or_else(|error| error.to_string(), |verified| verified.user)
    }

    #[test]
    fn a_wrong_claim_is_named_at_the_sign_in_and_in_a_session() {
        for (name, value, expected) in [
            ("email_verified", json!(true), "sso-a@example.com"),
            ("email_verified", json!("false"), "not verified"),
            ("email", Value::Null, "no email claim"),
            ("iss", json!("other"), "issuer"),
            ("aud", json!("other"), "audience"),
            ("azp", json!("other"), "audience"),
            ("nonce", Value::Null, "nonce"),
            ("nonce", json!(SignIn { seed: "other", ..OWN }.nonce()), "nonce"),
            ("nonce", json!(SignIn { cluster_id: "other", ..OWN }.nonce()), "nonce"),
        ] {
            for purpose in [IdTokenUse::SignIn, IdTokenUse::Session] {
                let found = outcome(name, value.clone(), purpose, 1);
                assert!(found.contains(expected), "{name}={value}: {found}");
            }
        }
    }

    #[test]
    fn a_session_outlasts_its_token_but_ends() {
        let at = |purpose, now_ms| outcome("iat", json!(0), purpose, now_ms);
        assert_eq!(at(IdTokenUse::SignIn, 200_000), "the token has expired");
        assert_eq!(at(IdTokenUse::Session, 899_999), "sso-a@example.com");
        assert_eq!(at(IdTokenUse::Session, 900_000), "the session has expired");
    }
}
