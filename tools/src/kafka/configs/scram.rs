//! Sets and deletes the SCRAM credentials of a user.

use ottla_client::Admin;
use ottla_inspect::acls::check_own_deletion;
use ottla_sasl::{ITERATIONS, ScramMechanism};

use super::ConfigsCommand;
use super::change::Added;
use crate::kit::Stop;

/// A value of `--add-config` for a SCRAM mechanism.
struct NewPassword<'a> {
    password: &'a str,
    iterations: i32,
}

impl<'a> NewPassword<'a> {
    /// Parses `[iterations=N,]password=P`. As in Kafka, the password is all the rest. An error does
    /// not quote the value.
    fn parse(value: &'a str) -> Result<Self, String> {
        let (least, most) = (*ITERATIONS.start(), *ITERATIONS.end());
        let counted = value.strip_prefix("iterations=").and_then(|rest| rest.split_once(','));
        let (count, rest) = counted.map_or((Some(least), value), |it| (it.0.parse().ok(), it.1));
        let password = rest.strip_prefix("password=").filter(|password| !password.is_empty());
        Ok(Self {
            password: password.ok_or("expected [password=…] or [iterations=…,password=…]")?,
            iterations: count
                .filter(|count| ITERATIONS.contains(count))
                .ok_or(format!("iterations must be from {least} to {most}"))?,
        })
    }
}

/// Sends one request per mechanism, because a request may change a user only once.
pub(super) async fn alter(
    call: &ConfigsCommand<'_>,
    admin: &Admin,
    add: &Added,
    delete: &[String],
) -> Result<(), Stop> {
    let mut changes = Vec::new();
    for mechanism in ScramMechanism::ALL {
        let name = mechanism.name();
        let new = add.get(name).map(|value| NewPassword::parse(value)).transpose();
        match (
            new.map_err(|why| Stop::error(format!("{name}: {why}")))?,
            delete.contains(&name.into()),
        ) {
            (Some(_), true) => {
                return Err(Stop::error(format!("{name} is both added and deleted")));
            }
            (None, false) => {}
            (new, _) => changes.push((mechanism.code(), new)),
        }
    }
    if call.given.is_native()
        && changes.iter().any(|(_, new)| new.is_none())
        && call.given.may_log_in_as(call.name())?
    {
        check_login_stays(call, admin, &changes).await?;
    }
    for (mechanism, new) in changes {
        let done = match new {
            Some(new) => {
                admin.set_scram(call.name(), mechanism, new.password, new.iterations).await
            }
            None => admin.delete_scram(call.name(), &[mechanism]).await,
        };
        done.map_err(|error| call.failed(&error))?.map_err(|it| call.error(&it.to_string()))?;
    }
    Ok(())
}

/// Keeps the last administrator from deleting the credential that it logs in with.
async fn check_login_stays(
    call: &ConfigsCommand<'_>,
    admin: &Admin,
    changes: &[(i8, Option<NewPassword<'_>>)],
) -> Result<(), Stop> {
    let own = call.given.properties()?;
    let named = own.get("sasl.mechanism").or_else(|| own.get("sasl.mechanisms"));
    let used = named.and_then(|it| ScramMechanism::from_name(it.trim())).map(ScramMechanism::code);
    if !changes.iter().any(|(mechanism, new)| Some(*mechanism) == used && new.is_none()) {
        return Ok(());
    }
    // This command has no `--ignore`, so the error must not offer it.
    check_own_deletion(admin, call.name(), &[]).await.map_err(|error| match error {
        ottla_inspect::Error::Obstacle { why, .. } => Stop::error(why),
        other => other.into(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_password_is_the_rest_and_errors_do_not_show_it() {
        let read = |value| NewPassword::parse(value).map(|it| (it.password, it.iterations));
        assert_eq!(read("password=a,b=c"), Ok(("a,b=c", 4096)));
        assert_eq!(read("iterations=8192,password=a"), Ok(("a", 8192)));
        for value in ["s3cret", "iterations=1,password=s3cret", "password="] {
            assert!(!read(value).unwrap_err().contains("s3cret"), "{value}");
        }
    }
}
