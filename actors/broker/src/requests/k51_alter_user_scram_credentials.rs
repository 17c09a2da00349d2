//! AlterUserScramCredentials (key 51), version 0: sets and removes the SCRAM credentials of users
//! (KIP-554). A client sends salted passwords, of which only derived keys are stored.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::Arc;

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::alter_user_scram_credentials_request::ScramCredentialUpsertion;
use kafka_protocol::messages::{
    AlterUserScramCredentialsRequest, AlterUserScramCredentialsResponse,
    alter_user_scram_credentials_response as response,
};
use kafka_protocol::protocol::StrBytes;
use ottla_metadata::{ApiError, ScramChange};
use ottla_sasl::{ITERATIONS, Mechanism, SaltedPassword, ScramMechanism};

use super::Request;
use super::admin::{DEFAULT_TIMEOUT_MS, message, request_timeout};
use crate::login::{from_stored, has_other_nodes, to_stored};
use crate::node::Node;

/// The most changes in one request, which becomes one entry of the metadata log.
const MAX_CHANGES: usize = 10_000;
/// The limit for a user name, a salt and a salted password, in bytes. The first two must fit into
/// the requests of a login.
const MAX_FIELD_BYTES: usize = 1_024;

/// Applies the valid changes, and responds with one result per user.
pub(crate) fn handle(mut request: Request) {
    let Ok(body) = request.decode::<AlterUserScramCredentialsRequest>() else { return };
    let mut users = read_changes(&body);
    for user in users.values_mut() {
        if let Some(error) = user.as_ref().ok().and_then(|it| node_user_conflict(&request.node, it))
        {
            *user = Err(error);
        }
    }
    let changes: Arc<[ScramChange]> = users.values().flatten().cloned().collect();
    ottla_runtime::spawn(async move {
        let limit = request_timeout(DEFAULT_TIMEOUT_MS);
        let outcomes = request.node.controller.alter_scram(&changes, limit).await;
        let outcomes = outcomes.unwrap_or_else(|error| vec![Err(error); changes.len()]);
        let applied = changes.iter().zip(&outcomes).filter(|(_, outcome)| outcome.is_ok());
        request.requester().changed_credentials(applied.map(|(change, _)| change));
        for (user, outcome) in users.values_mut().filter(|user| user.is_ok()).zip(outcomes) {
            if let Err(error) = outcome {
                *user = Err(error);
            }
        }
        let results = users.into_iter().map(|(user, outcome)| {
            let error = outcome.err();
            response::AlterUserScramCredentialsResult::default()
                .with_user(user)
                .with_error_code(error.as_ref().map_or(0, |error| error.code.code()))
                .with_error_message(message(error))
        });
        request
            .respond(&AlterUserScramCredentialsResponse::default().with_results(results.collect()));
    });
}

/// Protects the user that the brokers log in as, which exists even without a stored credential.
/// After its deletion, the password in their settings would still admit it. Creating it with
/// another password would lock the brokers out, and give their rights to somebody else.
fn node_user_conflict(node: &Node, change: &ScramChange) -> Option<ApiError> {
    let (listener, image) = (&node.settings.inter_broker_listener_name, node.image.load());
    let own = node.logins.own(listener).filter(|own| {
        own.user() == Some(&change.user)
            && matches!(own.mechanism(), Mechanism::Scram(it) if it.code() == change.mechanism)
    })?;
    let is_stored =
        image.scram_user(&change.user).is_some_and(|it| it.contains_key(&change.mechanism));
    let problem = match change.credential.clone().map(from_stored) {
        None if has_other_nodes(&image) => {
            "so it would keep its access: first give them another user in their JAAS settings"
        }
        None => return None,
        Some(credential) if own.has_password_of(&credential) => return None,
        Some(_) if is_stored => {
            tracing::warn!(
                user = change.user,
                "the brokers log in as this user: put its new password into their JAAS settings \
                 and restart them, or they cannot connect to each other"
            );
            return None;
        }
        Some(_) => {
            "so it exists already: choose another name or, to change their password, first store \
             the one from their JAAS settings"
        }
    };
    let text = format!("the brokers log in as this user on the listener {listener}, {problem}");
    Some(ApiError::new(ResponseError::PolicyViolation, text))
}

