//! Executes the commands of `zookeeper-shell`, and prints their results in ZooKeeper's formats.

use std::io::Write;

use ottla_bridge::{Acl, RequestError, Session, Stat};

use super::command::{Command, Operation, PERMISSIONS, USAGES};
use crate::kit::zookeeper::{delete_all, descendants, failure};
use crate::kit::{Out, Stop, times};

pub(super) async fn execute(
    session: &Session,
    command: Command,
    out: &mut Out,
) -> Result<(), Stop> {
    let (path, operation, shows_stat) = match command {
        Command::Quit => return Ok(()),
        Command::Help => return out.line(USAGES.join("\n")),
        Command::AddAuth { scheme, auth } => {
            let added = session.add_auth(&scheme, auth.as_bytes()).await;
            return added.map_err(|error| failure(&error, &scheme));
        }
        Command::Znode { path, operation, shows_stat } => (path, operation, shows_stat),
    };
    let outcome = apply(session, &path, operation).await.map_err(|error| failure(&error, &path))?;
    if let Some(text) = outcome.text {
        out.write_all(&text)?;
        out.line("")?;
    }
    outcome.stat.filter(|_| shows_stat).map_or(Ok(()), |stat| out.line(format_stat(&stat)))
}

#[derive(Default)]
struct Outcome {
    /// What to print on stdout. The data of a znode need not be UTF-8.
    text: Option<Vec<u8>>,
    stat: Option<Stat>,
}

impl Outcome {
    fn new(text: impl Into<Vec<u8>>, stat: Option<Stat>) -> Self {
        Self { text: Some(text.into()), stat }
    }

    fn silent(stat: Stat) -> Self {
        Self { text: None, stat: Some(stat) }
    }
}

async fn apply(
    session: &Session,
    path: &str,
    operation: Operation,
) -> Result<Outcome, RequestError> {
    Ok(match operation {
        Operation::Create { data, mode, acls } => {
            eprintln!("Created {}", session.create(path, data.as_bytes(), &acls, mode).await?);
            Outcome::default()
        }
        Operation::Delete { version } => {
            session.delete(path, version).await?;
            Outcome::default()
        }
        Operation::DeleteAll => {
            delete_all(session, path).await?;
            Outcome::default()
        }
        Operation::Get => {
            let (data, stat) = session.get_data(path).await?;
            Outcome::new(data, Some(stat))
        }
        Operation::GetAcl => {
            let (acls, stat) = session.get_acl(path).await?;
            Outcome::new(acls.iter().map(format_acl).collect::<Vec<_>>().join("\n"), Some(stat))
        }
        Operation::List => {
            let (children, stat) = session.get_children(path).await?;
            Outcome::new(format!("[{}]", children.join(", ")), Some(stat))
        }
        Operation::ListAll => Outcome::new(descendants(session, path).await?.join("\n"), None),
        Operation::Set { data, version } => {
            Outcome::silent(session.set_data(path, data.as_bytes(), version).await?)
        }
        Operation::SetAcl { acls, version } => {
            Outcome::silent(session.set_acl(path, &acls, version).await?)
        }
        Operation::Stat => Outcome::silent(session.stat(path).await?),
        Operation::Sync => {
            session.sync(path).await?;
            Outcome::new("Sync is OK", None)
        }
    })
}

fn format_acl(acl: &Acl) -> String {
    let granted = PERMISSIONS.iter().filter(|it| acl.permissions & it.1 != 0);
    format!("'{},'{}\n: {}", acl.scheme, acl.id, granted.map(|it| it.0).collect::<String>())
}

fn format_stat(stat: &Stat) -> String {
    let date = |ms| times::date("yyyy-MM-dd HH:mm:ss UTC", ms);
    [
        format!("cZxid = {:#x}", stat.czxid),
        format!("ctime = {}", date(stat.ctime)),
        format!("mZxid = {:#x}", stat.mzxid),
        format!("mtime = {}", date(stat.mtime)),
        format!("pZxid = {:#x}", stat.pzxid),
        format!("cversion = {}", stat.cversion),
        format!("dataVersion = {}", stat.version),
        format!("aclVersion = {}", stat.aversion),
        format!("ephemeralOwner = {:#x}", stat.ephemeral_owner),
        format!("dataLength = {}", stat.data_length),
        format!("numChildren = {}", stat.num_children),
    ]
    .join("\n")
}
