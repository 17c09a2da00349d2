//! Makes the znodes of Kafka's ACLs read-only, so that a tool that writes them fails instead of
//! reporting a change that has no effect.
//!
//! Applying only revocations would not be safe: removing a resource's last ACL can open it to
//! everyone, and a Deny can lock out the nodes.

use futures_util::future::join_all;

use crate::client::{Acl, CreateMode, RequestError, Session};
use crate::layout::child;

const ROOTS: [&str; 2] = ["/kafka-acl", "/kafka-acl-extended"];
/// The levels of the deeper tree: root, pattern type, resource type and resource name.
const LEVELS: usize = 4;
/// The most requests in flight.
const MAX_REQUESTS: usize = 100;
/// The permissions to remove. ADMIN stays, so that an operator can restore them.
const WRITE_CREATE_DELETE: i32 = 0b1110;
const READ_ADMIN: i32 = 0b1_0001;

/// Protects every ACL znode. With an authorizer, it also creates missing roots, which Kafka's tool
/// would create writable. Continues after a failure, and returns the first.
pub(crate) async fn make_read_only(session: &Session, has_authorizer: bool) -> Result<(), String> {
    let mut level = Vec::from(ROOTS.map(str::to_owned));
    let mut outcome: Result<(), String> = Ok(());
    let acl = [Acl { permissions: READ_ADMIN, scheme: "world".into(), id: "anyone".into() }];
    for root in ROOTS.into_iter().filter(|_| has_authorizer) {
        match session.create(root, &[], &acl, CreateMode::Persistent).await {
            Ok(_) | Err(RequestError::NodeExists) => {}
            Err(error) => outcome = outcome.and(Err(format!("{root}: {error}"))),
        }
    }
    for _ in 0..LEVELS {
        let paths = std::mem::take(&mut level);
        for chunk in paths.chunks(MAX_REQUESTS) {
            let results = join_all(chunk.iter().map(|path| protect(session, path))).await;
            for (path, result) in chunk.iter().zip(results) {
                match result {
                    Ok(names) => level.extend(names.iter().map(|name| child(path, name))),
                    Err(RequestError::NoNode) => {}
                    Err(error) => outcome = outcome.and(Err(format!("{path}: {error}"))),
                }
            }
        }
    }
    outcome
}

/// Protects one znode, and returns the names of its children, which can no longer change.
async fn protect(session: &Session, path: &str) -> Result<Vec<String>, RequestError> {
    let (mut entries, _) = session.get_acl(path).await?;
    if entries.iter().any(|entry| entry.permissions & WRITE_CREATE_DELETE != 0) {
        for entry in &mut entries {
            entry.permissions &= !WRITE_CREATE_DELETE;
        }
        session.set_acl(path, &entries, None).await?;
    }
    Ok(session.get_children(path).await?.0)
}
