//! `ottla users`: manages SCRAM users together with their ACLs and their client files.
//!
//! | file | provides |
//! |---|---|
//! | `password` | `add` and `password`, which generate a password and write the client files |
//! | `rights` | the ACLs of a user |

mod password;
mod rights;

use kafka_protocol::error::ResponseError;
use ottla_client::Admin;
use ottla_inspect::acls::{self, authorizer};
use ottla_inspect::users::{is_super_user, words};
use ottla_sasl::ScramMechanism;
use serde_json::json;

use crate::kit::verbs::list_by_default;
use crate::kit::{Action, Kind, Out, ParsedArgs, Spec, Stop, Tool, block_on};

/// The definition of `ottla users`.
pub const TOOL: Tool = Tool {
    name: "users",
    about: "Manage users with their rights and client files",
    actions: &[
        Action::reads("--list"),
        Action::reads("--describe"),
        Action::routine("--add"),
        Action::changes("--password", "Change the password of {user}"),
        Action::deletes("--delete", "Delete the user {user}"),
    ],
    spec,
    run,
};

const ACTIONS: &[&str] = &["add", "list", "describe", "password", "delete"];

fn spec() -> Spec {
    let topic = "A topic that the user may";
    Spec::joptsimple()
        .example("add alice --produce orders --consume orders")
        .examples(&["add billing --consume 'orders-*' --group billing", "describe alice"])
        .verbs(ACTIONS, "user")
        .implicit(list_by_default)
        .bootstrap()
        .command_config()
        .flag("add", "Create the user.")
        .flag("list", "List the SCRAM users.")
        .flag("describe", "Show the user's mechanisms and rights.")
        .flag("password", "Give the user a new random password and new client files.")
        .flag("delete", "Delete the user and its rights.")
        .value("user", Kind::Text, "name", "The user's name.")
        .value("produce", Kind::Text, "topic", format!("{topic} create and write; repeatable."))
        .more("A final * makes the name a prefix, here and in the next three options.")
        .value("consume", Kind::Text, "topic", format!("{topic} read; repeatable."))
        .value("group", Kind::Text, "name", "A group for --consume; repeatable.")
        .more("Default: the group with the user's name.")
        .value("transactional-id", Kind::Text, "id", "An id for its transactions; repeatable.")
        .value("directory", Kind::File, "dir", "Where the client files go.")
        .default(".")
        .value(
            "listener",
            Kind::Text,
            "SASL_SSL://host:port",
            "Where the user connects. Default: where this command does.",
        )
        .ignore(&[acls::MATCHES_NOTHING, acls::LAST_ADMINISTRATOR])
        .output()
}

fn run(given: &ParsedArgs, out: &mut Out) -> Result<(), Stop> {
    given.require_one(ACTIONS)?;
    for action in ACTIONS.iter().filter(|it| **it != "add" && given.has(it)) {
        given.exclude(action, &["produce", "consume", "group", "transactional-id"])?;
    }
    if given.has("list") {
        given.exclude("list", &["user"])?;
        return block_on(list(given, out));
    }
    given.require(&["user"])?;
    let user = given.value("user")?.unwrap_or_default();
    if given.has("describe") {
        block_on(describe(given, user, out))
    } else if given.has("delete") {
        block_on(delete(given, user, out))
    } else {
        password::run(given, user, out)
    }
}

/// The mechanism and iteration count of each credential of `user`.
async fn credentials(admin: &Admin, user: &str) -> Result<Vec<(ScramMechanism, i32)>, Stop> {
    let found = admin.describe_scram(&[user]).await?.map_err(Stop::error)?.pop();
    match found.map_or(Ok(Vec::new()), |it| it.credentials) {
        Ok(all) => {
            let known = |(code, iterations)| Some((ScramMechanism::from_code(code)?, iterations));
            Ok(all.into_iter().filter_map(known).collect())
        }
        Err(refusal) if refusal.error == ResponseError::ResourceNotFound => Ok(Vec::new()),
        Err(refusal) => Err(Stop::error(refusal)),
    }
}

/// Like [`credentials`], for a user that must exist.
async fn existing(admin: &Admin, user: &str) -> Result<Vec<(ScramMechanism, i32)>, Stop> {
    let found = Some(credentials(admin, user).await?).filter(|all| !all.is_empty());
    found.ok_or_else(|| {
        Stop::error(format!("there is no SCRAM user {user}: see `ottla users list`"))
    })
}

async fn list(given: &ParsedArgs, out: &mut Out) -> Result<(), Stop> {
    let users = given.admin()?.describe_scram(&[]).await?.map_err(Stop::error)?;
    let mut names: Vec<_> = users.into_iter().map(|user| user.name).collect();
    names.sort_unstable();
    given.report(&json!(names), &names.join("\n"), out)
}

async fn describe(given: &ParsedArgs, user: &str, out: &mut Out) -> Result<(), Stop> {
    let admin = given.admin()?;
    let mechanisms: Vec<_> = existing(&admin, user).await?.iter().map(|it| it.0.name()).collect();
    let rights = words(&acls::describe_if_enabled(&admin, acls::of_user(user)).await?);
    let is_super = authorizer(&admin).await?.map(|it| is_super_user(&it, user));
    let text = format!(
        "User:         {user}\nMechanisms:   {}\nRights:       {}",
        mechanisms.join(", "),
        rights::summary(&rights, is_super == Some(true))
    );
    let result =
        json!({"user": user, "mechanisms": mechanisms, "rights": rights, "superUser": is_super});
    given.report(&result, &text, out)
}

/// Deletes the credentials first: the broker refuses that for the nodes' own user, which must then
/// keep its ACLs.
async fn delete(given: &ParsedArgs, user: &str, out: &mut Out) -> Result<(), Stop> {
    let admin = given.admin()?;
    let credentials = existing(&admin, user).await?;
    if given.may_log_in_as(user)? {
        acls::check_own_deletion(&admin, user, &given.values("ignore")).await?;
    }
    let acls = rights::revocable(&admin, user).await?;
    for (mechanism, _) in credentials {
        let deleted = admin.delete_scram(user, &[mechanism.code()]).await?;
        deleted.map_err(|it| Stop::error(format!("cannot delete the user {user}: {it}")))?;
    }
    if !acls.is_empty() {
        acls::delete(&admin, &acls::filters(&acls)).await?;
    }
    let rights = words(&acls);
    let text = format!(
        "Deleted the user {user}{}.\nRevoked rights:   {}",
        given.context_suffix(),
        rights::summary(&rights, false)
    );
    given.report(&json!({"user": user, "rights": rights}), &text, out)
}
