//! Reads a user's groups from the claims of a token or of the provider's user info.
//!
//! An ACL may deny something to any one group, so a list that is not whole is refused, never cut.

use ottla_wire::base::UserGroups;
use serde_json::Value;

use super::token::one_or_several;
use super::{IdTokenError, IdTokenRules};

impl IdTokenRules {
    /// The groups in `claims`, which are none unless a claim is configured. `None` if that claim is
    /// absent.
    ///
    /// # Errors
    /// The claim is no list of names, is too long, or was withheld by the provider.
    pub fn groups(&self, claims: &Value) -> Result<Option<UserGroups>, IdTokenError> {
        let Some(name) = &self.groups_claim else { return Ok(Some(UserGroups::NONE)) };
        let invalid = IdTokenError::Invalid;
        // Auth0's names are URLs, so a dot means nesting only if no claim has the whole name.
        let nested = || name.split('.').try_fold(claims, |outer, part| outer.get(part));
        let Some(claim) = claims.get(name).or_else(nested).filter(|it| !it.is_null()) else {
            // Entra ID leaves one of these in place of more than 200 groups.
            let is_withheld = claims.get("_claim_names").is_some_and(|it| it.get(name).is_some())
                || name == "groups" && claims.get("hasgroups").is_some();
            if is_withheld {
                return Err(invalid(format!(
                    "the provider has left out the {name} claim, as it does for too many groups: \
                     have it send only those that are assigned to this application"
                )));
            }
            return Ok(None);
        };
        let names: Option<Vec<_>> = one_or_several(claim).iter().map(Value::as_str).collect();
        let names =
            names.ok_or_else(|| invalid(format!("the {name} claim is no list of names")))?;
        UserGroups::named(&names).map(Some).ok_or_else(|| {
            invalid(format!(
                "the {name} claim lists {} groups, and the limit is {}: have the provider send \
                 only those that ACLs name",
                names.len(),
                UserGroups::MAX
            ))
        })
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::testing::id_token_rules;

    fn count(name: &str, claims: &Value) -> Result<Option<usize>, String> {
        let rules = IdTokenRules { groups_claim: Some(name.into()), ..id_token_rules() };
        rules.groups(claims).map(|it| it.map(|it| it.len())).map_err(|it| it.to_string())
    }

    fn member_of(count: usize) -> Value {
        json!({"groups": Vec::from_iter((0..count).map(|it| it.to_string()))})
    }

    #[test]
    fn a_claim_is_a_list_or_one_name_and_may_be_nested() {
        for (name, claims, expected) in [
            ("groups", member_of(UserGroups::MAX), Some(UserGroups::MAX)),
            ("groups", member_of(0), Some(0)),
            ("groups", json!({"groups": "a,b c"}), Some(1)),
            ("groups", json!({"groups": null, "roles": ["a"]}), None),
            ("realm_access.roles", json!({"realm_access": {"roles": ["a", "b"]}}), Some(2)),
            ("https://example.com/roles", json!({"https://example.com/roles": ["a"]}), Some(1)),
        ] {
            assert_eq!(count(name, &claims), Ok(expected), "{claims}");
        }
    }

    #[test]
    fn a_list_that_is_not_whole_is_refused_unless_groups_are_off() {
        for (claims, expected) in [
            (member_of(UserGroups::MAX + 1), "501 groups, and the limit is 500"),
            (json!({"groups": ["a", 7]}), "no list of names"),
            (json!({"_claim_names": {"groups": "src1"}}), "left out"),
            (json!({"hasgroups": true}), "left out"),
        ] {
            assert!(count("groups", &claims).unwrap_err().contains(expected), "{claims}");
            assert_eq!(id_token_rules().groups(&claims), Ok(Some(UserGroups::NONE)));
        }
    }
}
