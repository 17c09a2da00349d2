//! SCRAM users and ACLs.

use std::collections::BTreeMap;
use std::path::Path;

use kafka_protocol::error::ResponseError;
use ottla_client::admin::Refusal;
use ottla_metadata::acl::{
    Acl, AclFilter, Operation, PatternType, Permission, Resource, ResourceKind,
};
use ottla_sasl::{ITERATIONS, ScramMechanism};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::{Viewer, optional};
use crate::users::{self, ClientFiles, UserRights};
use crate::{Error, acls};

/// A SCRAM user.
#[derive(Debug, Serialize, ToSchema)]
pub struct User {
    name: String,
    mechanisms: Vec<&'static str>,
}

/// The rights of a new user, and what its client files say.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct UserSetup {
    #[serde(default)]
    rights: UserRights,
    /// Where its clients connect, as `SASL_SSL://host:port`.
    pub listener: String,
    /// By default, `SCRAM-SHA-512`.
    mechanism: Option<String>,
    /// The path of the CA's PEM file on the clients' machines. By default, the files contain the
    /// listener's CA if the broker has it, and otherwise the system's CAs apply.
    ca_path: Option<String>,
}

/// A user with a new password, which is not shown again.
#[derive(Serialize, ToSchema)]
pub struct AddedUser {
    password: String,
    rights: Vec<String>,
    super_user: bool,
    warnings: Vec<String>,
    /// The contents of the client files, by name.
    files: BTreeMap<String, String>,
}

impl UserSetup {
    fn mechanism(&self) -> Result<ScramMechanism, Error> {
        let named = self.mechanism.as_deref();
        let found = named.map_or(Some(ScramMechanism::Sha512), ScramMechanism::from_name);
        found.ok_or_else(|| Error::Invalid("unknown mechanism".to_owned()))
    }

    /// `authority` is the listener's CA in PEM.
    fn files(
        &self,
        user: &str,
        password: &str,
        authority: Option<String>,
    ) -> Result<BTreeMap<String, String>, Error> {
        let (protocol, bootstrap) = self.listener.split_once("://").unwrap_or_default();
        if !matches!(protocol, "SASL_SSL" | "SASL_PLAINTEXT") || !bootstrap.contains(':') {
            let why = "a user logs in with SASL: expected SASL_SSL://host:port";
            return Err(Error::Invalid(why.to_owned()));
        }
        let authority = authority.filter(|_| protocol == "SASL_SSL" && self.ca_path.is_none());
        // librdkafka's file cannot hold a certificate, so it names a third file.
        let ca_file = authority.map(|pem| (format!("{user}.ca.crt"), pem));
        let mut java_trust = Vec::new();
        java_trust.extend(self.ca_path.clone().map(|path| ("ssl.truststore.location", path)));
        java_trust.extend(ca_file.clone().map(|(_, pem)| ("ssl.truststore.certificates", pem)));
        if !java_trust.is_empty() {
            java_trust.push(("ssl.truststore.type", "PEM".to_owned()));
        }
        let files = ClientFiles {
            bootstrap,
            protocol,
            mechanism: self.mechanism()?,
            user,
            password,
            java_trust: &java_trust,
            ca_path: self.ca_path.as_ref().or(ca_file.as_ref().map(|it| &it.0)).map(Path::new),
        };
        let names = files.paths(Path::new("")).map(|path| path.display().to_string());
        let texts = files.texts();
        Ok(names.into_iter().zip(texts).chain(ca_file).collect())
    }
}

/// What is left of a deleted user.
#[derive(Debug, Serialize, ToSchema)]
pub struct DeletedUser {
    /// Its grants that stay, because their removal could open a resource to everyone.
    kept_acls: Vec<AclEntry>,
}

/// An ACL, in the words of Kafka's tools.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct AclEntry {
    principal: String,
    host: String,
    /// `Allow` or `Deny`.
    permission: String,
    /// `Read`, `Write`, `Describe` and so on.
    operation: String,
    /// `Topic`, `Group`, `Cluster` or `TransactionalId`.
    resource_type: String,
    /// `Literal` or `Prefixed`.
    pattern_type: String,
    resource_name: String,
}

