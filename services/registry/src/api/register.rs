//! The endpoints that take a schema: look it up, test it, register it.

use std::collections::BTreeSet;

use ottla_schema::{Definition, Format, Origin, Schema};
use serde::Deserialize;
use serde_json::{Value, json};
use uuid::Uuid;

use super::context::Context;
use super::indexes::show_variant;
use super::settings::{
    LEVEL, MODE, POLICY, VALIDATE, check_new_name, require_writable, validates_new_schemas,
};
use crate::error::{
    ID_DIFFERS, INCOMPATIBLE, INVALID_SUBJECT, INVALID_VERSION, NO_SCHEMA, NOT_PERMITTED, Result,
    TOO_LARGE, error, fail, invalid_schema, unsupported,
};
use crate::imports::MAX_IMPORTS;
use crate::state::{CONTRACT, Version};
use crate::{Operation, subject};

/// The limit for a schema's text, and for all else that is stored with it.
const MAX_SCHEMA_BYTES: usize = 1 << 20;

/// The fields with which Confluent's registry edits the tags in a schema.
const TAG_CHANGES: [&str; 3] = ["schemaTagsToAdd", "schemaTagsToRemove", "propagateSchemaTags"];

/// The schema in the call's body, with its references checked and pinned to versions.
fn given(cx: &Context<'_>) -> Result<Version> {
    let kept = kept_version(cx);
    let mut definition = match kept {
        Some(latest) => latest.definition.clone(),
        None => Definition::deserialize(cx.body).map_err(invalid_schema)?,
    };
    let others = CONTRACT.iter().chain(&["references"]).map(|it| cx.body[it].to_string().len());
    if definition.text.len().max(others.sum()) > MAX_SCHEMA_BYTES
        || definition.references.len() > MAX_IMPORTS
    {
        return fail(TOO_LARGE, format!("a schema may have 1 MiB and {MAX_IMPORTS} references"));
    }
    for reference in &mut definition.references {
        let (subject, number) =
            (subject::relative_to(cx.subject, &reference.subject), reference.version);
        let mut live = cx.state.versions(&subject).filter(|it| !it.deleted || cx.flag("deleted"));
        let found = live.rfind(|it| number == -1 || it.version == number).ok_or_else(|| {
            invalid_schema(format!("{subject} has no version {number}: register that first"))
        });
        reference.version = cx.readable(&subject, found)?.version;
    }
    let contract = CONTRACT.iter().filter(|it| cx.body[it].is_object());
    let contract = contract.map(|it| ((*it).to_owned(), cx.body[it].clone())).collect();
    let mut given = Version::new(cx.subject, definition, contract);
    if let Some(latest) = kept {
        given.origin = latest.origin;
        return Ok(given);
    }
    if cx.flag(super::FROM_GO) && cx.state.has_ambiguous_indexes(&given) {
        return Ok(given.counted_like_protoc());
    }
    Ok(normalized(cx, &given).unwrap_or(given))
}

/// The latest version, if the body has only metadata or rules for its schema.
fn kept_version<'a>(cx: &Context<'a>) -> Option<&'a Version> {
    let text = &cx.body["schema"];
    let is_absent = text.is_null() || text.as_str().is_some_and(|it| it.trim().is_empty());
    let has_contract = CONTRACT.iter().any(|it| cx.body[it].is_object());
    let latest = cx.state.versions(cx.subject).rfind(|it| !it.deleted);
    latest.filter(|it| is_absent && has_contract && cx.may_use(Operation::Read, it))
}

/// With `normalize`, Java's serializer sends the entry types of maps but does not count them. It
/// ignores the subject's setting. JavaScript's sends a descriptor, and never counts them.
fn normalized(cx: &Context<'_>, given: &Version) -> Option<Version> {
    let is_from_java = cx.flag(super::FROM_JAVA) || given.definition.text.contains("map_entry");
    let is_descriptor = !given.definition.text.contains('{');
    let skips_entries =
        is_from_java && cx.flag("normalize") || cx.flag(super::FROM_JAVASCRIPT) && is_descriptor;
    if given.definition.format != Format::Protobuf || !skips_entries {
        return None;
    }
    let mut definition = given.definition.clone();
    definition.text = cx.state.parsed(given).ok()?.normalized_text()?;
    Some(Version::new(cx.subject, definition, given.rest.clone()))
}

/// A caller need not repeat metadata and rules.
fn fits_contract(given: &Version, known: &Version) -> bool {
    given.rest.iter().all(|(name, it)| known.rest.get(name) == Some(it))
}

/// Whether `known` is what the caller means.
fn is_meant(cx: &Context<'_>, given: &Version, known: &Version) -> bool {
    // Go prints maps first wherever the file has them, so a version that tells the order is better.
    let tells_order = || {
        given.origin == Origin::Legacy
            && cx.state.equivalent(given, known).is_some()
            && !cx.state.has_ambiguous_indexes(known)
    };
    fits_contract(given, known) && (cx.state.is_same(given, known) || tells_order())
}

