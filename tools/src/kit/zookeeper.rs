//! Sessions and tree operations for the commands that talk to ZooKeeper.

use std::sync::Arc;
use std::time::Duration;

use ottla_bridge::{Ensemble, RequestError, Session, ZkError};
use ottla_client::Tcp;

use super::Stop;

/// The session timeout, which also bounds the wait for a server.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(10);

/// Opens a session. `address` is `host:port,host:port/chroot`.
pub(crate) async fn connect(address: &str) -> Result<Session, Stop> {
    let connected = Ensemble::new(address, TIMEOUT, Arc::new(Tcp)).connect().await;
    connected.map_err(|why| Stop::error(format!("cannot connect to ZooKeeper at {address}: {why}")))
}

/// Describes a failed operation on `path`.
pub(crate) fn failure(error: &RequestError, path: &str) -> Stop {
    Stop::error(format!("{error}: {path}"))
}

/// Returns the sorted names of the children of `path`; none if it does not exist.
pub(crate) async fn children(session: &Session, path: &str) -> Result<Vec<String>, RequestError> {
    match session.get_children(path).await {
        Err(RequestError::NoNode) => Ok(Vec::new()),
        listed => Ok(listed?.0),
    }
}

/// Returns `root` and every path below it, each parent before its children.
pub(crate) async fn descendants(
    session: &Session,
    root: &str,
) -> Result<Vec<String>, RequestError> {
    session.stat(root).await?;
    let (mut found, mut pending) = (Vec::new(), vec![root.to_owned()]);
    while let Some(path) = pending.pop() {
        let parent = path.trim_end_matches('/');
        let names = children(session, &path).await?;
        pending.extend(names.iter().rev().map(|name| format!("{parent}/{name}")));
        found.push(path);
    }
    Ok(found)
}

/// Deletes `root` and everything below it.
pub(crate) async fn delete_all(session: &Session, root: &str) -> Result<(), RequestError> {
    if root == "/" {
        // The server would refuse this too, but only after all else is gone.
        let reason = "the root cannot be deleted".to_owned();
        return Err(RequestError::Other(ZkError::Rejected(reason)));
    }
    for path in descendants(session, root).await?.iter().rev() {
        match session.delete(path, None).await {
            Ok(()) | Err(RequestError::NoNode) => {}
            Err(error) => return Err(error),
        }
    }
    Ok(())
}