/// The ACLs of a cluster.
#[derive(Debug, Default, Serialize, ToSchema)]
pub struct AclList {
    /// Whether the cluster has an authorizer.
    enabled: bool,
    /// `allow.everyone.if.no.acl.found`, if the caller may read it.
    allow_if_no_acl: Option<bool>,
    /// `super.users`, if the caller may read it.
    super_users: Option<Vec<String>>,
    acls: Vec<AclEntry>,
}

impl From<Acl> for AclEntry {
    fn from(acl: Acl) -> Self {
        Self {
            principal: acl.principal,
            host: acl.host,
            permission: acl.permission.to_string(),
            operation: acl.operation.to_string(),
            resource_type: acl.kind.to_string(),
            pattern_type: acl.pattern.to_string(),
            resource_name: acl.name,
        }
    }
}

impl TryFrom<AclEntry> for Acl {
    type Error = Error;

    fn try_from(entry: AclEntry) -> Result<Self, Error> {
        let unknown = |field: &str| Error::Invalid(format!("unknown {field}"));
        Ok(Self {
            kind: ResourceKind::from_name(&entry.resource_type)
                .ok_or_else(|| unknown("resource_type"))?,
            pattern: PatternType::from_name(&entry.pattern_type)
                .ok_or_else(|| unknown("pattern_type"))?,
            operation: Operation::from_name(&entry.operation)
                .ok_or_else(|| unknown("operation"))?,
            permission: Permission::from_name(&entry.permission)
                .ok_or_else(|| unknown("permission"))?,
            name: entry.resource_name,
            principal: entry.principal,
            host: entry.host,
        })
    }
}

impl Viewer {
    /// Lists all ACLs.
    pub async fn acls(&self) -> Result<AclList, Error> {
        let all = match acls::describe(&self.admin, &[AclFilter::default()]).await {
            Err(Error::AclRefused(it)) if it.error == ResponseError::SecurityDisabled => {
                return Ok(AclList::default());
            }
            described => described?,
        };
        let settings = match (self.may)(Operation::DescribeConfigs, Resource::CLUSTER) {
            true => optional(acls::authorizer(&self.admin)).await,
            false => None,
        };
        Ok(AclList {
            enabled: true,
            allow_if_no_acl: settings.as_ref().map(|it| it.allow_if_no_acl),
            super_users: settings
                .map(|it| it.super_users.into_iter().filter(|it| !it.is_empty()).collect()),
            acls: all.into_iter().map(AclEntry::from).collect(),
        })
    }

    /// Lists the SCRAM users.
    pub async fn users(&self) -> Result<Vec<User>, Error> {
        let users = self.admin.describe_scram(&[]).await??.into_iter().map(|user| {
            let codes = user.credentials.into_iter().flatten().map(|(code, _)| code);
            let mechanisms = codes.filter_map(ScramMechanism::from_code).map(ScramMechanism::name);
            User { name: user.name, mechanisms: mechanisms.collect() }
        });
        Ok(users.collect())
    }

    /// Creates a user with a credential for each SCRAM mechanism.
    pub async fn create_user(&self, name: &str, password: &str) -> Result<(), Error> {
        // Clients that have not logged in have this name.
        if name == "ANONYMOUS" {
            return Err(Error::Invalid("a user cannot be called ANONYMOUS".to_owned()));
        }
        self.require_absent(name).await?;
        let credentials = ScramMechanism::ALL.map(|it| (it.code(), *ITERATIONS.start()));
        self.set_credentials(name, password, &credentials).await
    }

