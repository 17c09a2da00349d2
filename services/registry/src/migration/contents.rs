//! Reads all that a registry holds, by the routes that every implementation has.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::{StreamExt, TryStreamExt, stream};
use ottla_schema::{Definition, Format};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::api::{self, Call};
use crate::error::{RegistryError, Result};
use crate::registry::typed;
use crate::{Registry, subject};

const PARALLEL_SUBJECTS: usize = 8;
const RETRY_BACKOFF_MS: [u64; 3] = [200, 1000, 3000];

/// A subject and a version number.
pub(super) type Place = (String, i32);

#[derive(Deserialize)]
pub(super) struct Entry {
    pub(super) id: i32,
    pub(super) guid: Option<String>,
    #[serde(flatten)]
    pub(super) definition: Definition,
    #[serde(default)]
    pub(super) metadata: Value,
    #[serde(default, rename = "ruleSet")]
    pub(super) rule_set: Value,
    #[serde(skip)]
    pub(super) deleted: bool,
    /// Tells how the registry counts nested messages, if the schema may have a Protobuf map.
    #[serde(skip)]
    pub(super) descriptor: Option<Value>,
}

impl Entry {
    /// Whether both have the same id and schema. Registries differ in the layout of JSON.
    pub(super) fn is_same(&self, other: &Self) -> bool {
        let json = |it: &Self| serde_json::from_str::<Value>(&it.definition.text).ok();
        let has_same_text = self.definition.text == other.definition.text
            || json(self).is_some_and(|it| Some(it) == json(other));
        has_same_text
            && self.id == other.id
            && self.definition.format == other.definition.format
            && self.definition.references == other.definition.references
            && self.metadata == other.metadata
            && self.rule_set == other.rule_set
    }
}

pub(super) struct Contents {
    pub(super) versions: BTreeMap<Place, Entry>,
    /// The highest id of each context, erased ones included if the registry tells.
    pub(super) highest_ids: BTreeMap<String, i32>,
}

impl Contents {
    pub(super) async fn read(registry: &Registry) -> Result<Self> {
        let list = api::SUBJECTS.call().with("deleted", true);
        let mut subjects: BTreeSet<String> = typed(retried(registry, list.clone()).await?)?;
        // Some registries list other contexts only for this prefix, and others do not know it.
        subjects
            .extend(or_default::<Vec<String>>(registry, list.with("subjectPrefix", ":*:")).await?);
        let reads =
            stream::iter(&subjects).map(|it| read_subject(registry, subject::canonical(it)));
        let versions: Vec<(Place, Entry)> = reads.buffered(PARALLEL_SUBJECTS).try_concat().await?;
        let mut highest_ids = BTreeMap::<String, i32>::new();
        for ((name, _), entry) in &versions {
            let context = subject::split(name).0;
            let mut highest = highest_ids.get(context).copied();
            if highest.is_none() {
                let call = api::BY_ID.of(name).with("id", entry.id).with("fetchMaxId", true);
                highest = typed(or_default::<Value>(registry, call).await?["maxId"].clone())?;
            }
            highest_ids.insert(context.to_owned(), entry.id.max(highest.unwrap_or(0)));
        }
        Ok(Self { versions: versions.into_iter().collect(), highest_ids })
    }

    /// All versions, each after those that it references.
    pub(super) fn in_dependency_order(&self) -> Vec<(&Place, &Entry)> {
        let mut pending: BTreeMap<&Place, &Entry> = self.versions.iter().collect();
        let mut ordered = Vec::new();
        loop {
            let count = ordered.len();
            for (place, entry) in pending.clone() {
                let waits = entry.definition.references.iter().any(|it| {
                    let target: Place = (subject::relative_to(&place.0, &it.subject), it.version);
                    pending.contains_key(&target)
                });
                if !waits {
                    pending.remove(place);
                    ordered.push((place, entry));
                }
            }
            if ordered.len() == count {
                // What is left has a cycle, which the destination reports.
                ordered.extend(pending);
                return ordered;
            }
        }
    }
}

async fn read_subject(registry: &Registry, name: &str) -> Result<Vec<(Place, Entry)>> {
    // In this order, a version that is registered meanwhile does not look deleted.
    let all: Vec<i32> = or_default(registry, api::VERSIONS.of(name).with("deleted", true)).await?;
    let live: BTreeSet<i32> = or_default(registry, api::VERSIONS.of(name)).await?;
    let mut versions = Vec::new();
    for number in all {
        let call = api::VERSION.of(name).with("version", number).with("deleted", true);
        let mut entry: Entry = typed(retried(registry, call.clone()).await?)?;
        if entry.definition.format == Format::Protobuf && entry.definition.text.contains("map") {
            let call = call.with("format", "serialized");
            let mut response = registry.call(call.clone()).await;
            let may_pass = |error: &RegistryError| error.is_retriable() && error.status() != 501;
            if response.as_ref().is_err_and(may_pass) {
                response = Ok(retried(registry, call).await?);
            }
            entry.descriptor = response.ok().map(|it| it["schema"].clone());
        }
        versions
            .push(((name.to_owned(), number), Entry { deleted: !live.contains(&number), ..entry }));
    }
    Ok(versions)
}

/// The response, or the default if the registry has no such thing.
pub(super) async fn or_default<T: DeserializeOwned + Default>(
    registry: &Registry,
    call: Call,
) -> Result<T> {
    match retried(registry, call).await {
        Err(error) if error.is_not_found() => Ok(T::default()),
        response => typed(response?),
    }
}

/// Makes a call, and repeats it after a failure that may pass, such as a rate limit.
pub(super) async fn retried(registry: &Registry, call: Call) -> Result<Value> {
    for backoff_ms in RETRY_BACKOFF_MS {
        match registry.call(call.clone()).await {
            Err(error) if error.is_retriable() => {
                tokio::time::sleep(Duration::from_millis(backoff_ms)).await;
            }
            response => return response,
        }
    }
    registry.call(call).await
}
