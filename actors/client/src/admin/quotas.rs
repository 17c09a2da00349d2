//! Admin calls for client quotas and SCRAM credentials.

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::alter_client_quotas_request::{
    EntityData as AlteredEntity, EntryData as AlteredEntry, OpData,
};
use kafka_protocol::messages::alter_user_scram_credentials_request::{
    ScramCredentialDeletion, ScramCredentialUpsertion,
};
use kafka_protocol::messages::describe_client_quotas_request::ComponentData;
use kafka_protocol::messages::describe_user_scram_credentials_request::UserName;
use kafka_protocol::messages::{
    AlterClientQuotasRequest, AlterUserScramCredentialsRequest, DescribeClientQuotasRequest,
    DescribeUserScramCredentialsRequest,
};
use ottla_runtime::new_id;
use ottla_sasl::{ITERATIONS, SaltedPassword, ScramMechanism};

use super::{Admin, Refusal, owned, text};
use crate::{ClientError, Route};

/// Selects quota entities of one type.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum QuotaMatch {
    /// The entity with this name.
    Name(String),
    /// The default entity, whose quotas apply to every entity of this type that has no quota of its
    /// own.
    Default,
    /// Every entity that has a quota.
    Any,
}

/// The quotas of one entity, such as a user, or a client of a user.
#[derive(Clone, Debug, PartialEq)]
pub struct Quotas {
    /// The components that identify the entity, each as a type (`user`, `client-id`, `ip`) and a
    /// name. A name of `None` means the default entity of that type.
    pub entity: Vec<(String, Option<String>)>,
    /// The quotas by key.
    pub values: Vec<(String, f64)>,
}

/// The SCRAM credentials of a user.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ScramUser {
    /// The user name.
    pub name: String,
    /// The mechanism (1 is SHA-256, 2 is SHA-512) and iteration count of each credential, or the
    /// error for this user.
    pub credentials: Result<Vec<(i8, i32)>, Refusal>,
}

impl Admin {
    /// Returns the quotas of the entities that match `entity`: they have exactly the listed entity
    /// types (such as `user` or `client-id`), with matching names.
    ///
    /// # Errors
    /// No response was received. The inner error is the broker's rejection.
    pub async fn describe_quotas(
        &self,
        entity: &[(&str, QuotaMatch)],
    ) -> Result<Result<Vec<Quotas>, Refusal>, ClientError> {
        let components = entity.iter().map(|(kind, name)| {
            let (code, name) = match name {
                QuotaMatch::Name(name) => (0, Some(text(name))),
                QuotaMatch::Default => (1, None),
                QuotaMatch::Any => (2, None),
            };
            let component = ComponentData::default().with_entity_type(text(kind));
            component.with_match_type(code).with_match(name)
        });
        let request = DescribeClientQuotasRequest::default()
            .with_components(components.collect())
            .with_strict(true);
        let response = self.ask(Route::Any, request).await?;
        if let Err(refusal) = Refusal::check(response.error_code, response.error_message.as_ref()) {
            return Ok(Err(refusal));
        }
        let entries = response.entries.iter().flatten().map(|entry| Quotas {
            entity: entry
                .entity
                .iter()
                .map(|part| (owned(&part.entity_type), part.entity_name.as_ref().map(owned)))
                .collect(),
            values: entry.values.iter().map(|value| (owned(&value.key), value.value)).collect(),
        });
        Ok(Ok(entries.collect()))
    }

    /// Sets quotas of one entity. A value of `None` removes that quota.
    ///
    /// # Errors
    /// No response was received. The inner error is the broker's rejection.
    pub async fn alter_quotas(
        &self,
        entity: &[(&str, Option<&str>)],
        changes: &[(&str, Option<f64>)],
    ) -> Result<Result<(), Refusal>, ClientError> {
        let parts = entity.iter().map(|(kind, name)| {
            AlteredEntity::default().with_entity_type(text(kind)).with_entity_name(name.map(text))
        });
        let ops = changes.iter().map(|(key, value)| {
            OpData::default()
                .with_key(text(key))
                .with_value(value.unwrap_or_default())
                .with_remove(value.is_none())
        });
        let entry = AlteredEntry::default().with_entity(parts.collect()).with_ops(ops.collect());
        let request = AlterClientQuotasRequest::default().with_entries(vec![entry]);
        let response = self.ask(Route::Controller, request).await?;
        let mut entries = response.entries.iter();
        Ok(entries.try_for_each(|one| Refusal::check(one.error_code, one.error_message.as_ref())))
    }

