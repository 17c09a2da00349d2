//! Checks the placement of replicas: their counts, their racks and the space for them.

use kafka_protocol::error::ResponseError;
use ottla_client::{Admin, ClientError};
use ottla_log::storage::check::Severity;
use ottla_placement::{LOW_DISK_PERCENT, Violation};

use super::report::Section;
use crate::Error;
use crate::state::{ClusterState, some_of};

const BALANCE: &str = "run `ottla cluster balance --execute`";

/// Returns a section if there is something to report.
pub(super) async fn check(admin: &Admin) -> Option<Section> {
    let mut section = Section::new("placement");
    section.summary = "replica counts, racks and disk space".to_owned();
    match ClusterState::fetch_for_planning(admin, drop).await {
        Ok(state) => examine(&state, &mut section),
        // A Kafka with ZooKeeper has no quorum, and a secured one may not describe it.
        Err(Error::Client(
            error @ (ClientError::Unsupported { .. }
            | ClientError::Refused(ResponseError::ClusterAuthorizationFailed)),
        )) => section.add(Severity::Note, "cluster", format!("not checked: {error}"), ""),
        Err(error) => {
            section.add(Severity::Warning, "cluster", format!("not checked: {error}"), "")
        }
    }
    (!section.findings.is_empty()).then_some(section)
}

fn examine(state: &ClusterState, section: &mut Section) {
    let mut missing = Vec::new();
    let mut crowded = Vec::new();
    let has_emptier_disk = state.dirs().any(|(_, dir)| dir.used_percent() < LOW_DISK_PERCENT);
    for violation in state.planner(&[]).check(&state.targets()) {
        match violation {
            Violation::MissingReplica(partition) => missing.push(partition),
            Violation::SharedRack(partition) => crowded.push(partition),
            Violation::FullDisk { broker, path, percent } => {
                // The check of the log directories warns when a disk is about to run out.
                let (severity, advice) = match has_emptier_disk {
                    true => (Severity::Warning, BALANCE),
                    false => (Severity::Note, "no other disk has room: add a disk or a broker"),
                };
                let what = format!("its disk is {percent}% full");
                section.add(severity, format!("broker {broker} {path}"), what, advice);
            }
        }
    }
    for (partitions, what) in [
        (missing, "a replica is assigned to a broker that is no longer registered"),
        (crowded, "replicas share a rack, although another rack could take one"),
    ] {
        if let Some(place) = some_of(partitions.iter()) {
            section.add(Severity::Warning, place, what, BALANCE);
        }
    }
    let copies = state.copies();
    for broker in state.brokers.keys() {
        let stuck = copies.iter().filter(|it| it.broker == *broker && it.lacks_room());
        if let Some(stuck) = some_of(stuck.map(|it| it.partition)) {
            let what = format!("has no room to finish copying {stuck}");
            let advice = "free some space, or run `ottla cluster cancel-moves`";
            section.add(Severity::Warning, format!("broker {broker}"), what, advice);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_replicas_and_shared_racks_are_found() {
        let mut state = ClusterState::example(3, &[&[1, 9], &[1, 2], &[1, 3]]);
        for (broker, rack) in state.brokers.values_mut().zip(["a", "a", "b"]) {
            broker.rack = Some(rack.to_owned());
        }
        let mut section = Section::default();
        examine(&state, &mut section);
        let places: Vec<_> = section.findings.iter().map(|it| it.place.as_str()).collect();
        assert_eq!(places, ["1 partition (t-0)", "1 partition (t-1)"]);
    }
}
