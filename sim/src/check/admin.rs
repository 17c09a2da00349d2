//! Checks the responses to the operator's requests. A fault may make a request fail with a
//! retriable error, but never with one that says something untrue about the metadata.

use kafka_protocol::error::ResponseError;

/// Returns the violation if `code` is a false answer about `topic`. The operator sends each request
/// once, creates only topics that do not exist, and deletes only those that do.
pub(crate) fn false_answer(topic: &str, code: i16) -> Option<String> {
    let error = ResponseError::try_from_code(code)?;
    matches!(error, ResponseError::TopicAlreadyExists | ResponseError::UnknownTopicOrPartition)
        .then(|| format!("false answer: the only request to change {topic} got {error:?}"))
}

// Only builds with debug assertions can plant bugs.
#[cfg(all(test, debug_assertions))]
mod tests {
    use std::time::Duration;

    use ottla_wire::base::{Bug, plant};

    use crate::plan::ALL_MACHINES;
    use crate::{Event, Fault, Options, Workload, run_plan};

    fn event(ms: u64, fault: Fault, machine: u8) -> Event {
        Event { at: Duration::from_millis(ms), fault, machine }
    }

    /// The violations of a run in which all nodes create topics several times, while the
    /// connections of each node in turn are reset. The `setting` applies throughout.
    fn violations(bug: Option<Bug>, seed: u64, setting: &[Event]) -> Vec<String> {
        let mut plan = setting.to_vec();
        for (start_ms, machine) in (2_000..8_000).step_by(1_000).zip((1..=3).cycle()) {
            plan.push(event(start_ms, Fault::CreateTopics, ALL_MACHINES));
            plan.extend((1..10).map(|step| event(start_ms + 23 * step, Fault::Reset, machine)));
        }
        let options = Options {
            length: Duration::from_secs(8),
            faults: vec![Fault::CreateTopics, Fault::Reset],
            machines: 3,
            workloads: vec![Workload::Records],
            zookeeper: false,
            backup: false,
            is_swarm: false,
        };
        run_plan(move || plant(bug), seed, &options, plan).violations
    }

    fn assert_only_the_bug_answers_falsely(setting: &[Event]) {
        let shows_bug = |seed: &u64| {
            let found = violations(Some(Bug::UnansweredProposalRepeated), *seed, setting);
            found.iter().any(|violation| violation.contains("false answer"))
        };
        let seed = (0..5).find(shows_bug).expect("the planted bug is found");
        assert_eq!(violations(None, seed, setting), Vec::<String>::new(), "seed {seed}");
    }

    /// With slow disks, a node sends its commands again before its own metadata has their receipt.
    #[test]
    fn a_request_that_is_forwarded_twice_is_not_answered_falsely() {
        assert_only_the_bug_answers_falsely(&[1, 2, 3].map(|id| event(1_900, Fault::SlowDisk, id)));
    }
}