/// Whether the caller's file declares nested messages before maps, and `known` after them. Java's
/// indexes are the same in both, but Go's are not.
fn is_reordered(cx: &Context<'_>, given: &Version, known: &Version) -> bool {
    let is_file =
        cx.body["schema"].as_str().is_some_and(|it| it.contains('{') && !it.contains("map_entry"));
    is_file && cx.state.has_ambiguous_indexes(known) && !cx.state.has_ambiguous_indexes(given)
}

/// The newest of `versions` that the caller means. An earlier release or another registry may have
/// given several ids to spellings of one schema. The closest spelling goes first, because another
/// id would move the caller's keys to other partitions.
fn find<'a>(cx: &Context<'_>, given: &Version, versions: &[&'a Version]) -> Option<&'a Version> {
    let exact = versions.iter().filter(|it| it.definition == given.definition);
    if let Some(found) = exact.copied().rfind(|it| is_meant(cx, given, it)) {
        return Some(found);
    }
    let mut meant = versions.to_vec();
    meant.retain(|it| is_meant(cx, given, it));
    if meant.len() < 2 {
        return meant.pop();
    }
    let schema = cx.state.parsed(given).ok();
    meant.into_iter().max_by_key(|it| {
        let both = schema.as_ref().zip(cx.state.parsed(it).ok());
        let is_spelled_alike = both.is_some_and(|(schema, known)| schema.is_spelled_like(&known));
        (it.definition.references.len() == given.definition.references.len(), is_spelled_alike)
    })
}

pub(super) fn lookup(cx: &mut Context<'_>) -> Result<Value> {
    let mut versions = cx.versions(cx.flag("deleted"))?;
    let given = given(cx)?;
    versions.retain(|it| cx.may_use(Operation::Read, it) && fits_contract(&given, it));
    let substitute = || versions.iter().copied().rfind(|it| cx.state.can_stand_for(&given, it));
    if let Some(found) = find(cx, &given, &versions).or_else(substitute) {
        return cx.show(found);
    }
    versions.retain(|it| !it.deleted && cx.state.equivalent(&given, it).is_some());
    if let Some(known) = versions.pop() {
        return show_variant(cx, &given, known);
    }
    cx.require(Operation::Read, cx.subject)?;
    fail(NO_SCHEMA, format!("{} has no version with this schema", cx.subject))
}

pub(super) fn test(cx: &mut Context<'_>) -> Result<Value> {
    let given = given(cx)?;
    let schema = cx.state.parsed(&given)?;
    let mut versions = cx.versions(false).unwrap_or_default();
    if cx.number()?.is_some() || cx.parameter("version").is_some() && !versions.is_empty() {
        versions = vec![cx.version(false)?];
    }
    let messages = match find(cx, &given, &versions) {
        Some(_) => Vec::new(),
        None => {
            check_validity(cx, &given, &schema)?;
            problems(cx, &schema, &versions)
        }
    };
    Ok(match cx.flag("verbose") {
        true => json!({"is_compatible": messages.is_empty(), "messages": messages}),
        false => json!({"is_compatible": messages.is_empty()}),
    })
}

/// Refuses a violation of the specification, unless it comes from the subject's latest version or
/// from a reference: renaming a type would break its readers.
fn check_validity(cx: &Context<'_>, given: &Version, schema: &Schema) -> Result<()> {
    let mut violations = BTreeSet::from_iter(schema.violations());
    if violations.is_empty() || !validates_new_schemas(cx) {
        return Ok(());
    }
    let referenced = given.definition.references.iter().filter_map(|it| {
        cx.state.version(&subject::relative_to(cx.subject, &it.subject), it.version)
    });
    let sources = referenced.chain(cx.state.versions(cx.subject).rfind(|it| !it.deleted));
    for inherited in sources.flat_map(|it| cx.state.parsed(it)).flat_map(|it| it.violations()) {
        violations.remove(&inherited);
    }
    match violations.first() {
        Some(first) => Err(invalid_schema(format!(
            "{first}; to accept it, set {VALIDATE} to false in /config"
        ))),
        None => Ok(()),
    }
}

/// Why the subject's level does not let `new` follow `versions`: the problems with the newest
/// version that has any.
fn problems(cx: &Context<'_>, new: &Schema, versions: &[&Version]) -> Vec<String> {
    let level = LEVEL.effective(cx);
    let is_lenient = POLICY.effective(cx) == "LENIENT";
    let count = if level.ends_with("_TRANSITIVE") { usize::MAX } else { (level != "NONE").into() };
    for version in versions.iter().rev().take(count) {
        let mut found = Vec::new();
        match cx.state.parsed(version) {
            Err(error) => {
                found.push(format!("{error}: delete that version, or use the level NONE"))
            }
            Ok(old) => {
                if !level.starts_with("FORWARD") {
                    found.extend(new.problems_reading_with(&old, true, is_lenient));
                }
                if !level.starts_with("BACKWARD") {
                    found.extend(old.problems_reading_with(new, false, is_lenient));
                }
            }
        }
        if !found.is_empty() {
            found.dedup();
            return found
                .iter()
                .map(|it| format!("against version {}, {it}", version.version))
                .collect();
        }
    }
    Vec::new()
}

/// The id or the version that the body asks for. Clients send 0 or -1 for none.
fn wanted(cx: &Context<'_>, name: &str) -> Result<Option<i32>> {
    let number = Option::<i32>::deserialize(&cx.body[name]);
    Ok(number.map_err(|error| invalid_schema(format!("{name}: {error}")))?.filter(|it| *it > 0))
}

pub(super) fn register(cx: &mut Context<'_>) -> Result<Value> {
    let changes_tags = |name: &&str| cx.body[name].get(0).is_some() || cx.body[name] == true;
    if let Some(name) = TAG_CHANGES.into_iter().find(changes_tags) {
        return unsupported(name);
    }
    let (given, id, number) = (given(cx)?, wanted(cx, "id")?, wanted(cx, "version")?);
    let live = cx.versions(false).unwrap_or_default();
    let mut fitting = live.clone();
    fitting.retain(|it| id.unwrap_or(it.id) == it.id && number.unwrap_or(it.version) == it.version);
    fitting.retain(|it| cx.may_use(Operation::Write, it));
    if let Some(known) = find(cx, &given, &fitting).filter(|it| !is_reordered(cx, &given, it)) {
        return cx.show(known);
    }
    cx.require(Operation::Write, cx.subject)?;
    subject::check(cx.subject)?;
    subject::topic_of(cx.subject).ok_or_else(|| error(INVALID_SUBJECT, "the subject is empty"))?;
    require_writable(cx)?;
    let next = next_version(cx)?;
    let mut new = match (MODE.effective(cx) == "IMPORT", id) {
        (true, Some(id)) => imported(cx, given, id, number)?,
        (true, None) => return fail(NOT_PERMITTED, "in the mode IMPORT a schema needs an id"),
        (false, Some(_)) => return fail(NOT_PERMITTED, "choosing an id needs the mode IMPORT"),
        (false, None) if number.is_some_and(|it| it != next) => {
            return fail(INVALID_VERSION, format!("the next version of {} is {next}", cx.subject));
        }
        (false, None) => {
            if number.is_none()
                && let Some(older) = older_version(cx, &given, &live)
            {
                return match cx.state.can_stand_for(&given, older) {
                    true => cx.show(older),
                    false => show_variant(cx, &given, older),
                };
            }
            evolved(cx, &given, &live)?
        }
    };
    new.version = number.unwrap_or(next);
    store(cx, &new)?;
    if cx.state.has_map_before_nested_message(&new) {
        tracing::warn!(
            subject = cx.subject,
            version = new.version,
            "clients may read a record of a nested Protobuf message as another type: declare \
             nested messages before map fields, and register that file"
        );
    }
    cx.show(&new)
}

/// The version before the latest from which `given` differs only in its message indexes. It is then
/// no new schema, and must neither be compared with the latest nor replace it.
fn older_version<'a>(
    cx: &Context<'_>,
    given: &Version,
    live: &[&'a Version],
) -> Option<&'a Version> {
    let is_meant =
        |it: &Version| fits_contract(given, it) && cx.state.equivalent(given, it).is_some();
    let (latest, older) = live.split_last()?;
    let found = older.iter().copied().rfind(|it| is_meant(it))?;
    (!is_meant(latest) && !is_reordered(cx, given, found)).then_some(found)
}

