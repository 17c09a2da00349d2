//! The requests under `/admin` that name partitions. Deleting one tells the tool that it is done.

use super::plan::{Inputs, Plan};
use super::view::Blocked;
use crate::command::Change;
use crate::layout::{self, ADMIN, ELECTION, Listed, REASSIGNMENT, REASSIGNMENT_RECEIPT};
use crate::znode::{Op, Znode};

fn remove(path: &str, request: &Znode) -> Plan {
    Plan::write(vec![Op::delete(path, request)])
}

fn remove_invalid(path: &str, request: &Znode) -> Plan {
    remove(path, request).warning(Some(format!("{path} does not hold valid JSON and is ignored")))
}

pub(super) fn plan_election(inputs: &Inputs<'_>) -> Result<Plan, Blocked> {
    let Some(request) = inputs.view.get_listed(ADMIN, ELECTION)? else {
        return Ok(Plan::default());
    };
    Ok(match layout::parse_partitions(&request.data) {
        None => remove_invalid(ELECTION, request),
        Some(_) if !inputs.is_request(request, None) => remove(ELECTION, request),
        Some(all) => Plan::execute(Change::Elect(all), vec![request.mzxid]),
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
            Plan::execute(Change::Reassign(all), vec![request.mzxid])
        }
        Some(all) if !all.iter().any(is_moving) => remove(REASSIGNMENT, request),
        Some(_) if receipt.is_some_and(|it| request.mzxid <= it.mzxid) => Plan::default(),
        Some(_) => Plan::write(vec![
            Op::check(REASSIGNMENT, request),
            Op::put(REASSIGNMENT_RECEIPT, receipt, String::new()),
        ]),
    })
}
