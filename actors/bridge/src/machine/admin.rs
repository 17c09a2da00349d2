//! The requests under `/admin` that name partitions. Deleting one tells the tool that it is done.

use std::collections::BTreeMap;

use ottla_metadata::validate_topic_name;

use super::plan::{Inputs, Plan};
use super::topic;
use super::view::Blocked;
use crate::command::{Change, Partitions};
use crate::layout::{
    self, ADMIN, ELECTION, Listed, REASSIGNMENT, REASSIGNMENT_RECEIPT, TOPIC_RECEIPTS, TOPICS,
    child,
};
use crate::znode::{Op, Znode};

fn remove(path: &str, request: &Znode) -> Plan {
    Plan::write(vec![Op::delete(path, request)])
}

fn remove_invalid(path: &str, request: &Znode) -> Plan {
    remove(path, request).warning(Some(format!("{path} does not hold valid JSON and is ignored")))
}

/// Executes `change`, unless one of its partitions is so far only in its topic's znode. Tools take
/// such a partition to exist, so the request waits until it is created or refused. It also waits
/// until the receipts tell which topics the znodes stand for.
fn execute(
    inputs: &Inputs<'_>,
    request: &Znode,
    all: Vec<Listed>,
    change: fn(Partitions) -> Change,
) -> Result<Plan, Blocked> {
    let mut first_unknown = BTreeMap::<&str, usize>::new();
    for it in all.iter().filter(|it| inputs.image.partition(&it.topic, it.partition).is_none()) {
        // An invalid name may not be a valid path either.
        if let (Ok(index), Ok(())) = (it.partition.try_into(), validate_topic_name(&it.topic)) {
            let first = first_unknown.entry(&it.topic).or_insert(index);
            *first = index.min(*first);
        }
    }
    let znodes = inputs.view.get_all(first_unknown.keys().map(|name| child(TOPICS, name)))?;
    let mut is_waiting = first_unknown.values().zip(znodes).any(|(index, znode)| {
        znode.and_then(|it| layout::parse_assignment(&it.data)).is_some_and(|it| *index < it.len())
    });
    let known = all.iter().filter_map(|it| inputs.image.topic(&it.topic));
    let known: BTreeMap<&str, _> = known.map(|topic| (&*topic.name, topic.id)).collect();
    let [assignments, receipts] = [TOPICS, TOPIC_RECEIPTS]
        .map(|parent| inputs.view.get_all(known.keys().map(|name| child(parent, name))));
    let mut ids = BTreeMap::new();
    for (((name, id), assignment), receipt) in known.iter().zip(assignments?).zip(receipts?) {
        // A request that is older than the topic's znode was meant for an earlier topic.
        if let Some(assignment) = assignment.filter(|it| it.czxid < request.mzxid) {
            is_waiting |= topic::receipted_id(assignment, receipt) != Some(*id);
            ids.insert((*name).to_owned(), *id);
        }
    }
    Ok(match is_waiting {
        true => Plan { is_waiting, ..Plan::default() },
        false => Plan::execute(change(Partitions { listed: all, ids }), vec![request.mzxid]),
    })
}

pub(super) fn plan_election(inputs: &Inputs<'_>) -> Result<Plan, Blocked> {
    let Some(request) = inputs.view.get_listed(ADMIN, ELECTION)? else {
        return Ok(Plan::default());
    };
    Ok(match layout::parse_partitions(&request.data) {
        None => remove_invalid(ELECTION, request),
        Some(_) if !inputs.is_request(request, None) => remove(ELECTION, request),
        Some(all) => execute(inputs, request, all, Change::Elect)?,
    })
}

/// A reassignment outlasts the mark of its command, so it gets a receipt when it has started.
pub(super) fn plan_reassignment(inputs: &Inputs<'_>) -> Result<Plan, Blocked> {
    let Some(request) = inputs.view.get_listed(ADMIN, REASSIGNMENT)? else {
        return Ok(Plan::default());
    };
    let receipt = inputs.view.get(REASSIGNMENT_RECEIPT)?;
    let is_moving = |it: &Listed| {
        inputs.image.partition(&it.topic, it.partition).is_some_and(|it| it.is_reassigning())
    };
    Ok(match layout::parse_partitions(&request.data) {
        None => remove_invalid(REASSIGNMENT, request),
        Some(all) if inputs.is_request(request, receipt) => {
            execute(inputs, request, all, Change::Reassign)?
        }
        Some(all) if !all.iter().any(is_moving) => remove(REASSIGNMENT, request),
        Some(_) if receipt.is_some_and(|it| request.mzxid <= it.mzxid) => Plan::default(),
        Some(_) => Plan::write(vec![
            Op::check(REASSIGNMENT, request),
            Op::put(REASSIGNMENT_RECEIPT, receipt, String::new()),
        ]),
    })
}
