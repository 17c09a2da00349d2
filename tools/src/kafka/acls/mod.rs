//! `kafka-acls`: lists, adds and removes ACLs, and explains which one decides.

mod explain;
mod options;

use std::collections::BTreeSet;
use std::io::{self, Write};

use ottla_client::Admin;
use ottla_inspect::acls;
use ottla_metadata::acl::{Acl, AclFilter, PatternFilter};
use serde_json::{Value, json};

use self::options::{Selection, Target};
use crate::kit::{Action, Out, ParsedArgs, Stop, Tool, block_on, counted};

/// The definition of `ottla acls`, also run as `kafka-acls`.
pub const TOOL: Tool = Tool {
    name: "acls",
    about: "List, add, remove or explain access rules",
    actions: &[
        Action::reads("--list"),
        Action::reads("--explain"),
        Action::changes("--add", "Add ACLs"),
        Action::changes("--remove", "Remove ACLs"),
    ],
    spec: options::spec,
    run,
};

fn run(given: &ParsedArgs, out: &mut Out) -> Result<(), Stop> {
    options::check(given)?;
    if given.has("explain") {
        return explain::run(given, out);
    }
    if given.has("list") {
        let (targets, principals) =
            (options::targets(given)?, options::principals(given, "principal")?);
        return block_on(async { list(given, &targets, &principals, out).await });
    }
    let selections = options::selections(given)?;
    block_on(async {
        let admin = given.admin()?;
        match given.has("add") {
            true => add(given, &admin, &selections, out).await,
            false => remove(given, &admin, &selections, out).await,
        }
    })
}

/// Formats the resource pattern of an ACL as Kafka's tool does.
fn pattern(acl: &Acl) -> String {
    let (kind, pattern) = (acl.kind.constant(), acl.pattern.constant());
    format!("ResourcePattern(resourceType={kind}, name={}, patternType={pattern})", acl.name)
}

/// Formats the rest of an ACL as Kafka's tool does.
fn entry(acl: &Acl) -> String {
    let Acl { principal, host, .. } = acl;
    let (operation, permission) = (acl.operation.constant(), acl.permission.constant());
    format!(
        "(principal={principal}, host={host}, operation={operation}, permissionType={permission})"
    )
}

fn as_json(acl: &Acl) -> Value {
    json!({
        "resourceType": acl.kind.constant(),
        "name": acl.name,
        "patternType": acl.pattern.constant(),
        "principal": acl.principal,
        "host": acl.host,
        "operation": acl.operation.constant(),
        "permissionType": acl.permission.constant(),
    })
}

/// Prints sorted ACLs by resource pattern, each group under `heading`.
fn print(heading: &str, acls: &[&Acl], out: &mut Out) -> Result<(), Stop> {
    for run in acls.chunk_by(|a, b| (a.kind, &a.name, a.pattern) == (b.kind, &b.name, b.pattern)) {
        let resource = run.first().map(|acl| pattern(acl)).unwrap_or_default();
        out.line(format!("{heading} ACLs for resource `{resource}`:"))?;
        run.iter().try_for_each(|acl| out.line(format!("\t{}", entry(acl))))?;
        out.line("")?;
    }
    Ok(())
}

async fn list(
    given: &ParsedArgs,
    targets: &[Target],
    principals: &[String],
    out: &mut Out,
) -> Result<(), Stop> {
    let mut filters: Vec<_> = targets.iter().map(Target::filter).collect();
    filters.extend(targets.is_empty().then(AclFilter::default));
    let mut acls = acls::describe(&given.admin()?, &filters).await?;
    acls.retain(|acl| principals.is_empty() || principals.contains(&acl.principal));
    if given.output()?.print(&acls.iter().map(as_json).collect(), out)? {
        return Ok(());
    }
    if principals.is_empty() {
        return print("Current", &Vec::from_iter(&acls), out);
    }
    for principal in principals {
        out.line(format!("ACLs for principal `{principal}`"))?;
        let own: Vec<_> = acls.iter().filter(|acl| acl.principal == *principal).collect();
        print("Current", &own, out)?;
    }
    Ok(())
}

async fn add(
    given: &ParsedArgs,
    admin: &Admin,
    selections: &[Selection],
    out: &mut Out,
) -> Result<(), Stop> {
    let mut wanted = BTreeSet::new();
    for Selection { target, entries } in selections {
        let PatternFilter::Only(pattern) = target.pattern else {
            return Err(given.usage("--add needs --resource-pattern-type literal or prefixed"));
        };
        if entries.is_empty() {
            return Err(given.usage("--add needs --allow-principal or --deny-principal"));
        }
        wanted.extend(entries.iter().map(|entry| entry.on(target, pattern)));
    }
    if given.is_native() {
        acls::check_matchable(&wanted, &given.values("ignore"))?;
        let new = Vec::from_iter(wanted.iter().cloned());
        acls::check_addition(admin, &new, &given.values("ignore")).await?;
    } else if let Some(why) = wanted.iter().find_map(acls::why_unmatchable) {
        // Kafka's tool adds such an ACL, and scripts may rely on that.
        eprintln!("WARN this ACL matches nothing: {why}");
    }
    if wanted.iter().any(|acl| acl.principal.starts_with("Group:")) {
        eprintln!(
            "NOTE ACLs for a group match only single sign-on with ottla.http.oidc.groups.claim, \
             and no Kafka client"
        );
    }
    let filters: Vec<_> = selections.iter().map(|it| it.target.filter()).collect();
    let existing = acls::describe(admin, &filters).await?;
    let (old, new): (Vec<&Acl>, Vec<&Acl>) = wanted.iter().partition(|acl| existing.contains(acl));
    if !new.is_empty() {
        acls::create(admin, &new).await?;
    }
    let added: Value = new.iter().map(|acl| as_json(acl)).collect();
    if given.output()?.print(&json!({"added": added}), out)? {
        return Ok(());
    }
    for acl in old {
        out.line(format!("Acl (pattern={}, entry={}) already exists.", pattern(acl), entry(acl)))?;
    }
    print("Adding", &new, out)
}

async fn remove(
    given: &ParsedArgs,
    admin: &Admin,
    selections: &[Selection],
    out: &mut Out,
) -> Result<(), Stop> {
    let filters: Vec<_> = selections.iter().flat_map(Selection::filters).collect();
    if given.is_native() {
        acls::check_removal(admin, &filters, &given.values("ignore")).await?;
    }
    if !given.has("force") && !given.has("yes") {
        let found = acls::describe(admin, &filters).await?;
        if !found.is_empty() {
            print("Current", &Vec::from_iter(&found), out)?;
            ask(&format!("Remove {}? (y/n)", counted(found.len(), "ACL")), out)?;
        }
    }
    let removed = acls::delete(admin, &filters).await?;
    let value = json!({"removed": removed.iter().map(as_json).collect::<Value>()});
    if given.output()?.print(&value, out)? || !given.is_native() {
        return Ok(());
    }
    out.line(format!("Removed {}{}.", counted(removed.len(), "ACL"), given.context_suffix()))
}

fn ask(question: &str, out: &mut Out) -> Result<(), Stop> {
    out.line(question)?;
    out.flush()?;
    let mut answer = String::new();
    io::stdin().read_line(&mut answer).map_err(Stop::error)?;
    match answer.trim().to_ascii_lowercase().as_str() {
        "y" | "yes" => Ok(()),
        _ => Err(Stop::error("nothing was removed: answer y, or pass --force")),
    }
}
