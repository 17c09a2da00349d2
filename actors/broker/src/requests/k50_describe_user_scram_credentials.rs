//! DescribeUserScramCredentials (key 50), version 0: the mechanisms and iteration counts of users
//! (KIP-554). Salts and keys never leave the cluster's nodes.

use std::collections::BTreeMap;

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::describe_user_scram_credentials_response::{
    CredentialInfo, DescribeUserScramCredentialsResult as UserResult,
};
use kafka_protocol::messages::{
    DescribeUserScramCredentialsRequest, DescribeUserScramCredentialsResponse,
};
use kafka_protocol::protocol::StrBytes;
use ottla_metadata::ScramUser;

use super::Request;

/// Describes the named users, or all users if none is named.
pub(crate) fn handle(mut request: Request) {
    let Ok(body) = request.decode::<DescribeUserScramCredentialsRequest>() else { return };
    let image = request.node.image.load_full();
    let mut mentions = BTreeMap::<&str, usize>::new();
    body.users.iter().flatten().for_each(|user| *mentions.entry(&user.name).or_default() += 1);
    let named = |(name, count): (&&str, &usize)| match image.scram_user(name) {
        _ if *count > 1 => {
            failed(name, ResponseError::DuplicateResource, "the user is named twice")
        }
        Some(credentials) => described(name, credentials),
        None => failed(name, ResponseError::ResourceNotFound, "the user has no SCRAM credential"),
    };
    let results = match mentions.is_empty() {
        true => image.scram_users().map(|(name, user)| described(name, user)).collect(),
        false => mentions.iter().map(named).collect(),
    };
    let response = DescribeUserScramCredentialsResponse::default().with_error_message(None);
    request.respond(&response.with_results(results));
}

fn result(user: &str) -> UserResult {
    UserResult::default().with_user(StrBytes::from_string(user.to_owned())).with_error_message(None)
}

fn described(user: &str, credentials: &ScramUser) -> UserResult {
    let infos = credentials.iter().map(|(mechanism, credential)| {
        CredentialInfo::default().with_mechanism(*mechanism).with_iterations(credential.iterations)
    });
    result(user).with_credential_infos(infos.collect())
}

fn failed(user: &str, code: ResponseError, message: &'static str) -> UserResult {
    let message = Some(StrBytes::from_static_str(message));
    result(user).with_error_code(code.code()).with_error_message(message)
}
