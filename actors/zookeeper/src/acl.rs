//! Znode ACLs with the schemes `world`, `digest`, `auth` and `ip`. A list that names another scheme
//! is refused, because nobody could authenticate for it.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;

use crate::protocol::{Acl, ErrorCode};

pub(crate) const READ: i32 = 1;
pub(crate) const WRITE: i32 = 2;
pub(crate) const CREATE: i32 = 4;
pub(crate) const DELETE: i32 = 8;
pub(crate) const ADMIN: i32 = 16;
const ALL: i32 = READ | WRITE | CREATE | DELETE | ADMIN;

/// The limits on the digest identities of one connection.
const MAX_IDENTITIES: usize = 64;
const MAX_CREDENTIAL_BYTES: usize = 4_096;
/// The limit on the entries of one list, before and after `auth` is resolved.
const MAX_ENTRIES: usize = 1_024;

/// The list that lets everybody do everything.
pub(crate) fn open() -> Arc<[Acl]> {
    [Acl { permissions: ALL, scheme: "world".to_owned(), id: "anyone".to_owned() }].into()
}

/// Who is at the other end of a connection.
#[derive(Clone, Debug)]
pub(crate) struct Principal {
    pub(crate) address: IpAddr,
    /// `user:hash` for each password that the client has presented.
    digests: BTreeSet<String>,
}

impl Principal {
    pub(crate) fn new(address: IpAddr) -> Self {
        Self { address: address.to_canonical(), digests: BTreeSet::new() }
    }

    /// Adds an identity. Any password is accepted: a wrong one just matches no ACL.
    pub(crate) fn authenticate(&mut self, scheme: &str, secret: &[u8]) -> Result<(), ErrorCode> {
        let is_bounded =
            self.digests.len() < MAX_IDENTITIES && secret.len() <= MAX_CREDENTIAL_BYTES;
        match scheme {
            "ip" => Ok(()),
            "digest" if is_bounded => {
                let user = secret.split(|byte| *byte == b':').next().unwrap_or_default();
                let hash = STANDARD.encode(sha1_smol::Sha1::from(secret).digest().bytes());
                self.digests.insert(format!("{}:{hash}", String::from_utf8_lossy(user)));
                Ok(())
            }
            _ => Err(ErrorCode::AuthFailed),
        }
    }

    /// Checks that `acl` grants any of `permissions`.
    pub(crate) fn check(&self, acl: &[Acl], permissions: i32) -> Result<(), ErrorCode> {
        let is_granted = acl.iter().any(|it| it.permissions & permissions != 0 && self.matches(it));
        is_granted.then_some(()).ok_or(ErrorCode::NoAuth)
    }

    fn matches(&self, entry: &Acl) -> bool {
        match (entry.scheme.as_str(), self.address) {
            ("world", _) => true,
            ("digest", _) => self.digests.contains(&entry.id),
            ("ip", IpAddr::V4(address)) => {
                subnet(&entry.id).is_some_and(|it| it.contains(&address))
            }
            _ => false,
        }
    }

    /// Validates a list to be stored, and replaces `auth` with this principal's identities.
    pub(crate) fn resolve(&self, requested: Vec<Acl>) -> Result<Arc<[Acl]>, ErrorCode> {
        let mut resolved = Vec::new();
        for entry in requested {
            match entry.scheme.as_str() {
                "world" if entry.id == "anyone" => resolved.push(entry),
                "digest" if entry.id.split(':').count() == 2 => resolved.push(entry),
                "ip" if subnet(&entry.id).is_some() => resolved.push(entry),
                "auth" if !self.digests.is_empty() => {
                    let digest = |id: &String| Acl {
                        permissions: entry.permissions,
                        scheme: "digest".to_owned(),
                        id: id.clone(),
                    };
                    resolved.extend(self.digests.iter().map(digest));
                }
                _ => return Err(ErrorCode::InvalidAcl),
            }
            if resolved.len() > MAX_ENTRIES {
                return Err(ErrorCode::InvalidAcl);
            }
        }
        let mut seen = BTreeSet::new();
        resolved.retain(|entry| seen.insert(entry.clone()));
        if resolved.is_empty() { Err(ErrorCode::InvalidAcl) } else { Ok(resolved.into()) }
    }

    /// The list as this principal may see it: only an administrator gets the password hashes.
    pub(crate) fn visible(&self, acl: &[Acl]) -> Vec<Acl> {
        let mut acl = acl.to_vec();
        if self.check(&acl, ADMIN).is_err() {
            for entry in acl.iter_mut().filter(|entry| entry.scheme == "digest") {
                entry.id = format!("{}:x", entry.id.split(':').next().unwrap_or_default());
            }
        }
        acl
    }
}

/// The id of an `ip` entry: an IPv4 address with an optional prefix length.
fn subnet(id: &str) -> Option<ipnet::Ipv4Net> {
    let (address, bits) = id.split_once('/').unwrap_or((id, "32"));
    ipnet::Ipv4Net::new(address.parse::<Ipv4Addr>().ok()?, bits.parse().ok()?).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(permissions: i32, scheme: &str, id: &str) -> Acl {
        Acl { permissions, scheme: scheme.to_owned(), id: id.to_owned() }
    }

    #[test]
    fn an_ip_entry_matches_its_subnet() {
        let principal = Principal::new("::ffff:10.1.2.3".parse().unwrap());
        let may_read = |id| principal.check(&[entry(READ, "ip", id)], READ).is_ok();
        assert!(["10.1.2.3", "10.1.0.0/16", "0.0.0.0/0"].into_iter().all(may_read));
        assert!(!["10.1.2.4", "10.2.0.0/16"].into_iter().any(may_read));
    }

    #[test]
    fn a_list_that_cannot_be_enforced_is_refused() {
        let principal = Principal::new(Ipv4Addr::LOCALHOST.into());
        let ids = [("sasl", "kafka"), ("world", "me"), ("ip", "1.2.3.4/33"), ("auth", "")];
        for (scheme, id) in ids {
            let list = vec![entry(READ, "world", "anyone"), entry(ALL, scheme, id)];
            assert_eq!(principal.resolve(list), Err(ErrorCode::InvalidAcl), "{scheme}");
        }
        assert_eq!(principal.resolve(Vec::new()), Err(ErrorCode::InvalidAcl));
    }

    #[test]
    fn only_an_administrator_sees_password_hashes() {
        let stranger = Principal::new(Ipv4Addr::LOCALHOST.into());
        let mut owner = stranger.clone();
        owner.authenticate("digest", b"super:test").unwrap();
        let acl = owner.resolve(vec![entry(ALL, "auth", "")]).unwrap();
        assert_eq!(
            owner.visible(&acl),
            [entry(ALL, "digest", "super:D/InIHSb7yEEbrWz8b9l71RjZJU=")]
        );
        assert_eq!(stranger.visible(&acl), [entry(ALL, "digest", "super:x")]);
        assert_eq!(stranger.check(&acl, READ), Err(ErrorCode::NoAuth));
    }
}
