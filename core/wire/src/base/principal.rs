//! The identity on whose behalf a request runs.

use std::fmt;
use std::sync::Arc;

use super::UserGroups;

const ANONYMOUS: &str = "User:ANONYMOUS";

/// An authenticated identity, written `Type:name` as in ACLs and `super.users`.
///
/// Whether it belongs to a node of the cluster is a separate flag that no name can set, so a user
/// cannot become a node by choosing a name.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Principal {
    /// `None` is the anonymous user, which then needs no allocation.
    text: Option<Arc<str>>,
    is_node: bool,
    groups: UserGroups,
}

impl Principal {
    /// `User:ANONYMOUS`: a peer that has not authenticated.
    pub const ANONYMOUS: Self = Self { text: None, is_node: false, groups: UserGroups::NONE };

    /// The principal `User:name`.
    #[must_use]
    pub fn user(name: &str) -> Self {
        Self::of(&format!("User:{name}"))
    }

    /// Parses `Type:name`; `None` if the type or the colon is missing.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        text.split_once(':').filter(|(kind, _)| !kind.is_empty()).map(|_| Self::of(text))
    }

    fn of(text: &str) -> Self {
        Self { text: (text != ANONYMOUS).then(|| text.into()), ..Self::ANONYMOUS }
    }

    /// The same identity as a member of `groups`.
    #[must_use]
    pub fn with_groups(self, groups: UserGroups) -> Self {
        Self { groups, ..self }
    }

    /// The groups whose ACLs apply too. Only single sign-on gives any.
    #[must_use]
    pub fn groups(&self) -> &UserGroups {
        &self.groups
    }

    /// The form for whatever acts for this principal later or on another node: `Type:name`, after
    /// `:groups:` if there are any. An earlier release cannot parse that, so it does not act
    /// without the groups, of which one may be denied.
    #[must_use]
    pub fn encode(&self) -> String {
        match self.groups.is_empty() {
            true => self.to_string(),
            false => format!(":{}:{self}", self.groups.encode()),
        }
    }

    /// Reads what [`Self::encode`] has written.
    #[must_use]
    pub fn decode(text: &str) -> Option<Self> {
        let Some(rest) = text.strip_prefix(':') else { return Self::parse(text) };
        let (groups, name) = rest.split_once(':')?;
        Some(Self::parse(name)?.with_groups(UserGroups::decode(groups)?))
    }

    /// The same identity as a node of the cluster, which no ACL or quota restricts.
    #[must_use]
    pub fn into_node(self) -> Self {
        Self { is_node: true, ..self }
    }

    /// Whether the peer has proved that it is a node of the cluster.
    #[must_use]
    pub fn is_node(&self) -> bool {
        self.is_node
    }

    /// Whether this is `User:ANONYMOUS`.
    #[must_use]
    pub fn is_anonymous(&self) -> bool {
        self.text.is_none()
    }

    /// `Type:name`.
    #[must_use]
    pub fn as_str(&self) -> &str {
        self.text.as_deref().unwrap_or(ANONYMOUS)
    }

    /// The part after the type.
    #[must_use]
    pub fn name(&self) -> &str {
        self.as_str().split_once(':').map_or("", |(_, name)| name)
    }
}

impl fmt::Display for Principal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_may_contain_colons_and_never_makes_a_node() {
        let parsed = Principal::parse("User:CN=a:b").unwrap();
        assert_eq!((parsed.name(), &parsed), ("CN=a:b", &Principal::user("CN=a:b")));
        assert_ne!(parsed, parsed.clone().into_node());
        assert_eq!(Principal::user("ANONYMOUS"), Principal::ANONYMOUS);
        assert_eq!((Principal::parse("alice"), Principal::parse(":alice")), (None, None));
    }

    #[test]
    fn only_the_encoded_form_has_groups_and_it_is_no_name() {
        let alone = Principal::user("a:b c");
        let member = alone.clone().with_groups(UserGroups::named(&["support"]).unwrap());
        assert_eq!([alone.encode(), member.to_string()], ["User:a:b c"; 2]);
        assert_eq!(Principal::parse(&member.encode()), None);
        for principal in [alone, member] {
            assert_eq!(Principal::decode(&principal.encode()), Some(principal));
        }
    }
}