/// The change that the request asks for each user, or why it is invalid.
fn read_changes(
    request: &AlterUserScramCredentialsRequest,
) -> BTreeMap<StrBytes, Result<ScramChange, ApiError>> {
    let is_too_large = request.deletions.len() + request.upsertions.len() > MAX_CHANGES;
    let deletions = request.deletions.iter().map(|it| (&it.name, it.mechanism, None));
    let upsertions = request.upsertions.iter().map(|it| (&it.name, it.mechanism, Some(it)));
    let mut users = BTreeMap::new();
    for (user, mechanism, upsertion) in deletions.chain(upsertions) {
        match users.entry(user.clone()) {
            Entry::Vacant(entry) if is_too_large => {
                let text = format!("a request may change at most {MAX_CHANGES} credentials");
                entry.insert(Err(ApiError::new(ResponseError::PolicyViolation, text)));
            }
            Entry::Vacant(entry) => _ = entry.insert(read_change(user, mechanism, upsertion)),
            Entry::Occupied(mut entry) if entry.get().is_ok() => {
                let text = "a request may change only one credential of each user";
                *entry.get_mut() = Err(ApiError::new(ResponseError::DuplicateResource, text));
            }
            Entry::Occupied(_) => {}
        }
    }
    users
}

fn read_change(
    user: &str,
    code: i8,
    upsertion: Option<&ScramCredentialUpsertion>,
) -> Result<ScramChange, ApiError> {
    let unacceptable = |text: String| ApiError::new(ResponseError::UnacceptableCredential, text);
    let check_length = |what: &str, bytes: &[u8]| match bytes.len() {
        1..=MAX_FIELD_BYTES => Ok(()),
        _ => Err(unacceptable(format!("the {what} must have 1 to {MAX_FIELD_BYTES} bytes"))),
    };
    check_length("user name", user.as_bytes())?;
    let mechanism = ScramMechanism::from_code(code).ok_or_else(|| {
        ApiError::new(ResponseError::UnsupportedSaslMechanism, "unknown SCRAM mechanism")
    })?;
    let mut change = ScramChange { user: user.to_owned(), mechanism: code, credential: None };
    if let Some(ScramCredentialUpsertion { iterations, salt, salted_password, .. }) = upsertion {
        if !ITERATIONS.contains(iterations) {
            let (least, most) = (ITERATIONS.start(), ITERATIONS.end());
            return Err(unacceptable(format!("iterations must be from {least} to {most}")));
        }
        check_length("salt", salt)?;
        check_length("salted password", salted_password)?;
        let (salt, hash) = (salt.to_vec(), salted_password.to_vec());
        let salted = SaltedPassword { mechanism, salt, iterations: *iterations, hash };
        change.credential = Some(to_stored(salted.credential()));
    }
    Ok(change)
}

#[cfg(test)]
mod tests {
    use kafka_protocol::messages::alter_user_scram_credentials_request::ScramCredentialDeletion;

    use super::*;

    #[test]
    fn each_user_gets_kafkas_code() {
        let set = |name: &'static str, mechanism, iterations| {
            ScramCredentialUpsertion::default()
                .with_name(name.into())
                .with_mechanism(mechanism)
                .with_iterations(iterations)
                .with_salt("salt".into())
                .with_salted_password("hash".into())
        };
        let deletion = ScramCredentialDeletion::default().with_name("f".into()).with_mechanism(1);
        let upsertions = vec![
            set("", 1, 4096),
            set("a", 1, 4096),
            set("b", 2, 16384),
            set("c", 1, 4095),
            set("d", 1, 16385),
            set("e", 3, 4096),
            set("f", 2, 4096),
        ];
        let request = AlterUserScramCredentialsRequest::default().with_upsertions(upsertions);
        let users = read_changes(&request.with_deletions(vec![deletion])).into_values();
        let codes: Vec<_> = users.map(|it| it.err().map_or(0, |error| error.code.code())).collect();
        assert_eq!(codes, [93, 0, 0, 93, 93, 33, 92]);
    }
}
