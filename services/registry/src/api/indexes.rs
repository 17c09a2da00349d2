//! Gives a serializer an id with its own Protobuf message indexes, if the registered version counts
//! nested messages in another way.
//!
//! Such a variant is stored as a soft-deleted version of the subject. So every registry that reads
//! `_schemas` serves it by id, with the subject's rights, and it is never the latest version.

use ottla_schema::Origin;
use serde_json::Value;

use super::context::Context;
use super::register::{assign_id, next_version, store};
use super::settings::MODE;
use crate::Operation;
use crate::error::{NO_SCHEMA, Result, fail};
use crate::state::Version;

/// How many variants of a version the callers without the right to write may cause.
const MAX_VARIANTS: usize = 4;

/// Shows `known` with an id that has the indexes of `given`.
pub(super) fn show_variant(
    cx: &mut Context<'_>,
    given: &Version,
    known: &Version,
) -> Result<Value> {
    // Go prints maps first, so the registered text tells their positions better.
    let from_go = (given.origin == Origin::Legacy).then(|| known.clone().counted_like_protoc());
    let (state, given) = (cx.state, from_go.as_ref().unwrap_or(given));
    let variants: Vec<_> =
        state.versions(cx.subject).filter(|it| state.is_variant(it, known)).collect();
    let found = variants.iter().find(|it| state.fingerprint(it) == state.fingerprint(given));
    let mut variant = match found {
        Some(found) => Version::clone(found),
        None => {
            if variants.len() >= MAX_VARIANTS {
                cx.require(Operation::Write, cx.subject)?;
            }
            add_variant(cx, given, known)?
        }
    };
    // Serializers put this number into references, which must name a live version.
    variant.version = known.version;
    variant.deleted = false;
    cx.show(&variant)
}

fn add_variant(cx: &mut Context<'_>, given: &Version, known: &Version) -> Result<Version> {
    let refuse = |cure: &str| {
        let text = format!(
            "version {} of {} gives its nested messages other indexes than this serializer: \
             declare nested messages before map fields, or {cure}",
            known.version, known.subject
        );
        fail(NO_SCHEMA, text)
    };
    // While a registry is frozen or imported into, another one may be assigning the next id.
    if MODE.effective(cx) != "READWRITE" || cx.flag(super::ON_READ_ONLY_NODE) {
        return refuse("let it look up its schema once on a writable node in the mode READWRITE");
    }
    // A text that is printed from the descriptor states the indexes, and has no caller's comments.
    let mut definition = known.definition.clone();
    definition.text = cx.state.parsed(given)?.serialized().unwrap_or_default().to_owned();
    let printed = cx.state.parsed(&Version::new(cx.subject, definition, known.contract()))?;
    let new = Version::new(cx.subject, printed.definition().clone(), known.contract());
    let mut new = assign_id(cx, given, new)?;
    if cx.state.fingerprint(&new) != cx.state.fingerprint(given) {
        return refuse("let it register its schema once");
    }
    new.version = next_version(cx)?;
    new.deleted = true;
    store(cx, &new)?;
    Ok(new)
}
