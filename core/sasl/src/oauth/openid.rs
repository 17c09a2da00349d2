//! The checks of OpenID Connect's code flow with PKCE (RFC 7636), for nodes that share no state.
//!
//! A sign-in starts with a random seed that only the browser keeps. Its `state`, its `nonce` and
//! its code verifier are digests of that seed. The session is the seed with the ID token, so any
//! node can check it, no node can forge it, and a leaked ID token alone is useless. Where the
//! token cannot serve, the cluster [signs the session](super::signed_session).

use ring::hmac;
use serde_json::Value;

use super::token::{one_or_several, time_ms, unverified_claims, verified_claims};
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
    /// That client's secret, unless it is a public client.
    pub client_secret: Option<Secret>,
    /// The audience of the access tokens that are accepted, if any are.
    pub audience: Option<String>,
    /// The claim that names the person.
    pub user_claim: String,
    /// What precedes that claim in the user name.
    pub user_prefix: String,
    /// The claim that lists the person's groups, if groups are used.
    pub groups_claim: Option<String>,
    /// The tolerated difference from the provider's clock.
    pub clock_skew_ms: i64,
    /// How long a session lasts after its token was issued.
    pub session_ms: i64,
}

/// An ID token that has passed all checks.
#[derive(Debug)]
pub struct ValidToken {
    /// The person, still without groups.
    pub login: Verified,
    /// All that the token says.
    pub claims: Value,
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

fn invalid(reason: &str) -> IdTokenError {
    IdTokenError::Invalid(reason.to_owned())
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
    ) -> Result<ValidToken, IdTokenError> {
        let is_session = purpose == IdTokenUse::Session;
        if is_session && self.groups_claim.is_some() {
            return Err(invalid("the session has no groups: sign in again"));
        }
        // Others may know the client secret, so it vouches only for a token from the provider.
        let secret = self.client_secret.as_ref().filter(|_| !is_session);
        let claims = self.signed_claims(token, keys, secret)?;
        let text = |name| claims.get(name).and_then(Value::as_str);
        let issued_ms = time_ms(&claims, "iat").unwrap_or(now_ms);
        let valid_at_ms = if is_session { issued_ms } else { now_ms };
        let user = self.check(&claims, &self.client_id, valid_at_ms)?.user;
        if text("azp").is_some_and(|party| party != self.client_id) {
            return Err(self.explain(TokenError::Audience));
        }
        if text("nonce") != Some(&sign_in.nonce()) {
            return Err(invalid("the token's nonce belongs to another sign-in"));
        }
        let login = Verified::new(user, self.session_left_ms(issued_ms, now_ms)?);
        Ok(ValidToken { login, claims })
    }

    /// Whether `token` claims to be an access token for this cluster. Such a token is judged by
    /// [`Self::validate_access_token`] alone, because a SASL listener would ignore its groups.
    #[must_use]
    pub fn is_access_token(&self, token: &str) -> bool {
        self.audience.as_ref().is_some_and(|audience| {
            let claims = unverified_claims(token).unwrap_or_default();
            claims.get("aud").is_some_and(|it| one_or_several(it).iter().any(|it| it == audience))
        })
    }

    /// Validates the token that a program presents, at the wall clock time `now_ms`.
    ///
    /// # Errors
    /// The first rule that the token breaks.
    pub fn validate_access_token(
        &self,
        token: &str,
        keys: &KeySet,
        now_ms: i64,
    ) -> Result<Verified, IdTokenError> {
        let audience = self.audience.as_ref();
        let audience = audience.ok_or_else(|| invalid("ottla.http.oidc.audience is not set"))?;
        let claims = self.signed_claims(token, keys, None)?;
        let login = self.check(&claims, audience, now_ms)?;
        if *audience == self.client_id && claims.get("nonce").is_some() {
            return Err(invalid("this is an ID token: send an access token"));
        }
        // The user info is not asked here, so an absent claim could hide a denied group.
        let groups = self.groups(&claims)?.ok_or_else(|| {
            invalid("the token lacks ottla.http.oidc.groups.claim: have the provider add it")
        })?;
        Ok(Verified { groups, ..login })
    }

    /// The claims of a token that one of `keys` has signed, or else `secret` with an HMAC.
    fn signed_claims(
        &self,
        token: &str,
        keys: &KeySet,
        secret: Option<&Secret>,
    ) -> Result<Value, IdTokenError> {
        let verify = |header: &Value, signed: &[u8], signature: &[u8]| {
            let algorithm = match header.get("alg").and_then(Value::as_str) {
                Some("HS256") => hmac::HMAC_SHA256,
                Some("HS384") => hmac::HMAC_SHA384,
                Some("HS512") => hmac::HMAC_SHA512,
                _ => return keys.verify(header, signed, signature),
            };
            let secret = secret.ok_or(TokenError::SharedSecret)?.expose();
            hmac::verify(&hmac::Key::new(algorithm, secret.as_bytes()), signed, signature)
                .map_err(|_| TokenError::SharedSecret)
        };
        verified_claims(token, verify).map_err(|error| self.explain(error))
    }

    /// The checks that ID tokens and access tokens share.
    fn check(&self, claims: &Value, audience: &str, at_ms: i64) -> Result<Verified, IdTokenError> {
        // Google also writes its issuer without the scheme.
        let bare = self.issuer.split_once("://").map(|(_, rest)| rest);
        let bare = bare.filter(|bare| claims.get("iss").is_some_and(|it| it == bare));
        let rules = TokenRules {
            issuer: Some(bare.unwrap_or(&self.issuer).to_owned()),
            audiences: Some(vec![audience.to_owned()]),
            subject_claim: self.user_claim.clone(),
            clock_skew_ms: self.clock_skew_ms,
        };
        let found = rules.check(claims, at_ms).map_err(|error| self.explain(error))?;
        // Some providers write this claim as text, and some omit it.
        let is_unverified =
            claims.get("email_verified").is_some_and(|it| it != true && it != "true");
        if self.user_claim == "email" && is_unverified {
            return Err(invalid("the provider has not verified this email address"));
        }
        let login = Verified::new(format!("{}{}", self.user_prefix, found.user), found.lifetime_ms);
        if login.principal().is_anonymous() {
            return Err(invalid("the name ANONYMOUS is for clients without a login"));
        }
        Ok(login)
    }