/// Adds a version if there is memory for it. What `_schemas` has already is always loaded.
pub(super) fn store(cx: &mut Context<'_>, new: &Version) -> Result<()> {
    let limit = ottla_runtime::fit_memory_limit(usize::MAX, 16);
    if cx.state.bytes + new.memory() > limit {
        let cure = "delete unused versions permanently, or raise this node's memory limit";
        return fail(TOO_LARGE, format!("all schemas may take {} MiB: {cure}", limit >> 20));
    }
    cx.records.push(new.to_record(new.deleted));
    cx.records.extend(cx.state.skip_mark(new));
    Ok(())
}

pub(super) fn next_version(cx: &Context<'_>) -> Result<i32> {
    successor(cx.state.versions(cx.subject).next_back().map_or(0, |it| it.version), "version")
}

fn successor(last: i32, what: &str) -> Result<i32> {
    last.checked_add(1)
        .ok_or_else(|| error(NOT_PERMITTED, format!("no {what} is left after {last}")))
}

/// Another use of a known schema, with its id, its spelling and its GUID.
fn reuse(cx: &Context<'_>, known: &Version) -> Version {
    let mut new = Version::new(cx.subject, known.definition.clone(), known.rest.clone());
    new.id = known.id;
    new.origin = known.origin;
    new
}

