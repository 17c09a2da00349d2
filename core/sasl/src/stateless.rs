//! Logins that take one message, as an HTTP request needs: a password, a token or a ticket.
//!
//! A ticket is a SCRAM proof over the cluster, the user and an expiry time. So every node can check
//! it without shared state, a new password revokes it, and stored credentials do not suffice to
//! make one.

use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use ottla_wire::base::{Principal, Tick, UserGroups};

use crate::{Authority, Failure, ITERATIONS, Mechanism, SaltedPassword, ScramCredential};
use crate::{ScramMechanism, Secret, Session};

/// What a peer presents.
#[derive(Clone, Debug)]
pub enum Proof {
    /// The password of a PLAIN or SCRAM user.
    Password {
        /// The user name.
        user: String,
        /// The password.
        password: Secret,
    },
    /// An OAuth token.
    Bearer(Secret),
    /// The ticket of an earlier login with a password.
    Ticket(Secret),
}

/// A successful login.
#[derive(Clone, Debug)]
pub struct Verified {
    /// The user name.
    pub user: String,
    /// How long the token or the ticket remains valid.
    pub lifetime_ms: u64,
    /// A new ticket, if the proof was a password.
    pub ticket: Option<Secret>,
    /// The groups that single sign-on has found.
    pub groups: UserGroups,
}

impl Verified {
    /// A login without a ticket or groups.
    #[must_use]
    pub fn new(user: String, lifetime_ms: u64) -> Self {
        Self { user, lifetime_ms, ticket: None, groups: UserGroups::NONE }
    }

    /// The user as ACLs see it.
    #[must_use]
    pub fn principal(&self) -> Principal {
        Principal::user(&self.user).with_groups(self.groups.clone())
    }
}

/// Checks proofs against the users of one listener.
pub struct Verifier<'a> {
    /// A new session of the listener.
    pub session: Session,
    /// The stored credentials and keys.
    pub authority: &'a dyn Authority,
    /// The cluster that tickets are valid in.
    pub cluster_id: &'a str,
    /// The lifetime of a ticket.
    pub ticket_ms: u64,
}

impl Verifier<'_> {
    /// Checks `proof`, which may take some milliseconds.
    ///
    /// # Errors
    /// The proof is wrong or has expired, or its mechanism is not enabled.
    pub fn verify(&self, now: Tick, proof: &Proof) -> Result<Verified, Failure> {
        match proof {
            Proof::Password { user, password } => self.password(now, user, password),
            Proof::Bearer(token) => {
                let claims = self.session.validate(now, token.expose(), self.authority);
                let claims = claims.map_err(|error| Failure::rejected(error.to_string()))?;
                Ok(Verified::new(claims.user, claims.lifetime_ms))
            }
            Proof::Ticket(ticket) => self
                .ticket(now, ticket.expose())
                .ok_or_else(|| Failure::rejected("the session is invalid or has expired")),
        }
    }

    fn password(&self, now: Tick, user: &str, password: &Secret) -> Result<Verified, Failure> {
        if user.is_empty() || password.expose().is_empty() {
            return Err(Failure::rejected("the user name or the password is empty"));
        }
        let end_ms = now.wall_ms.saturating_add_unsigned(self.ticket_ms);
        let claim = format!("{}.{end_ms}", BASE64_URL_SAFE_NO_PAD.encode(user));
        let (message, mut failure) = (self.message(&claim), Failure::unknown_user());
        for (hash, stored) in self.credentials(user) {
            let salted =
                SaltedPassword::new(hash, password.expose(), &stored.salt, stored.iterations);
            let proof = salted.prove(&message);
            if stored.accepts(hash, &message, &proof) {
                let ticket = format!("{claim}.{}", BASE64_URL_SAFE_NO_PAD.encode(proof));
                let (user, ticket) = (user.to_owned(), Some(Secret::new(ticket)));
                return Ok(Verified { ticket, ..Verified::new(user, self.ticket_ms) });
            }
            failure = Failure::wrong_password(user);
        }
        Err(failure)
    }

    fn ticket(&self, now: Tick, ticket: &str) -> Option<Verified> {
        let (claim, proof) = ticket.rsplit_once('.')?;
        let (user, end_ms) = claim.split_once('.')?;
        let lifetime_ms = end_ms.parse::<i64>().ok()?.checked_sub(now.wall_ms)?.try_into().ok()?;
        let user = String::from_utf8(BASE64_URL_SAFE_NO_PAD.decode(user).ok()?).ok()?;
        let (message, proof) = (self.message(claim), BASE64_URL_SAFE_NO_PAD.decode(proof).ok()?);
        let is_valid = self.credentials(&user).any(|(hash, it)| it.accepts(hash, &message, &proof));
        is_valid.then_some(Verified::new(user, lifetime_ms))
    }

    /// The signed text. That of a SCRAM login begins with `n=`, so neither passes for the other.
    fn message(&self, claim: &str) -> String {
        format!("ticket,{},{claim}", self.cluster_id)
    }

    /// The user's credential for each enabled mechanism. A PLAIN password is hashed into one.
    fn credentials(&self, user: &str) -> impl Iterator<Item = (ScramMechanism, ScramCredential)> {
        let config = self.session.config();
        config.mechanisms().filter_map(move |mechanism| match mechanism {
            Mechanism::Scram(hash) => {
                Some((hash, self.session.scram_credential(hash, user, self.authority)?))
            }
            Mechanism::Plain => {
                let password =
                    Some(config.passwords.get(user)?.expose()).filter(|it| !it.is_empty())?;
                let (hash, salt) = (ScramMechanism::Sha256, self.message(user));
                let rounds = *ITERATIONS.start();
                Some((
                    hash,
                    ScramCredential::from_password(hash, password, salt.as_bytes(), rounds),
                ))
            }
            Mechanism::OAuthBearer => None,
        })
    }
}
