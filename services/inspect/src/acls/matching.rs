//! Finds the ACLs that match nothing. A broker accepts them, as Kafka's does, so such a denial
//! would be listed like any other and protect nothing.

use std::net::IpAddr;

use ottla_metadata::acl::{Acl, Operation, PatternType, ResourceKind};
use ottla_metadata::validate_topic_name;

use crate::Error;

/// The name of the obstacle to an ACL that can match nothing.
pub const MATCHES_NOTHING: &str = "matches-nothing";

/// Fails with [`MATCHES_NOTHING`] at the first such ACL.
pub fn check_matchable<'a>(
    acls: impl IntoIterator<Item = &'a Acl>,
    ignored: &[&str],
) -> Result<(), Error> {
    let Some(why) = acls.into_iter().find_map(why_unmatchable) else { return Ok(()) };
    Error::obstacle(MATCHES_NOTHING, format!("this ACL would match nothing: {why}"), ignored)
}

/// Why no request would match `acl`. Names that are possible, but far more likely a slip, count
/// too.
pub fn why_unmatchable(acl: &Acl) -> Option<String> {
    principal(&acl.principal).or_else(|| host(acl)).or_else(|| name(acl)).or_else(|| operation(acl))
}

fn principal(text: &str) -> Option<String> {
    let why = match text.split_once(':') {
        Some(("User", "*")) => return None,
        Some(("User" | "Group", "")) => "lacks a name",
        Some(("User" | "Group", name)) if name.ends_with('*') => {
            "is compared exactly, and only User:* is a wildcard"
        }
        Some(("User" | "Group", name)) => invisible(name)?,
        _ => "starts with neither User: nor Group:",
    };
    Some(format!("the principal {text:?} {why}"))
}

fn host(acl: &Acl) -> Option<String> {
    let is_nobody = acl.host.parse().is_ok_and(|address: IpAddr| address.is_unspecified());
    (is_nobody || !acl.has_usable_host())
        .then(|| format!("the host {:?} is not a client's IP address, a CIDR block or *", acl.host))
}

fn name(acl: &Acl) -> Option<String> {
    let (name, is_prefix) = (&acl.name, acl.pattern == PatternType::Prefixed);
    let why = match name.strip_suffix('*') {
        Some("") if !is_prefix => return None,
        Some("") => "covers all names only as a literal name, not as a prefix".to_owned(),
        Some(start) => format!("is no wildcard: use the prefix {start:?}"),
        None if acl.kind == ResourceKind::Topic && invisible(name).is_none() => {
            let is_start = is_prefix && validate_topic_name(&format!("{name}a")).is_ok();
            validate_topic_name(name).err().filter(|_| !is_start)?;
            "cannot be a topic's, which has up to 249 letters, digits and ._-".to_owned()
        }
        None => invisible(name)?.to_owned(),
    };
    Some(format!("the name {name:?} {why}"))
}

fn invisible(name: &str) -> Option<&'static str> {
    let has_any = name != name.trim() || name.contains(char::is_control);
    has_any.then_some("starts or ends with a space, or has a control character")
}

fn operation(&Acl { kind, operation, .. }: &Acl) -> Option<String> {
    // Delete on the cluster allows the deletion of any topic, although Kafka's tool lacks it.
    let applies = operation == Operation::All
        || kind.operations().contains(&operation)
        || (kind, operation) == (ResourceKind::Cluster, Operation::Delete);
    (!applies).then(|| format!("no request needs {operation} on a {kind}"))
}

#[cfg(test)]
mod tests {
    use ottla_metadata::acl::Permission;

    use super::*;

    /// Reads `principal|host|operation|kind|pattern|name`.
    fn acl(text: &str) -> Acl {
        let fields: Vec<_> = text.split('|').collect();
        Acl {
            principal: fields[0].to_owned(),
            host: fields[1].to_owned(),
            operation: Operation::from_name(fields[2]).unwrap(),
            kind: ResourceKind::from_name(fields[3]).unwrap(),
            pattern: PatternType::from_name(fields[4]).unwrap(),
            name: fields[5].to_owned(),
            permission: Permission::Deny,
        }
    }

    #[test]
    fn a_slip_in_any_field_is_an_obstacle() {
        for text in [
            "User:a|*|Read|Topic|Literal|eu-pay*",
            "User:a|*|Read|Topic|Prefixed|eu-pay*",
            "User:a|*|Read|Topic|Prefixed|*",
            "User:a|*|Read|Topic|Literal|eu-*-pay",
            "User:a|*|Read|Topic|Literal|a,b",
            "User:a|*|Read|Topic|Literal|orders ",
            "User:a|*|Read|Group|Literal|eu-*",
            "User:a|*|Read|Group|Prefixed| eu",
            "User:a|*|Write|Group|Literal|g",
            "User:a |*|Read|Topic|Literal|t",
            "User: a|*|Read|Topic|Literal|t",
            "user:a|*|Read|Topic|Literal|t",
            "User:|*|Read|Topic|Literal|t",
            "User:app-*|*|Read|Topic|Literal|t",
            "Group:*|*|Read|Topic|Literal|t",
            "User:a|localhost|Read|Topic|Literal|t",
            "User:a|0.0.0.0|Read|Topic|Literal|t",
            "User:a|10.0.0.*|Read|Topic|Literal|t",
        ] {
            assert!(check_matchable([&acl(text)], &["other"]).is_err(), "{text}");
            check_matchable([&acl(text)], &["matches-nothing"]).unwrap();
        }
    }

    #[test]
    fn unusual_acls_that_can_match_pass() {
        for text in [
            "User:*|*|All|Topic|Literal|*",
            "User:CN=*.example.org,O=A B|::1|Read|Topic|Prefixed|.",
            "Group:Sales team|0.0.0.0/0|Read|Group|Literal|a b/ü",
            "User:a|10.0.0.1|Delete|Cluster|Literal|kafka-cluster",
        ] {
            assert_eq!(why_unmatchable(&acl(text)), None, "{text}");
        }
    }
}