    /// Returns the SCRAM credentials of these users, or of all users if `users` is empty.
    ///
    /// # Errors
    /// No response was received. The inner error is the broker's rejection.
    pub async fn describe_scram(
        &self,
        users: &[&str],
    ) -> Result<Result<Vec<ScramUser>, Refusal>, ClientError> {
        let users = users.iter().map(|user| UserName::default().with_name(text(user)));
        let request =
            DescribeUserScramCredentialsRequest::default().with_users(Some(users.collect()));
        let response = self.ask(Route::Any, request).await?;
        if let Err(refusal) = Refusal::check(response.error_code, response.error_message.as_ref()) {
            return Ok(Err(refusal));
        }
        let users = response.results.iter().map(|user| {
            let infos = user.credential_infos.iter();
            let infos = infos.map(|info| (info.mechanism, info.iterations)).collect();
            let refused = Refusal::check(user.error_code, user.error_message.as_ref());
            ScramUser { name: owned(&user.user), credentials: refused.map(|()| infos) }
        });
        Ok(Ok(users.collect()))
    }

    /// Creates or replaces a user's SCRAM credential for one mechanism (1 is SHA-256, 2 is
    /// SHA-512), with 4,096 to 16,384 iterations. The password is hashed on the calling thread,
    /// which takes some milliseconds. The hash suffices to log in, so send it only over TLS or a
    /// trusted network.
    ///
    /// # Errors
    /// No response was received. The inner error is the rejection of the change.
    pub async fn set_scram(
        &self,
        user: &str,
        mechanism: i8,
        password: &str,
        iterations: i32,
    ) -> Result<Result<(), Refusal>, ClientError> {
        let invalid = |error| Ok(Err(Refusal { error, message: None }));
        let Some(hash) = ScramMechanism::from_code(mechanism) else {
            return invalid(ResponseError::UnsupportedSaslMechanism);
        };
        if password.is_empty() || !ITERATIONS.contains(&iterations) {
            return invalid(ResponseError::UnacceptableCredential);
        }
        let salted = SaltedPassword::new(hash, password, new_id().as_bytes(), iterations);
        let upsertion = ScramCredentialUpsertion::default()
            .with_name(text(user))
            .with_mechanism(mechanism)
            .with_iterations(iterations)
            .with_salt(salted.salt.into())
            .with_salted_password(salted.hash.into());
        self.alter_scram(
            AlterUserScramCredentialsRequest::default().with_upsertions(vec![upsertion]),
        )
        .await
    }

    /// Deletes a user's SCRAM credentials for these mechanisms.
    ///
    /// # Errors
    /// No response was received. The inner error is the broker's rejection.
    pub async fn delete_scram(
        &self,
        user: &str,
        mechanisms: &[i8],
    ) -> Result<Result<(), Refusal>, ClientError> {
        let deletions = mechanisms.iter().map(|mechanism| {
            ScramCredentialDeletion::default().with_name(text(user)).with_mechanism(*mechanism)
        });
        let request =
            AlterUserScramCredentialsRequest::default().with_deletions(deletions.collect());
        self.alter_scram(request).await
    }

    async fn alter_scram(
        &self,
        request: AlterUserScramCredentialsRequest,
    ) -> Result<Result<(), Refusal>, ClientError> {
        let response = self.ask(Route::Controller, request).await?;
        let mut results = response.results.iter();
        Ok(results.try_for_each(|one| Refusal::check(one.error_code, one.error_message.as_ref())))
    }
}
