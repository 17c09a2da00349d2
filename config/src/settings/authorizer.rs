//! The settings of the authorizer, which checks requests against the ACLs.

use std::collections::BTreeSet;

use super::Settings;
use crate::error::SettingError;
use crate::values::Values;

const CLASS: &str = "authorizer.class.name";
const SUPER_USERS: &str = "super.users";
const ALLOW_IF_NO_ACL: &str = "allow.everyone.if.no.acl.found";
const ALLOW_ZOOKEEPER: &str = "ottla.zookeeper.allow.unauthorized.writes";

/// Kafka's authorizers, which all give the same decisions and differ in where they store the ACLs.
const CLASSES: [&str; 3] = [
    AuthorizerSettings::CLASS_NAME,
    "kafka.security.authorizer.AclAuthorizer",
    "kafka.security.auth.SimpleAclAuthorizer",
];

/// The settings of the built-in authorizer.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct AuthorizerSettings {
    /// `super.users`: the principals, as `Type:name`, that no ACL restricts.
    pub super_users: BTreeSet<String>,
    /// `allow.everyone.if.no.acl.found`.
    pub allow_if_no_acl: bool,
}

impl AuthorizerSettings {
    /// The value of `authorizer.class.name` that turns the authorizer on.
    pub const CLASS_NAME: &str = "org.apache.kafka.metadata.authorizer.StandardAuthorizer";

    pub(super) fn of(values: &Values) -> Result<Option<Self>, SettingError> {
        if text(values, CLASS).is_empty() {
            return Ok(None);
        }
        let users = text(values, SUPER_USERS).split(';').map(str::trim).filter(|it| !it.is_empty());
        let super_users: BTreeSet<String> = users.map(str::to_owned).collect();
        if let Some(user) = super_users.iter().find(|user| !user.contains(':')) {
            let expected = format!("principals such as User:{user}, separated by semicolons");
            return Err(SettingError::invalid(SUPER_USERS, text(values, SUPER_USERS), expected));
        }
        let connect = text(values, "zookeeper.connect");
        if !connect.is_empty() && !values.read::<bool>(ALLOW_ZOOKEEPER)? {
            let reason = format!(
                "anybody who can write to ZooKeeper could create, change and delete topics \
                 without passing the authorizer; restrict access to ZooKeeper and set \
                 {ALLOW_ZOOKEEPER}=true or, unless this is a takeover from Kafka, remove \
                 zookeeper.connect"
            );
            return Err(SettingError::conflict("zookeeper.connect", connect, reason));
        }
        Ok(Some(Self { super_users, allow_if_no_acl: values.read(ALLOW_IF_NO_ACL)? }))
    }
}

impl Settings {
    /// Whether `authorizer.class.name` is missing, as opposed to set or explicitly empty.
    #[doc(hidden)]
    #[must_use]
    pub fn omits_authorizer(&self) -> bool {
        self.authorizer.is_none() && self.values.given(CLASS).is_none()
    }
}

fn text<'a>(values: &'a Values, key: &str) -> &'a str {
    values.text(key).unwrap_or_default().trim()
}

/// An error for each authorizer that would not be in force: a foreign class, or one that is named
/// for a single listener.
pub(super) fn unsupported_authorizers(values: &Values) -> impl Iterator<Item = SettingError> {
    let named =
        values.every().filter(|(key, text)| key.ends_with(CLASS) && !text.trim().is_empty());
    named.filter_map(|(key, text)| match super::definition_of(key)? {
        (None, _) if CLASSES.contains(&text.trim()) => None,
        (None, _) => {
            let class = AuthorizerSettings::CLASS_NAME;
            let expected = format!("{class}, which is built in: Ottla runs no Java classes");
            Some(SettingError::invalid(key, text, expected))
        }
        (Some(_), _) => {
            let reason = format!("one authorizer serves all listeners; set {CLASS} instead");
            Some(SettingError::conflict(key, text, reason))
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const ON: (&str, &str) = (CLASS, AuthorizerSettings::CLASS_NAME);

    fn rejected_key(pairs: &[(&str, &str)]) -> String {
        Settings::with(pairs.iter().copied()).unwrap_err().key().unwrap().to_owned()
    }

    #[test]
    fn super_users_are_split_at_semicolons_only() {
        let settings = Settings::with([ON, (SUPER_USERS, "User:CN=a,O=b; User:c;")]).unwrap();
        let authorizer = settings.authorizer.unwrap();
        assert_eq!(Vec::from_iter(authorizer.super_users), ["User:CN=a,O=b", "User:c"]);
        assert!(!authorizer.allow_if_no_acl);
        assert_eq!(rejected_key(&[ON, (SUPER_USERS, "admin")]), SUPER_USERS);
    }

    #[test]
    fn an_authorizer_that_would_not_be_in_force_is_rejected() {
        assert_eq!(rejected_key(&[(CLASS, "com.example.Authorizer")]), CLASS);
        let of_listener = format!("listener.name.plaintext.{CLASS}");
        assert_eq!(rejected_key(&[(&of_listener, ON.1)]), of_listener);
    }

    #[test]
    fn zookeeper_beside_an_authorizer_must_be_allowed() {
        let zookeeper = ("zookeeper.connect", "zk:1");
        assert_eq!(rejected_key(&[ON, zookeeper]), zookeeper.0);
        Settings::with([ON, zookeeper, (ALLOW_ZOOKEEPER, "true")]).unwrap();
    }
}