    /// Creates a user with rights, a random password and client files, as `ottla users add` does.
    /// `authority` is the listener's CA in PEM.
    pub async fn add_user(
        &self,
        name: &str,
        setup: &UserSetup,
        authority: Option<String>,
        ignored: &[&str],
    ) -> Result<AddedUser, Error> {
        users::check_name(name)?;
        let password = users::new_password();
        let files = setup.files(name, &password, authority)?;
        let wanted = setup.rights.acls(name, ignored)?;
        self.require_absent(name).await?;
        if !setup.rights.consume.is_empty() && setup.rights.groups.is_empty() {
            users::check_default_group(&self.admin, name).await?;
        }
        let granted = users::grant(&self.admin, name, wanted).await?;
        if let Err(error) = self.create_user(name, &password).await {
            granted.undo(&self.admin).await?;
            return Err(error);
        }
        Ok(AddedUser {
            password,
            rights: granted.rights,
            super_user: granted.is_super_user,
            warnings: granted.warnings,
            files,
        })
    }

    /// Gives a user a new random password and client files, as `ottla users password` does.
    pub async fn renew_user(
        &self,
        name: &str,
        setup: &UserSetup,
        authority: Option<String>,
    ) -> Result<AddedUser, Error> {
        users::check_name(name)?;
        if setup.rights != UserRights::default() {
            return Err(Error::Invalid("new client files change no rights: add ACLs".to_owned()));
        }
        let (password, wanted) = (users::new_password(), setup.mechanism()?.code());
        let files = setup.files(name, &password, authority)?;
        let mut credentials = self.credentials(name).await?;
        if credentials.iter().all(|(mechanism, _)| *mechanism != wanted) {
            credentials.push((wanted, *ITERATIONS.start()));
        }
        let kept = users::grant(&self.admin, name, Vec::new()).await?;
        self.set_credentials(name, &password, &credentials).await?;
        let (rights, super_user, warnings) = (kept.rights, kept.is_super_user, kept.warnings);
        Ok(AddedUser { password, rights, super_user, warnings, files })
    }

    async fn require_absent(&self, name: &str) -> Result<(), Error> {
        match self.credentials(name).await {
            Err(Error::NotFound(_)) => Ok(()),
            Err(error) => Err(error),
            Ok(_) => {
                let message = Some(format!("the user {name} exists"));
                Err(Refusal { error: ResponseError::DuplicateResource, message }.into())
            }
        }
    }

    /// Changes the password of all credentials of a user.
    pub async fn change_password(&self, name: &str, password: &str) -> Result<(), Error> {
        self.set_credentials(name, password, &self.credentials(name).await?).await
    }

    /// Deletes a user and its grants. The credentials go first: the broker refuses that for the
    /// nodes' own user, which must then keep its ACLs.
    pub async fn delete_user(&self, name: &str) -> Result<DeletedUser, Error> {
        let grants = acls::grants(&self.admin, name).await?;
        for (mechanism, _) in self.credentials(name).await? {
            self.admin.delete_scram(name, &[mechanism]).await??;
        }
        if !grants.revocable.is_empty() {
            acls::delete(&self.admin, &acls::filters(&grants.revocable)).await?;
        }
        Ok(DeletedUser { kept_acls: grants.kept.into_iter().map(AclEntry::from).collect() })
    }

    /// The mechanism and iteration count of each credential of an existing user.
    async fn credentials(&self, name: &str) -> Result<Vec<(i8, i32)>, Error> {
        match self.admin.describe_scram(&[name]).await??.pop().map(|user| user.credentials) {
            Some(Ok(all)) if !all.is_empty() => Ok(all),
            Some(Err(it)) if it.error != ResponseError::ResourceNotFound => Err(it.into()),
            _ => Err(Error::NotFound(format!("there is no SCRAM user {name}"))),
        }
    }

    async fn set_credentials(
        &self,
        name: &str,
        password: &str,
        credentials: &[(i8, i32)],
    ) -> Result<(), Error> {
        if password.is_empty() {
            return Err(Error::Invalid("the password is empty".to_owned()));
        }
        for (mechanism, iterations) in credentials {
            self.admin.set_scram(name, *mechanism, password, *iterations).await??;
        }
        Ok(())
    }
}
