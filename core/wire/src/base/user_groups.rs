//! The groups that an identity provider has put a user in, which ACLs name as `Group:name`.
//!
//! They travel in a browser's cookies, which hold less than 8 KiB in all. So a group is kept as a
//! digest of its name, and the limit on their number does not depend on the names.

use std::sync::Arc;

use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD as BASE64;
use ring::digest::{SHA256, digest};

/// Finding another name with the digest of a given one takes 2^80 attempts.
const DIGEST_BYTES: usize = 10;

/// Stands for the name of one group.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct GroupDigest([u8; DIGEST_BYTES]);

impl GroupDigest {
    /// What precedes the name of a group in an ACL.
    pub const PRINCIPAL_PREFIX: &str = "Group:";

    fn of(name: &str) -> Self {
        let hash = digest(&SHA256, name.as_bytes());
        Self(*hash.as_ref().first_chunk().expect("SHA-256 has 32 bytes"))
    }

    /// The group that `principal` names, if it has the form `Group:name`.
    #[must_use]
    pub fn of_principal(principal: &str) -> Option<Self> {
        principal.strip_prefix(Self::PRINCIPAL_PREFIX).map(Self::of)
    }
}

/// The groups of one user, sorted. The empty set needs no allocation.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct UserGroups(Option<Arc<[GroupDigest]>>);

impl UserGroups {
    /// No group.
    pub const NONE: Self = Self(None);
    /// The most groups of one user.
    pub const MAX: usize = 500;

    /// The groups with these names; `None` if there are more than [`Self::MAX`].
    #[must_use]
    pub fn named(names: &[&str]) -> Option<Self> {
        Self::of(names.iter().map(|name| GroupDigest::of(name)).collect())
    }

    fn of(mut all: Vec<GroupDigest>) -> Option<Self> {
        all.sort_unstable();
        all.dedup();
        (all.len() <= Self::MAX).then(|| Self((!all.is_empty()).then(|| all.into())))
    }

    fn digests(&self) -> &[GroupDigest] {
        self.0.as_deref().unwrap_or_default()
    }

    /// The number of groups.
    #[must_use]
    pub fn len(&self) -> usize {
        self.digests().len()
    }

    /// Whether there is no group.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_none()
    }

    /// Whether `group` is one of them.
    #[must_use]
    pub fn contains(&self, group: GroupDigest) -> bool {
        self.digests().binary_search(&group).is_ok()
    }

    /// The form for cookies, other nodes and storage, in base64url. It is empty without groups.
    #[must_use]
    pub fn encode(&self) -> String {
        BASE64.encode(Vec::from_iter(self.digests().iter().flat_map(|it| it.0)))
    }

    /// Reads what [`Self::encode`] has written.
    #[must_use]
    pub fn decode(text: &str) -> Option<Self> {
        let bytes = BASE64.decode(text).ok()?;
        let digests = bytes.chunks(DIGEST_BYTES).map(|it| it.try_into().ok().map(GroupDigest));
        Self::of(digests.collect::<Option<_>>()?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_stored_form_is_stable_and_a_damaged_one_is_rejected() {
        let groups = UserGroups::named(&["abc", "abc"]).unwrap();
        assert_eq!(groups.encode(), "ungWv48Bz-pBQQ");
        assert_eq!(UserGroups::decode("ungWv48Bz-pBQQ"), Some(groups));
        assert_eq!(UserGroups::decode(""), Some(UserGroups::NONE));
        assert_eq!(UserGroups::decode("ungWv48Bz-pB"), None);
    }
}
