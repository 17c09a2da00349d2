//! Words a denial with the command that would lift it, and limits how many are logged.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use ottla_wire::base::Principal;

use super::authorizer::Verdict;
use super::binding::{Acl, Resource, WILDCARD};
use super::terms::{Operation, PatternType, Permission, ResourceKind};

/// The length of the period in which each denial is logged once.
const PERIOD_MS: u64 = 60_000;
/// The most denials that are logged in one period: for one principal, and for all.
const MAX_PER_PRINCIPAL: usize = 20;
const MAX_PER_PERIOD: usize = 200;
/// Longer names are cut off.
const MAX_NAME_BYTES: usize = 300;

/// An operation that was denied.
#[derive(Clone, Copy, Debug)]
pub struct Denial<'a> {
    /// Who asked.
    pub principal: &'a Principal,
    /// For what.
    pub operation: Operation,
    /// On which resource.
    pub resource: Resource<'a>,
    /// Why it was denied.
    pub verdict: Verdict<'a>,
}

fn cut(name: &str) -> &str {
    name.get(..name.floor_char_boundary(MAX_NAME_BYTES)).unwrap_or_default()
}

impl Denial<'_> {
    /// The command that lifts the denial. The client chooses the names, so there is none if they
    /// would grant more than was asked for, or cannot be printed as they are.
    #[must_use]
    pub fn remedy(&self) -> Option<String> {
        let is_printable =
            |name: &str| name.len() <= MAX_NAME_BYTES && !name.contains(char::is_control);
        if let Verdict::ByAcl(acl) = self.verdict {
            let options = acl.options();
            let is_usable = !options.contains(char::is_control);
            return is_usable.then(|| format!("ottla acls --remove --force {options}"));
        }
        let is_usable = |name: &str| {
            is_printable(name) && !name.is_empty() && name.trim() == name && name != WILDCARD
        };
        if !is_usable(self.resource.name) || !is_usable(self.principal.name()) {
            return None;
        }
        let acl = Acl {
            kind: self.resource.kind,
            name: self.resource.name.to_owned(),
            pattern: PatternType::Literal,
            principal: self.principal.to_string(),
            host: WILDCARD.to_owned(),
            operation: self.operation,
            permission: Permission::Allow,
        };
        Some(format!("ottla acls --add {}", acl.options()))
    }
}

impl fmt::Display for Denial<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { principal, operation, resource: Resource { kind, name }, verdict } = self;
        write!(f, "{} lacks {operation} on {kind}", cut(principal.as_str()).escape_debug())?;
        if *kind != ResourceKind::Cluster {
            write!(f, " {}", cut(name).escape_debug())?;
        }
        match verdict {
            Verdict::ByAcl(_) => f.write_str(", which an ACL denies"),
            _ => Ok(()),
        }
    }
}

/// Selects the denials to log: each once a minute, and a bounded number in all, of which no
/// principal can take more than a share.
#[derive(Debug, Default)]
pub struct DenialLimiter {
    period_end_ms: u64,
    logged: BTreeMap<String, BTreeSet<(Operation, ResourceKind, String)>>,
    count: usize,
    omitted: u64,
}

impl DenialLimiter {
    /// Returns `None` if the denial is not to be logged, and otherwise how many were omitted since
    /// the last one that was.
    pub fn on_denial(&mut self, now_ms: u64, denial: &Denial<'_>) -> Option<u64> {
        if now_ms >= self.period_end_ms {
            (self.period_end_ms, self.count) = (now_ms + PERIOD_MS, 0);
            self.logged.clear();
        }
        let Resource { kind, name } = denial.resource;
        let is_logged = self.count < MAX_PER_PERIOD && {
            let own = self.logged.entry(cut(denial.principal.as_str()).into()).or_default();
            own.len() < MAX_PER_PRINCIPAL && own.insert((denial.operation, kind, cut(name).into()))
        };
        if !is_logged {
            self.omitted += 1;
            return None;
        }
        self.count += 1;
        Some(std::mem::take(&mut self.omitted))
    }
}
