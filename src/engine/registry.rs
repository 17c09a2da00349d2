//! The engine's schema registry, which also validates records for its broker.

use std::sync::{Arc, Weak};

use futures_util::future::BoxFuture;
use ottla_broker::node::Node;
use ottla_broker::validation::{RecordValidator, Violation};
use ottla_client::Client;
use ottla_config::SchemaRules;
use ottla_metadata::acl::{Operation, Resource};
use ottla_registry::{Checker, Part, Registry, Rights, budget};
use ottla_wire::record::{Record, RecordIter};

use super::Engine;
use super::shared::Shared;

/// How many records of a rejected batch get a reason of their own.
const MAX_VIOLATIONS: usize = 100;

impl Engine {
    /// Returns the cluster's schema registry. It needs no listener, and costs no thread or topic
    /// before its first use. The ACLs of the engine's
    /// [`principal`](super::EngineBuilder::principal) apply.
    #[must_use]
    pub fn registry(&self) -> Registry {
        let registry = &self.shared.schemas.0;
        match self.shared.principal {
            Some(_) => registry.with_rights(Arc::new(EngineRights(Arc::downgrade(&self.shared)))),
            None => registry.clone(),
        }
    }

    /// The registry with full access, for code that checks the ACLs itself.
    #[cfg(feature = "http")]
    pub(crate) fn internal_registry(&self) -> Registry {
        self.shared.schemas.0.clone()
    }
}

/// Weak, because a bound type keeps its registry, which must not keep the log directories locked.
struct EngineRights(Weak<Shared>);

impl Rights for EngineRights {
    fn allows(&self, operation: Operation, resource: Resource<'_>) -> bool {
        self.0.upgrade().is_some_and(|shared| shared.may(operation, resource))
    }

    fn denied(&self, operation: Operation, resource: Resource<'_>) {
        _ = self.0.upgrade().map(|shared| shared.check(operation, resource));
    }
}

pub(super) struct Schemas(Registry);

impl Schemas {
    pub(super) fn install(node: &Node, client: &Client) -> Arc<Self> {
        budget::lower_limit(ottla_runtime::fit_memory_limit(budget::limit(), 16));
        let schemas = Arc::new(Self(Registry::embedded(client)));
        node.partitions.validation().install(Some(Arc::<Self>::downgrade(&schemas)));
        schemas
    }
}

impl RecordValidator for Schemas {
    fn check(
        &self,
        topic: &str,
        rules: SchemaRules,
        records: RecordIter,
    ) -> Result<Vec<Violation>, &'static str> {
        let mut keys = rules.key.map(|rule| self.0.checker(topic, Part::Key, rule));
        let mut values = rules.value.map(|rule| self.0.checker(topic, Part::Value, rule));
        let violations = records.zip(0..).filter_map(|(record, index)| match record {
            Ok(record) => violation(keys.as_mut(), Part::Key, &record, index)
                .or_else(|| violation(values.as_mut(), Part::Value, &record, index)),
            Err(error) => {
                Some(Violation { index, reason: error.to_string(), is_unknown_schema: false })
            }
        });
        budget::metered(|| violations.take(MAX_VIOLATIONS).collect()).map_err(|cause| cause.0)
    }

    fn refresh(&self) -> BoxFuture<'_, Result<(), String>> {
        Box::pin(async { self.0.sync().await.map_err(|error| error.message) })
    }
}

/// A null key or value always passes, so that tombstones do.
fn violation(
    checker: Option<&mut Checker<'_>>,
    part: Part,
    record: &Record,
    index: i32,
) -> Option<Violation> {
    let (checker, bytes) = (checker?, if part == Part::Key { &record.key } else { &record.value });
    let mut headers = record.headers.iter().filter(|it| it.key == part.header());
    let mut check = |header| bytes.as_ref().and_then(|bytes| checker.check(bytes, header).err());
    // Of several headers, some clients read the first and others the last.
    let first = check(headers.next().and_then(|it| it.value.as_deref()));
    let error = first.or_else(|| check(headers.next_back()?.value.as_deref()))?;
    let reason = format!("invalid {part}: {error}");
    Some(Violation { index, reason, is_unknown_schema: error.is_not_found() })
}
