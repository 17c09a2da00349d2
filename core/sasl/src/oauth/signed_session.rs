//! A session of single sign-on that the cluster signs, where the ID token cannot be the session:
//! it is too long for a cookie, has no public-key signature, or need not list the groups.
//!
//! The text is the user, the start time, the groups and an HMAC, separated by dots. The HMAC also
//! covers the settings that gave the user and the groups, so changing one ends the sessions.

use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD as BASE64;
use ottla_wire::base::UserGroups;
use ring::hmac;
use serde_json::json;

use super::{IdTokenError, IdTokenRules};
use crate::{Secret, Verified};

/// What signs the sessions of one cluster.
pub struct SessionKey<'a> {
    /// The secret that all nodes have.
    pub secret: Secret,
    /// The cluster that the sessions are valid in.
    pub cluster_id: &'a str,
}

impl SessionKey<'_> {
    fn for_hmac(&self) -> hmac::Key {
        hmac::Key::new(hmac::HMAC_SHA256, self.secret.expose().as_bytes())
    }
}

impl IdTokenRules {
    /// A session for `login` that starts at the wall clock time `now_ms`.
    #[must_use]
    pub fn sign_session(&self, key: &SessionKey<'_>, login: &Verified, now_ms: i64) -> Secret {
        let body = format!("{}.{now_ms}.{}", BASE64.encode(&login.user), login.groups.encode());
        let tag = hmac::sign(&key.for_hmac(), self.signed_text(key, &body).expose().as_bytes());
        Secret::new(format!("{body}.{}", BASE64.encode(tag)))
    }

    /// Validates what [`Self::sign_session`] has returned on any node.
    ///
    /// # Errors
    /// The session has expired, is forged, or was signed with another key or other settings.
    pub fn validate_session(
        &self,
        key: &SessionKey<'_>,
        session: &str,
        now_ms: i64,
    ) -> Result<Verified, IdTokenError> {
        let read = || {
            let (body, tag) = session.rsplit_once('.')?;
            let (text, tag) = (self.signed_text(key, body), BASE64.decode(tag).ok()?);
            hmac::verify(&key.for_hmac(), text.expose().as_bytes(), &tag).ok()?;
            let [user, start_ms, groups] = Vec::from_iter(body.split('.'))[..] else { return None };
            let user = String::from_utf8(BASE64.decode(user).ok()?).ok()?;
            Some((user, start_ms.parse().ok()?, UserGroups::decode(groups)?))
        };
        let (user, start_ms, groups) = read().ok_or_else(|| {
            let reason = "the session was not signed with this node's ottla.http.session.secret \
                          and ottla.http.oidc settings";
            IdTokenError::Invalid(reason.to_owned())
        })?;
        Ok(Verified { groups, ..Verified::new(user, self.session_left_ms(start_ms, now_ms)?) })
    }

    /// With the client secret in it, the right to set the cluster's secret does not suffice to
    /// forge a session.
    fn signed_text(&self, key: &SessionKey<'_>, body: &str) -> Secret {
        let parts = json!([
            key.cluster_id,
            self.issuer.trim_end_matches('/'),
            self.client_id,
            self.client_secret.as_ref().map(Secret::expose),
            self.user_claim,
            self.user_prefix,
            self.groups_claim,
            body,
        ]);
        Secret::new(parts.to_string())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::id_token_rules;

    fn key(secret: &str, cluster_id: &'static str) -> SessionKey<'static> {
        SessionKey { secret: Secret::new(secret), cluster_id }
    }

    #[test]
    fn a_session_is_valid_only_unchanged_with_its_key_and_settings_and_until_its_end() {
        let (rules, own) = (id_token_rules(), key("secret", "cluster"));
        let groups = UserGroups::named(&["a", "b"]).unwrap();
        let login = Verified { groups, ..Verified::new("a.b".into(), 0) };
        let session = rules.sign_session(&own, &login, 0);
        let session = session.expose();
        let found = rules.validate_session(&own, session, 899_999).unwrap();
        assert_eq!((found.principal(), found.lifetime_ms), (login.principal(), 1));
        assert!(rules.validate_session(&own, session, 900_000).is_err());

        let without_groups = session.replace(&login.groups.encode(), "");
        assert!(rules.validate_session(&own, &without_groups, 0).is_err());
        for other in [key("other", "cluster"), key("secret", "other")] {
            assert!(rules.validate_session(&other, session, 0).is_err());
        }
        for other in [
            IdTokenRules { groups_claim: Some("groups".into()), ..id_token_rules() },
            IdTokenRules { client_secret: None, ..id_token_rules() },
            IdTokenRules { user_prefix: String::new(), ..id_token_rules() },
        ] {
            assert!(other.validate_session(&own, session, 0).is_err(), "{other:?}");
        }
    }
}
