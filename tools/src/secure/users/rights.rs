//! The ACLs of one user, in the options and the output of the command.

use std::collections::BTreeSet;

use ottla_client::Admin;
use ottla_inspect::acls::grants;
use ottla_inspect::users::{UserRights, word};
use ottla_metadata::acl::Acl;

use crate::kit::{ParsedArgs, Stop};

/// The ACLs that the options ask for.
pub(super) fn requested(given: &ParsedArgs, user: &str) -> Result<Vec<Acl>, Stop> {
    let names = |option: &'static str| -> Vec<String> {
        given.values(option).into_iter().map(str::to_owned).collect()
    };
    let rights = UserRights {
        produce: names("produce"),
        consume: names("consume"),
        groups: names("group"),
        transactional_ids: names("transactional-id"),
    };
    Ok(rights.acls(user, &given.values("ignore"))?)
}

/// The ACLs that allow `user` something, except those whose removal may open a resource to all.
pub(super) async fn revocable(admin: &Admin, user: &str) -> Result<BTreeSet<Acl>, Stop> {
    let grants = grants(admin, user).await?;
    for acl in grants.kept {
        eprintln!(
            "WARN keeping {}: allow.everyone.if.no.acl.found would open a resource without \
             ACLs to all; to remove it, run `ottla acls --remove {}`",
            word(&acl),
            acl.options()
        );
    }
    Ok(grants.revocable)
}

pub(super) fn summary(rights: &[String], is_super_user: bool) -> String {
    match rights {
        _ if is_super_user => "all, as a super user".to_owned(),
        [] => "none; see ottla acls".to_owned(),
        _ => rights.join(", "),
    }
}
