//! `acls --explain`: runs the broker's own decision on the cluster's ACLs, and names its reason.

use std::net::{IpAddr, Ipv4Addr};

use ottla_client::{Admin, admin};
use ottla_inspect::acls::{self, ALLOW_IF_NO_ACL, SUPER_USERS, authorizer};
use ottla_metadata::acl::{
    AclFilter, Acls, Authorizer, Denial, Operation, PatternFilter, Resource, ResourceKind, Subject,
    Verdict,
};
use ottla_metadata::{SCHEMAS, is_own_registry};
use ottla_wire::base::{GroupDigest, Principal};
use serde_json::{Value, json};

use super::options::{self, Target};
use crate::kit::{Out, ParsedArgs, Stop, block_on};

/// One operation to explain.
struct Question {
    operation: Operation,
    target: Target,
}

/// Reads the principal, operations and resources from options, or from `USER OPERATION TOPIC`.
fn questions(given: &ParsedArgs) -> Result<(Principal, Vec<Question>), Stop> {
    let mut words = given.positional().iter().map(String::as_str);
    let missing = || given.usage("--explain needs a user and a resource: USER OPERATION TOPIC");
    let user = given.value("principal")?.or_else(|| words.next()).ok_or_else(missing)?;
    let names = match given.has("operation") {
        true => given.values("operation"),
        false => vec![words.next().unwrap_or("All")],
    };
    let mut targets = options::targets(given)?;
    let (kind, pattern) = (ResourceKind::Topic, PatternFilter::Match);
    targets.extend(words.map(|name| Target { kind, name: name.to_owned(), pattern }));
    let mut questions = Vec::new();
    for target in targets {
        let mut operations = options::operations(given, &names, target.kind)?;
        if operations.contains(&Operation::All) {
            operations = target.kind.operations().to_vec();
        }
        let question =
            |operation| Question { operation, target: Target { pattern, ..target.clone() } };
        questions.extend(operations.into_iter().map(question));
    }
    let principal = Principal::parse(user).unwrap_or_else(|| Principal::user(user));
    if questions.is_empty() { Err(missing()) } else { Ok((principal, questions)) }
}

pub(super) fn run(given: &ParsedArgs, out: &mut Out) -> Result<(), Stop> {
    let (principal, questions) = questions(given)?;
    let host = given.value("host")?.map(str::parse::<IpAddr>).transpose();
    let host = host.map_err(|_| given.usage("--host takes an IP address"))?;
    let subject =
        Subject { principal: &principal, host: host.unwrap_or(Ipv4Addr::UNSPECIFIED.into()) };
    block_on(async {
        let admin = given.admin()?;
        let mut filters: Vec<_> = questions.iter().map(|it| it.target.filter()).collect();
        filters.dedup();
        let names_registry = questions.iter().any(|it| it.target.name == SCHEMAS);
        let is_own = names_registry && has_own_registry(&admin).await?;
        if is_own {
            filters.push(AclFilter { kind: Some(ResourceKind::Cluster), ..AclFilter::default() });
        }
        let acls = acls::describe(&admin, &filters).await?;
        if host.is_none() && acls.iter().any(|acl| acl.host != "*") {
            eprintln!("WARN some ACLs apply only to certain hosts: pass --host to include them");
        }
        let is_group = |name: &str| name.starts_with(GroupDigest::PRINCIPAL_PREFIX);
        if !is_group(principal.as_str()) && acls.iter().any(|acl| is_group(&acl.principal)) {
            eprintln!(
                "WARN some ACLs are for groups of single sign-on, which are left out: explain \
                 Group:NAME for each group of this user"
            );
        }
        let authorizer = authorizer(&admin).await?.unwrap_or_else(|| {
            eprintln!(
                "WARN cannot read {SUPER_USERS} and {ALLOW_IF_NO_ACL}: assuming neither is set"
            );
            Authorizer::default()
        });
        let acls: Acls = acls.into_iter().collect();
        let answers = questions.iter().map(|Question { operation, target }| {
            let (operation, resource) =
                (*operation, Resource { kind: target.kind, name: &target.name });
            let verdict =
                authorizer.decide_with_registry(&acls, subject, operation, resource, || is_own);
            answer(&Denial { principal: &principal, operation, resource, verdict })
        });
        let (values, lines): (Vec<Value>, Vec<String>) = answers.unzip();
        given.report(&values.into(), &lines.join("\n"), out)
    })
}

async fn has_own_registry(admin: &Admin) -> Result<bool, Stop> {
    let names = [SCHEMAS.to_owned()];
    let described = admin.describe_configs(admin::ResourceKind::Topic, &names, false).await?;
    let entries = described.into_iter().flatten().flatten();
    Ok(is_own_registry(&entries.filter_map(|it| Some((it.name, it.value?))).collect()))
}

/// Formats a decision, whether or not it is a denial, as JSON and as text.
fn answer(decision: &Denial<'_>) -> (Value, String) {
    let Denial { principal, operation, resource: Resource { kind, name }, verdict } = *decision;
    let (acl, reason) = match verdict {
        Verdict::Privileged => (None, format!("the principal is in {SUPER_USERS}")),
        Verdict::ByAcl(acl) => (Some(super::as_json(acl)), format!("by the ACL \"{acl}\"")),
        Verdict::Unprotected => {
            (None, format!("the resource has no ACL, and {ALLOW_IF_NO_ACL} is true"))
        }
        Verdict::NotGranted => (None, "no ACL allows it".to_owned()),
    };
    let remedy = decision.remedy().filter(|_| !verdict.is_allowed());
    let outcome = if verdict.is_allowed() { "ALLOWED" } else { "DENIED" };
    let mut line = format!("{outcome} {principal} {operation} on {kind} {name}: {reason}");
    line.extend(remedy.iter().map(|command| format!("\n  to allow it: {command}")));
    let value = json!({
        "principal": principal.as_str(),
        "operation": operation.constant(),
        "resourceType": kind.constant(),
        "name": name,
        "allowed": verdict.is_allowed(),
        "reason": reason,
        "acl": acl,
        "remedy": remedy,
    });
    (value, line)
}
