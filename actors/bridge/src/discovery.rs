//! Single looks at the tree: by a node without metadata for its cluster, and by a tool for brokers.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use ottla_client::Tcp;
use ottla_runtime::timeout;

use crate::client::{Ensemble, Session};
use crate::layout::{self, BROKER_IDS, BROKER_SEQUENCE, Listeners, child};
use crate::machine::{Newcomer, Start, View};
use crate::znode::{Op, Read, Value, ZkError};

/// Finds out how `newcomer` starts. If nobody uses the tree, claims it for a new cluster.
///
/// # Errors
/// A request failed, or another node was faster; ask again.
pub async fn survey(session: &Session, newcomer: &Newcomer) -> Result<Start, ZkError> {
    let mut view = View::default();
    loop {
        let decided = newcomer.decide(&view);
        let missing = view.take_missing();
        if let Ok((start, claim)) = decided {
            if !claim.is_empty() {
                session.create_root().await?;
                session.write(&claim).await?;
            }
            return Ok(start);
        }
        let values = join_all(missing.iter().map(|read| session.read(read, false))).await;
        for (read, value) in missing.into_iter().zip(values) {
            view.insert(read, Ok(value?));
        }
    }
}

/// Takes the next broker id above `reserved`, from the counter that Kafka uses.
///
/// # Errors
/// A request failed, another node was faster, or the id is in use; ask again.
pub async fn generate_broker_id(session: &Session, reserved: i32) -> Result<i32, ZkError> {
    let read = async |path: &str| session.read(&Read::Data(path.to_owned()), false).await;
    session.create_root().await?;
    for path in ["/brokers", BROKER_SEQUENCE] {
        if read(path).await? == Value::Missing {
            session.write(&[Op::create(path, "")]).await?;
        }
    }
    let Value::Data(counter) = read(BROKER_SEQUENCE).await? else { return Err(ZkError::Conflict) };
    let id = reserved.checked_add(counter.version).and_then(|last| last.checked_add(1));
    let exhausted = || ZkError::Rejected("reserved.broker.max.id leaves no valid id".to_owned());
    let id = id.filter(|id| *id >= 0).ok_or_else(exhausted)?;
    session.write(&[Op::put(BROKER_SEQUENCE, Some(&counter), String::new())]).await?;
    // The counter starts again if ZooKeeper loses its data.
    (read(&child(BROKER_IDS, id)).await? == Value::Missing).then_some(id).ok_or(ZkError::Conflict)
}

/// Returns `host:port` of each broker that is registered under `connect`, a value like that of
/// `zookeeper.connect`. Writes nothing.
///
/// # Errors
/// The value is invalid, or no server has answered within `limit`.
pub async fn find_brokers(
    connect: &str,
    wanted: Listeners,
    limit: Duration,
) -> Result<Vec<String>, ZkError> {
    let find = async {
        let session = Ensemble::new(connect, limit, Arc::new(Tcp)).connect().await?;
        let listed = session.read(&Read::Children(BROKER_IDS.to_owned()), false).await?;
        let mut ids = if let Value::Children(ids) = listed { ids } else { Vec::new() };
        ids.sort_unstable();
        let mut found = Vec::new();
        for id in ids {
            if let Value::Data(it) = session.read(&Read::Data(child(BROKER_IDS, id)), false).await?
            {
                found.extend(layout::parse_broker(&it.data, wanted).into_iter().flatten());
            }
        }
        session.close().await;
        Ok(found)
    };
    timeout(limit, find).await.unwrap_or(Err(ZkError::Unreachable))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn secured_listeners_are_found_only_on_request() {
        let znode = br#"{"endpoints": ["SSL://a:1", "PLAINTEXT://a:2"]}"#;
        assert_eq!(layout::parse_broker(znode, Listeners::Plaintext).unwrap(), ["a:2"]);
        assert_eq!(layout::parse_broker(znode, Listeners::All).unwrap(), ["a:1", "a:2"]);
    }
}
