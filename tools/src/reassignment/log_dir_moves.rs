//! Moves replicas between the log directories of a broker, for `reassign-partitions` (`log_dirs` in
//! its file).

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use kafka_protocol::error::ResponseError;
use ottla_client::Admin;
use ottla_wire::base::TopicPartition;

use crate::kit::{Out, Stop, exception};

/// A replica, identified by broker id and partition.
pub(crate) type Replica = (i32, TopicPartition);

/// The log directory path of each replica.
pub(crate) type Dirs = BTreeMap<Replica, String>;

/// The file's value for a replica that may be in any log directory.
pub(crate) const ANY: &str = "any";

/// The retry backoff for a replica that does not exist on its broker yet.
const RETRY_BACKOFF: Duration = Duration::from_millis(100);

/// Formats a replica as Kafka's tools do.
fn named(replica: &Replica) -> String {
    let (broker, at) = replica;
    format!("{at}-{broker}")
}

/// The log directories of a replica and of its future replica.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct ReplicaDirs {
    now: Option<String>,
    then: Option<String>,
}

/// Fetches the log directories of these replicas. Replicas that no broker has are omitted.
async fn replica_dirs(
    admin: &Admin,
    replicas: impl Iterator<Item = &Replica>,
) -> Result<BTreeMap<Replica, ReplicaDirs>, Stop> {
    let wanted: BTreeSet<&Replica> = replicas.collect();
    let brokers: BTreeSet<i32> = wanted.iter().map(|(broker, _)| *broker).collect();
    let mut places: BTreeMap<Replica, ReplicaDirs> = BTreeMap::new();
    for broker in brokers {
        for dir in admin.describe_log_dirs(broker).await? {
            for found in dir.replicas {
                let replica = (broker, found.partition);
                if !wanted.contains(&replica) {
                    continue;
                }
                let place = places.entry(replica).or_default();
                let which = if found.is_future { &mut place.then } else { &mut place.now };
                *which = Some(dir.path.clone());
            }
        }
    }
    Ok(places)
}

/// Returns the current log directories of these replicas.
pub(crate) async fn current(
    admin: &Admin,
    replicas: impl Iterator<Item = &Replica>,
) -> Result<Dirs, Stop> {
    let places = replica_dirs(admin, replicas).await?;
    Ok(places.into_iter().filter_map(|(replica, place)| Some((replica, place.now?))).collect())
}

/// Starts moving replicas to their directories, retrying those that are not on their brokers yet.
pub(crate) async fn begin(
    admin: &Admin,
    mut left: Dirs,
    timeout: Duration,
    out: &mut Out,
) -> Result<(), Stop> {
    let begun = Instant::now();
    loop {
        let brokers: BTreeSet<i32> = left.keys().map(|(broker, _)| *broker).collect();
        for broker in brokers {
            let sent = left.iter().filter(|((id, _), _)| *id == broker);
            let sent = sent.map(|((_, at), path)| (at.clone(), path.clone())).collect();
            for (at, result) in admin.alter_replica_log_dirs(broker, &sent).await? {
                let replica = (broker, at);
                match result {
                    Ok(()) => {
                        let path = left.remove(&replica).unwrap_or_default();
                        // Keep the start of this message as it is: scripts match on it.
                        out.line(format!(
                            "Successfully started moving log directory to {path} (partition {}, \
                             broker {broker})",
                            replica.1
                        ))?;
                    }
                    Err(ResponseError::ReplicaNotAvailable) => {}
                    Err(error) => {
                        let (replica, why) = (named(&replica), exception::explained(error));
                        return Err(Stop::error(format!(
                            "Error: Failed to alter dir for {replica}: {why}"
                        )));
                    }
                }
            }
        }
        if left.is_empty() {
            return Ok(());
        }
        if begun.elapsed() >= timeout {
            let left = left.keys().map(named).collect::<Vec<_>>().join(",");
            return Err(Stop::error(format!(
                "Timed out: these replicas are not at their brokers yet: {left}"
            )));
        }
        tokio::time::sleep(RETRY_BACKOFF).await;
    }
}

/// The progress of moving replicas between a broker's log directories.
pub(crate) struct Progress {
    /// Whether any move is still in progress.
    pub(crate) is_copying: bool,
    /// The partitions with a replica that is not in its target directory.
    pub(crate) misplaced: BTreeSet<TopicPartition>,
}

/// Prints and returns the progress of moving replicas to the log directories in `wanted`.
pub(crate) async fn verify(admin: &Admin, wanted: &Dirs, out: &mut Out) -> Result<Progress, Stop> {
    let places = replica_dirs(admin, wanted.keys()).await?;
    let states = wanted.iter().map(|(replica, path)| state(replica, path, places.get(replica)));
    let lines: Vec<String> = states.collect();
    // If no replica is to change its log directory, this prints an empty line, as Kafka's tool
    // does.
    out.line(lines.join("\n"))?;
    let lies_in = |replica| places.get(replica).and_then(|place| place.now.as_ref());
    let misplaced = wanted.iter().filter(|(replica, path)| lies_in(*replica) != Some(path));
    Ok(Progress {
        is_copying: places.values().any(|place| place.then.is_some()),
        misplaced: misplaced.map(|((_, at), _)| at.clone()).collect(),
    })
}

fn state(replica: &Replica, path: &str, place: Option<&ReplicaDirs>) -> String {
    let (broker, at) = replica;
    let name = named(replica);
    let Some(ReplicaDirs { now: Some(now), then }) = place else {
        return format!(
            "Partition {at} is not found on broker {broker}: none of its online log directories \
             holds it, but one may be offline."
        );
    };
    match then {
        Some(then) if then == path => {
            format!("Reassignment of replica {name} is still in progress.")
        }
        Some(then) => format!(
            "Partition {at} on broker {broker} has a move in progress to {then}, but the plan \
             says {path}."
        ),
        None if now == path => format!("Reassignment of replica {name} completed successfully."),
        None => format!(
            "Partition {at} on broker {broker} stays in {now}: no move to {path} is in progress."
        ),
    }
}

/// Cancels moves between log directories that are in progress, by asking for each replica's current
/// directory again. Returns `false` if there were none.
pub(crate) async fn cancel(
    admin: &Admin,
    wanted: &Dirs,
    timeout: Duration,
    out: &mut Out,
) -> Result<bool, Stop> {
    let places = replica_dirs(admin, wanted.keys()).await?;
    let moving = places.into_iter().filter(|(_, place)| place.then.is_some());
    let back: Dirs = moving.filter_map(|(replica, place)| Some((replica, place.now?))).collect();
    if back.is_empty() {
        return Ok(false);
    }
    begin(admin, back, timeout, out).await?;
    Ok(true)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_replicas_directory_comes_from_its_broker() {
        let replica = (1, TopicPartition::new("orders", 0));
        let place = |now: Option<&str>, then: Option<&str>| ReplicaDirs {
            now: now.map(str::to_owned),
            then: then.map(str::to_owned),
        };
        let said = |place: Option<ReplicaDirs>| state(&replica, "/b", place.as_ref());
        for (place, words) in [
            (place(Some("/a"), Some("/b")), "replica orders-0-1 is still in progress."),
            (place(Some("/a"), Some("/c")), "in progress to /c, but the plan says /b."),
            (place(Some("/b"), None), "replica orders-0-1 completed successfully."),
            (place(Some("/a"), None), "stays in /a: no move to /b is in progress."),
            (place(None, Some("/b")), "orders-0 is not found on broker 1:"),
        ] {
            let said = said(Some(place));
            assert!(said.contains(words), "{said}");
        }
        assert!(said(None).contains("offline"));
    }
}