fn evolved(cx: &Context<'_>, given: &Version, live: &[&Version]) -> Result<Version> {
    check_new_name(cx)?;
    let schema = cx.state.parsed(given)?;
    check_validity(cx, given, &schema)?;
    let mut problems = problems(cx, &schema, live);
    if !problems.is_empty() && cx.flag("force") {
        // It does what the level NONE would.
        cx.require(Operation::AlterConfigs, cx.subject)?;
        problems.clear();
    }
    if !problems.is_empty() {
        let (subject, level, all) = (cx.subject, LEVEL.effective(cx), problems.join("; "));
        return fail(
            INCOMPATIBLE,
            format!("the schema is incompatible with {subject} ({level}): {all}"),
        );
    }
    // A new version inherits metadata and rules, so that a field stays encrypted, for example.
    let mut contract = live.last().map(|it| it.contract()).unwrap_or_default();
    contract.extend(given.contract());
    let mut new = Version::new(cx.subject, schema.definition().clone(), contract);
    new.origin = given.origin;
    if new.definition != given.definition && !cx.state.is_same(given, &new) {
        return Err(invalid_schema("the descriptor has no equivalent text: send the .proto file"));
    }
    assign_id(cx, given, new)
}

/// Gives `new` the id that its schema has in the context, or else the next one.
pub(super) fn assign_id(cx: &Context<'_>, given: &Version, mut new: Version) -> Result<Version> {
    let context = subject::split(cx.subject).0;
    let count = new.definition.references.len();
    let known = cx.state.find_same(&new, |it| {
        subject::split(&it.subject).0 == context
            && it.definition.references.len() == count
            && it.contract() == new.rest
            && !is_reordered(cx, given, it)
    });
    match known {
        Some(known) => new = reuse(cx, known),
        None => new.id = successor(cx.state.highest_possible_id(context), "id")?,
    }
    Ok(new)
}

/// An import keeps its text and its GUID, and need be neither valid nor compatible.
fn imported(cx: &Context<'_>, mut given: Version, id: i32, number: Option<i32>) -> Result<Version> {
    given.origin = Origin::Stored;
    if let Some(it) =
        number.and_then(|it| cx.state.version(cx.subject, it)).filter(|it| it.id != id)
    {
        let text = format!("version {} of {} already has the id {}", it.version, it.subject, it.id);
        return fail(ID_DIFFERS, text);
    }
    match cx.state.with_id(cx.subject, id.into()).next() {
        Some(known) if is_meant(cx, &given, known) => return Ok(reuse(cx, known)),
        Some(_) => return fail(NOT_PERMITTED, format!("the id {id} belongs to another schema")),
        None => {}
    }
    if let Some(guid) = cx.body["guid"].as_str() {
        Uuid::parse_str(guid).map_err(|error| invalid_schema(format!("guid: {error}")))?;
        given.rest.insert("guid".to_owned(), guid.into());
        given = given.with_guid();
        if cx.state.in_any_context(given.guid()).any(|it| !cx.state.is_same(&given, it)) {
            return fail(NOT_PERMITTED, format!("the GUID {guid} belongs to another schema"));
        }
    }
    given.id = id;
    given = with_indexes_of_source(cx, &given).unwrap_or(given);
    if !cx.flag("force") && cx.state.redefines_erased_id(&given) {
        let cure = "if no record or client has it any more, POST this with ?force=true";
        return fail(NOT_PERMITTED, format!("the id {id} belonged to another schema: {cure}"));
    }
    Ok(given)
}

/// An import with `protoc`'s message indexes, if the descriptor from its source has those.
fn with_indexes_of_source(cx: &Context<'_>, given: &Version) -> Option<Version> {
    let text = cx.body[super::DESCRIPTOR].as_str().filter(|it| it.len() <= MAX_SCHEMA_BYTES)?;
    let mut definition = given.definition.clone();
    definition.text = text.to_owned();
    let descriptor = Version::new(cx.subject, definition, given.contract());
    // The record of such a version has no GUID, so the computed one must be right.
    let mut counted =
        Version::new(cx.subject, given.definition.clone(), given.contract()).counted_like_protoc();
    counted.id = given.id;
    let is_like_source = cx.state.has_ambiguous_indexes(given)
        && counted.guid() == given.guid()
        && cx.state.fingerprint(&descriptor)?.indexes == cx.state.fingerprint(&counted)?.indexes;
    is_like_source.then_some(counted)
}
