//! The endpoints that return schemas, subjects and versions.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use super::context::Context;
use crate::error::Result;
use crate::state::Version;
use crate::{Operation, subject};

/// Applies `offset` and `limit`. A negative limit is none.
fn page<T>(cx: &Context<'_>, all: impl IntoIterator<Item = T>) -> impl Iterator<Item = T> {
    let number = |name| cx.parameter(name)?.parse().ok();
    all.into_iter().skip(number("offset").unwrap_or(0)).take(number("limit").unwrap_or(usize::MAX))
}

fn distinct<T: Ord + Into<Value>>(cx: &Context<'_>, all: impl Iterator<Item = T>) -> Value {
    page(cx, all.collect::<BTreeSet<_>>()).collect()
}

fn is_listed(cx: &Context<'_>, it: &Version, operation: Operation) -> bool {
    let is_wanted =
        if cx.flag("deletedOnly") { it.deleted } else { !it.deleted || cx.flag("deleted") };
    is_wanted && cx.may(operation, &it.subject)
}

/// The versions under `subjectPrefix`, in which `:*:` stands for every context.
fn listed<'a>(cx: &Context<'a>, operation: Operation) -> impl Iterator<Item = &'a Version> {
    let prefix = cx.parameter("subjectPrefix").unwrap_or(":*:");
    let (context, start) = subject::split(subject::canonical(prefix));
    cx.state.all().filter(move |it| {
        let (own, name) = subject::split(&it.subject);
        let anywhere = start.strip_prefix(":*:");
        (anywhere.is_some() || own == context)
            && name.starts_with(anywhere.unwrap_or(start))
            && is_listed(cx, it, operation)
    })
}

pub(super) fn by_id(cx: &mut Context<'_>) -> Result<Value> {
    let mut json = cx.show(cx.by_id()?)?;
    if let Some(fields) = json.as_object_mut() {
        fields.retain(|name, _| !["subject", "version", "deleted"].contains(&name.as_str()));
    }
    if cx.flag("fetchMaxId") {
        json["maxId"] = cx.state.highest_id(subject::split(cx.subject).0).into();
    }
    Ok(json)
}

fn uses_of_id<'a>(cx: &Context<'a>) -> Result<impl Iterator<Item = &'a Version>> {
    let found = cx.by_id()?;
    let all = cx.state.with_id(&found.subject, found.id.into());
    Ok(all.filter(|it| is_listed(cx, it, Operation::Describe)))
}

pub(super) fn versions_of_id(cx: &mut Context<'_>) -> Result<Value> {
    let all = uses_of_id(cx)?.map(|it| json!({"subject": it.subject, "version": it.version}));
    Ok(page(cx, all).collect())
}

pub(super) fn subjects_of_id(cx: &mut Context<'_>) -> Result<Value> {
    Ok(distinct(cx, uses_of_id(cx)?.map(|it| &*it.subject)))
}

pub(super) fn schemas(cx: &mut Context<'_>) -> Result<Value> {
    let all: Vec<_> = listed(cx, Operation::Read).collect();
    let runs = all.chunk_by(|one, next| cx.flag("latestOnly") && one.subject == next.subject);
    page(cx, runs.filter_map(<[_]>::last)).map(|it| cx.show(it)).collect()
}

pub(super) fn contexts(cx: &mut Context<'_>) -> Result<Value> {
    let all =
        listed(cx, Operation::Describe).map(|it| subject::split(&it.subject).0.trim_matches(':'));
    let prefix = cx.parameter("contextPrefix").unwrap_or_default();
    let all = all.filter(|it| !it.is_empty()).chain(["."]);
    Ok(distinct(cx, all.filter(|it| it.starts_with(prefix))))
}

pub(super) fn subjects(cx: &mut Context<'_>) -> Result<Value> {
    let all = listed(cx, Operation::Describe).map(|it| &*it.subject);
    let is_deleted = |name| cx.state.versions(name).all(|it| it.deleted);
    Ok(distinct(cx, all.filter(|name| !cx.flag("deletedOnly") || is_deleted(name))))
}

pub(super) fn versions(cx: &mut Context<'_>) -> Result<Value> {
    let all = cx.versions(cx.flag("deleted") || cx.flag("deletedOnly"))?.into_iter();
    let listed = all.filter(|it| is_listed(cx, it, Operation::Describe));
    let sign = |it: &Version| if it.deleted && cx.flag("deletedAsNegative") { -1 } else { 1 };
    Ok(page(cx, listed.map(|it| sign(it) * i64::from(it.version))).collect())
}

pub(super) fn version(cx: &mut Context<'_>) -> Result<Value> {
    cx.show(cx.readable(cx.subject, cx.version(cx.flag("deleted")))?)
}

pub(super) fn referenced_by(cx: &mut Context<'_>) -> Result<Value> {
    let all = cx.state.referrers(cx.version(cx.number()?.is_some())?);
    Ok(distinct(cx, all.filter(|it| is_listed(cx, it, Operation::Describe)).map(|it| it.id)))
}