    /// How long a session that started at `start_ms` remains valid.
    pub(super) fn session_left_ms(&self, start_ms: i64, now_ms: i64) -> Result<u64, IdTokenError> {
        let left_ms = start_ms.saturating_add(self.session_ms).saturating_sub(now_ms);
        (left_ms > 0)
            .then_some(left_ms.unsigned_abs())
            .ok_or_else(|| invalid("the session has expired"))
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
                "the token has no {} claim: have the provider add it, or change \
                 ottla.http.oidc.user.claim",
                self.user_claim
            ),
            other => other.to_string(),
        })
    }
}

#[cfg(test)]
mod tests {
    use base64::Engine;
    use base64::prelude::BASE64_URL_SAFE_NO_PAD as BASE64;
    use serde_json::json;

    use super::*;
    use crate::testing::{claims, id_token_rules, key_set, sign};

    const OWN: SignIn<'_> = SignIn { seed: "seed", cluster_id: "cluster" };

    fn own_claims() -> Value {
        let mut claims = claims();
        claims["nonce"] = json!(OWN.nonce());
        claims["email"] = json!("a@example.com");
        claims
    }

    /// The user or the error for a token with one changed claim, which expires at 200 seconds.
    fn outcome(name: &str, value: Value, purpose: IdTokenUse, now_ms: i64) -> String {
        let mut claims = own_claims();
        claims[name] = value;
        let rules = id_token_rules();
        let token = sign(&json!({"alg": "EdDSA"}), &claims);
        let result = rules.validate(&token, purpose, &OWN, &key_set(), now_ms);
        result.map_or_else(|error| error.to_string(), |valid| valid.login.user)
    }

    #[test]
    fn a_wrong_claim_is_named_at_the_sign_in_and_in_a_session() {
        for (name, value, expected) in [
            ("email_verified", json!(true), "sso-a@example.com"),
            ("email_verified", json!("false"), "not verified"),
            ("email", Value::Null, "no email claim"),
            ("iss", json!("https://idp"), "sso-a@example.com"),
            ("iss", json!("http://idp"), "issuer"),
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

    #[test]
    fn a_token_is_no_session_if_groups_are_used_and_nobody_is_anonymous() {
        let mut claims = own_claims();
        claims["email"] = json!("ANONYMOUS");
        let token = sign(&json!({"alg": "EdDSA"}), &claims);
        let passes = |rules: &IdTokenRules| {
            [IdTokenUse::SignIn, IdTokenUse::Session]
                .map(|purpose| rules.validate(&token, purpose, &OWN, &key_set(), 1).is_ok())
        };
        let rules = IdTokenRules { groups_claim: Some("groups".into()), ..id_token_rules() };
        assert_eq!(passes(&rules), [true, false]);
        assert_eq!(passes(&IdTokenRules { user_prefix: String::new(), ..rules }), [false; 2]);
    }

    #[test]
    fn the_client_secret_vouches_only_for_a_token_from_the_provider() {
        let signed = [json!({"alg": "HS256"}), own_claims()];
        let signed = signed.map(|part| BASE64.encode(part.to_string())).join(".");
        let token = |secret: &[u8]| {
            let tag = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, secret), signed.as_bytes());
            format!("{signed}.{}", BASE64.encode(tag))
        };
        let rules = IdTokenRules { audience: Some("kafka".into()), ..id_token_rules() };
        let validate =
            |secret, purpose| rules.validate(&token(secret), purpose, &OWN, &key_set(), 1);
        assert!(validate(b"shared", IdTokenUse::SignIn).is_ok());
        for error in [
            validate(b"other", IdTokenUse::SignIn).unwrap_err(),
            validate(b"shared", IdTokenUse::Session).unwrap_err(),
            rules.validate_access_token(&token(b"shared"), &key_set(), 1).unwrap_err(),
        ] {
            assert!(error.to_string().contains("HS256"), "{error}");
        }
    }

    #[test]
    fn an_access_token_needs_the_audience_and_its_groups_and_ends_when_it_expires() {
        let (audience, groups_claim) = (Some("kafka".into()), Some("groups".into()));
        let rules = IdTokenRules { audience, groups_claim, ..id_token_rules() };
        for (name, value, expected) in [
            ("aud", json!(["other", "kafka"]), "sso-app in 1 for 199999"),
            ("aud", json!("other"), "audience"),
            ("iss", json!("other"), "issuer"),
            ("exp", json!(0), "expired"),
            ("nonce", json!("any"), "ID token"),
            ("groups", Value::Null, "groups.claim"),
        ] {
            let mut claims = claims();
            (claims["email"], claims["groups"]) = (json!("app"), json!(["a"]));
            claims[name] = value;
            let token = sign(&json!({"alg": "EdDSA"}), &claims);
            let found = rules.validate_access_token(&token, &key_set(), 1).map_or_else(
                |error| error.to_string(),
                |it| format!("{} in {} for {}", it.user, it.groups.len(), it.lifetime_ms),
            );
            assert!(found.contains(expected), "{name}: {found}");
            assert_eq!(rules.is_access_token(&token), expected != "audience");
            assert!(!id_token_rules().is_access_token(&token));
        }
    }
}
