//! JSON web tokens (RFC 7519): a server validates them, and a client keeps one until it gets old.

use std::fmt;

use serde_json::Value;

use super::keys::{KeySet, decode};
use crate::Secret;

/// What a token must satisfy besides its signature.
#[derive(Clone, Debug)]
pub(crate) struct TokenRules {
    /// `None` accepts any issuer.
    pub(crate) issuer: Option<String>,
    /// The token must be meant for at least one of these. If there are none, it must name no
    /// audience either (RFC 7519, 4.1.3). `None` accepts any audience.
    pub(crate) audiences: Option<Vec<String>>,
    /// The claim that holds the user name.
    pub(crate) subject_claim: String,
    pub(crate) clock_skew_ms: i64,
}

/// The claims of a valid token.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Claims {
    pub(crate) user: String,
    /// The time until the token expires; positive.
    pub(crate) lifetime_ms: u64,
}

/// Why a token is rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TokenError {
    Malformed,
    Unsigned,
    SharedSecret,
    UnknownKey,
    Signature,
    Missing(&'static str),
    Expired,
    NotYetValid,
    Issuer,
    Audience,
}

impl fmt::Display for TokenError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Malformed => "the token is not a signed JSON web token",
            Self::Unsigned => "the token is unsigned",
            Self::SharedSecret => {
                "the token is signed with a shared secret, such as HS256: have the provider use \
                 RS256 or another public-key algorithm"
            }
            Self::UnknownKey => "the token's key id is not in the key set",
            Self::Signature => "the token's signature is invalid",
            Self::Missing(claim) => return write!(f, "the token has no {claim} claim"),
            Self::Expired => "the token has expired",
            Self::NotYetValid => "the token is not valid yet",
            Self::Issuer => "the token's issuer is not sasl.oauthbearer.expected.issuer",
            Self::Audience => "the token's audience is not in sasl.oauthbearer.expected.audience",
        })
    }
}

impl TokenRules {
    /// Validates `token` at the wall clock time `now_ms`.
    pub(crate) fn validate(
        &self,
        token: &str,
        keys: &KeySet,
        now_ms: i64,
    ) -> Result<Claims, TokenError> {
        self.check(&signed_claims(token, keys)?, now_ms)
    }

    pub(super) fn check(&self, claims: &Value, now_ms: i64) -> Result<Claims, TokenError> {
        let left_ms = time_ms(claims, "exp").ok_or(TokenError::Missing("exp"))?;
        let left_ms = left_ms.saturating_sub(now_ms);
        // A token that is valid only thanks to the skew lasts until the skew is used up.
        let left_ms =
            if left_ms > 0 { left_ms } else { left_ms.saturating_add(self.clock_skew_ms) };
        if left_ms <= 0 {
            return Err(TokenError::Expired);
        }
        time_ms(claims, "iat").ok_or(TokenError::Missing("iat"))?;
        let has_begun = |start_ms| start_ms <= now_ms.saturating_add(self.clock_skew_ms);
        if claims.get("nbf").is_some() && !time_ms(claims, "nbf").is_some_and(has_begun) {
            return Err(TokenError::NotYetValid);
        }
        let issuer = claims.get("iss").and_then(Value::as_str);
        if self.issuer.is_some() && issuer != self.issuer.as_deref() {
            return Err(TokenError::Issuer);
        }
        if let Some(expected) = &self.audiences {
            let audiences = claims.get("aud").map(one_or_several).unwrap_or_default();
            let is_expected = |audience: &str| expected.iter().any(|it| it == audience);
            let is_unaddressed = audiences.is_empty() && expected.is_empty();
            if !is_unaddressed && !audiences.iter().filter_map(Value::as_str).any(is_expected) {
                return Err(TokenError::Audience);
            }
        }
        let user = claims.get(&self.subject_claim).and_then(Value::as_str).map(str::trim);
        let user = user.filter(|user| !user.is_empty()).ok_or(TokenError::Missing("subject"))?;
        Ok(Claims { user: user.to_owned(), lifetime_ms: left_ms.unsigned_abs() })
    }
}

/// A token that a client has obtained.
#[derive(Clone, Debug)]
pub struct Token {
    /// The token.
    pub value: Secret,
    /// The wall clock time from which a login should ask for a new token.
    pub stale_at_ms: i64,
}

impl Token {
    /// Wraps a token that was obtained at `now_ms`. It is reused for half of its lifetime, so that
    /// a re-authentication, which comes later than that, gets a new one.
    #[must_use]
    pub fn new(text: &str, now_ms: i64) -> Self {
        let claims = unverified_claims(text);
        let expires_ms = claims.and_then(|claims| time_ms(&claims, "exp")).unwrap_or(now_ms);
        Self { value: Secret::new(text.trim()), stale_at_ms: now_ms.midpoint(expires_ms) }
    }

    /// Reads the response of a token endpoint (RFC 6749, 5.1).
    #[must_use]
    pub fn from_response(body: &[u8], now_ms: i64) -> Option<Self> {
        let response: Value = serde_json::from_slice(body).ok()?;
        let token = response.get("access_token").or_else(|| response.get("id_token"))?;
        Some(Self::new(token.as_str()?, now_ms))
    }
}

/// The claims of `token`, if one of `keys` has signed it.
pub(super) fn signed_claims(token: &str, keys: &KeySet) -> Result<Value, TokenError> {
    verified_claims(token, |header, signed, signature| keys.verify(header, signed, signature))
}

/// The claims of `token`, if `verify` accepts its header, its signed part and its signature.
pub(super) fn verified_claims(
    token: &str,
    verify: impl FnOnce(&Value, &[u8], &[u8]) -> Result<(), TokenError>,
) -> Result<Value, TokenError> {
    let (signed, signature) = token.rsplit_once('.').ok_or(TokenError::Malformed)?;
    let (header, claims) = signed.split_once('.').ok_or(TokenError::Malformed)?;
    // `crit` lists extensions that must be understood, and none is.
    let header = json(header).filter(|header| header.get("crit").is_none());
    let (header, signature) = header.zip(decode(signature)).ok_or(TokenError::Malformed)?;
    verify(&header, signed.as_bytes(), &signature)?;
    json(claims).ok_or(TokenError::Malformed)
}

/// What `token` claims, whoever has made it.
pub(super) fn unverified_claims(token: &str) -> Option<Value> {
    token.split('.').nth(1).and_then(json)
}

/// The items of a claim that is a list, which providers replace by its item if it has only one.
pub(super) fn one_or_several(claim: &Value) -> &[Value] {
    claim.as_array().map_or(std::slice::from_ref(claim), Vec::as_slice)
}

fn json(encoded: &str) -> Option<Value> {
    serde_json::from_slice(&decode(encoded)?).ok()
}

/// A claim in seconds since the epoch, which may have a fraction, in milliseconds.
pub(super) fn time_ms(claims: &Value, name: &str) -> Option<i64> {
    // The conversion saturates.
    Some((claims.get(name)?.as_f64()? * 1000.0) as i64)
}
