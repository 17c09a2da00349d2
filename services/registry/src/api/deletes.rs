//! Deletion. After a soft one, records can still be decoded; a permanent one must follow it.

use serde_json::{Value, json};

use super::context::Context;
use super::settings::{LEVEL, MODE, require_writable};
use crate::error::{
    REFERENCED, Result, SUBJECT_DELETED, SUBJECT_NOT_DELETED, VERSION_DELETED, VERSION_NOT_DELETED,
    fail,
};
use crate::record::{KeyType, Record, key};
use crate::state::Version;
use crate::{Operation, subject};

const ALREADY: &str = "is already soft-deleted: only a permanent deletion is left";
const NOT_YET: &str = "must be soft-deleted before it is deleted permanently";

pub(super) fn subject(cx: &mut Context<'_>) -> Result<Value> {
    let (name, all) = (cx.subject, cx.versions(true)?);
    let doomed = match (cx.versions(false), cx.flag("permanent")) {
        (Ok(_), true) => return fail(SUBJECT_NOT_DELETED, format!("{name} {NOT_YET}")),
        (Err(_), false) => return fail(SUBJECT_DELETED, format!("{name} {ALREADY}")),
        (Err(_), true) => all,
        (Ok(live), false) => {
            // This record replaces an earlier one, so it covers the deleted versions too.
            let value = json!({"subject": name, "version": all.last().map(|it| it.version)});
            cx.records.push(Record::new(key(KeyType::DeleteSubject, name, None), &value));
            live
        }
    };
    finish(cx, &doomed)?;
    Ok(doomed.iter().map(|it| it.version).collect())
}

pub(super) fn version(cx: &mut Context<'_>) -> Result<Value> {
    if cx.flag("permanent")
        && cx.number()?.is_none()
        && let Ok(latest) = cx.version(false)
    {
        let name = format!("version {} of {}", latest.version, latest.subject);
        let cure = "to erase a soft-deleted version, give its number";
        return fail(VERSION_NOT_DELETED, format!("latest is {name}, which {NOT_YET}: {cure}"));
    }
    let doomed = cx.version(cx.flag("permanent") || cx.number()?.is_some())?;
    let name = format!("version {} of {}", doomed.version, doomed.subject);
    match (doomed.deleted, cx.flag("permanent")) {
        (false, true) => return fail(VERSION_NOT_DELETED, format!("{name} {NOT_YET}")),
        (true, false) => return fail(VERSION_DELETED, format!("{name} {ALREADY}")),
        (false, false) => cx.records.push(doomed.to_record(true)),
        (true, true) => {}
    }
    finish(cx, &[doomed])?;
    Ok(doomed.version.into())
}

/// Checks that the versions may go, and adds the records that both kinds of deletion share.
fn finish(cx: &mut Context<'_>, doomed: &[&Version]) -> Result<()> {
    require_writable(cx)?;
    let (state, is_permanent) = (cx.state, cx.flag("permanent"));
    let remains = |it: &&Version| {
        (is_permanent || !it.deleted) && !doomed.iter().any(|gone| std::ptr::eq(*gone, *it))
    };
    if let Some(user) = doomed.iter().flat_map(|it| state.referrers(it)).find(remains) {
        let user = match cx.may(Operation::Describe, &user.subject) {
            true => format!("version {} of {}", user.version, user.subject),
            false => "another subject".to_owned(),
        };
        let how = if is_permanent { " permanently" } else { "" };
        return fail(
            REFERENCED,
            format!("{user} references {}: first delete that{how}", cx.subject),
        );
    }
    if is_permanent {
        let context = subject::split(cx.subject).0;
        cx.records.push(Record::max_id(context, state.highest_id(context)));
        cx.records.extend(doomed.iter().map(|it| state.erasure_mark(it)));
        cx.records.extend(doomed.iter().flat_map(|it| state.tombstones(it.key())));
    }
    // A soft-deleted subject keeps its level and mode, which then apply to its next version.
    if is_permanent && !state.versions(cx.subject).any(|it| remains(&it)) {
        LEVEL.unset(cx);
        MODE.unset(cx);
    }
    Ok(())
}
