//! PLAIN (RFC 4616): one token with an authorization id, a user name and a password.

use std::collections::BTreeMap;

use crate::error::check_authorization_id;
use crate::{Failure, Secret};

/// The client's token.
pub(crate) fn token(user: &str, password: &Secret) -> String {
    format!("\0{user}\0{}", password.expose())
}

/// Checks a client's token against the passwords of `users`, and returns the user name.
pub(crate) fn verify(token: &str, users: &BTreeMap<String, Secret>) -> Result<String, Failure> {
    let fields: Vec<&str> = token.splitn(4, '\0').collect();
    let [act_as, user, password] = fields[..] else {
        return Err(Failure::rejected("a PLAIN token must have three fields"));
    };
    if user.is_empty() || password.is_empty() {
        return Err(Failure::rejected("the user name or the password is empty"));
    }
    // An unknown user costs the same comparison, so that timing does not reveal who exists.
    let (known, nobody) = (users.get(user), Secret::new(""));
    match (known.unwrap_or(&nobody).matches(password), known) {
        (true, Some(_)) => check_authorization_id(act_as, user).map(|()| user.to_owned()),
        (false, Some(_)) => Err(Failure::wrong_password(user)),
        (_, None) => Err(Failure::unknown_user()),
    }
}
