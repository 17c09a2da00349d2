//! Limits on `$ref`, with which a short and flat schema can nest or expand without end.

use std::collections::BTreeSet;

use referencing::{Draft, Registry, Resolver, uri};
use serde_json::Value;

use super::document::Document;
use crate::error::{Result, fail};

const BASE: &str = "json-schema:///";
/// How many different subschemas `$ref` may name.
const MAX_TARGETS: usize = 2000;
/// How deeply the subschemas for one value may nest.
const MAX_DEPTH: usize = 32;
const MAX_STEPS: usize = 300_000;

/// The keywords that apply subschemas to the parts of a value.
const DESCENDING: [&str; 6] =
    ["properties", "patternProperties", "additionalProperties", "items", "prefixItems", "contains"];

/// What each level of a value can add to the work of validating it.
#[derive(Default)]
pub(super) struct Growth {
    /// The factor for the number of visits.
    pub(super) fan_out: usize,
    /// The levels of recursion.
    pub(super) depth: usize,
    /// The work of finding this out.
    steps: usize,
}

#[derive(Clone)]
struct Node<'a> {
    json: &'a Value,
    resolver: Resolver<'a>,
    draft: Draft,
}

impl<'a> Node<'a> {
    fn enter(&self, json: &'a Value) -> Self {
        let inner = self.resolver.in_subresource(self.draft.create_resource_ref(json));
        Self { json, resolver: inner.unwrap_or_else(|_| self.resolver.clone()), draft: self.draft }
    }

    fn targets(&self) -> impl Iterator<Item = Self> {
        ["$ref", "$dynamicRef", "$recursiveRef"].into_iter().filter_map(|keyword| {
            let found = self.resolver.lookup(self.json[keyword].as_str()?).ok()?;
            let (json, resolver, draft) = found.into_inner();
            Some(Self { json, resolver, draft })
        })
    }

    /// Counts the subschemas that apply to the same value as this one and descend into it.
    fn fan_out(&self, depth: usize, growth: &mut Growth) -> Result<usize> {
        // Each of these keywords evaluates the subschemas below it again.
        let repeating = ["unevaluatedProperties", "unevaluatedItems"].into_iter();
        let depth = depth + 4 * repeating.filter(|it| self.json.get(it).is_some()).count();
        growth.depth = growth.depth.max(depth + 1);
        growth.steps += 1;
        if depth > MAX_DEPTH || growth.steps > MAX_STEPS {
            return fail("$ref, allOf, anyOf and oneOf form a loop, or nest or expand too much");
        }
        let json = self.json;
        let lists = ["allOf", "anyOf", "oneOf", "dependencies", "dependentSchemas"].into_iter();
        let single = ["not", "if", "then", "else"].into_iter().filter_map(|it| json.get(it));
        let inner = lists.flat_map(|it| children(&json[it])).chain(single).map(|it| self.enter(it));
        let own = usize::from(DESCENDING.iter().any(|it| json.get(it).is_some()));
        inner
            .chain(self.targets())
            .try_fold(own, |sum, it| Ok(sum + it.fan_out(depth + 1, growth)?))
    }
}

fn children(json: &Value) -> impl Iterator<Item = &Value> {
    crate::memory::children(json).filter(|it| it.is_object() || it.is_array())
}

/// Checks the limits. Without `$ref`, the size of the schema alone bounds the work.
pub(super) fn check(Document { json, draft, imports }: &Document) -> Result<Growth> {
    let registry = Registry::new().draft(*draft).retriever(imports.clone());
    let registry = registry.add(BASE, draft.create_resource_ref(json)).and_then(|it| it.prepare());
    let registry = registry.or_else(fail)?;
    let resolver = registry.resolver(uri::from_str(BASE).or_else(fail)?);
    let mut pending = vec![Node { json, resolver, draft: *draft }.enter(json)];
    let (mut seen, mut targets, mut growth) = (BTreeSet::new(), BTreeSet::new(), Growth::default());
    while let Some(node) = pending.pop() {
        if seen.insert(std::ptr::from_ref(node.json)) {
            growth.fan_out = node.fan_out(0, &mut growth)?.max(growth.fan_out);
            pending.extend(node.targets().filter(|it| targets.insert(std::ptr::from_ref(it.json))));
            pending.extend(children(node.json).map(|it| node.enter(it)));
        }
        if targets.len() > MAX_TARGETS {
            return fail(format!("$ref may name at most {MAX_TARGETS} different subschemas"));
        }
    }
    Ok(if targets.is_empty() { Growth::default() } else { growth })
}
