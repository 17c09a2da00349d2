//! The ACLs of an image.
//!
//! The cost of finding those of one principal for one resource does not grow with their number: it
//! is one hash lookup for the name, one for `*`, and one for each length that a prefix has.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use ipnet::IpNet;
use ottla_wire::base::GroupDigest;
use uuid::Uuid;

use super::binding::{Acl, AclFilter, PatternFilter, Resource, WILDCARD};
use super::terms::{PatternType, ResourceKind};
use crate::shared_map::SharedMap;

/// The addresses that the host of an ACL stands for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Hosts {
    All,
    Block(IpNet),
    /// The host is a name. Kafka accepts one too, and never resolves it.
    None,
}

impl Hosts {
    fn parse(host: &str) -> Self {
        let block = || match host.split_once('/') {
            Some((address, bits)) => IpNet::new(address.parse().ok()?, bits.parse().ok()?).ok(),
            None => Some(host.parse::<IpAddr>().ok()?.to_canonical().into()),
        };
        if host == WILDCARD { Self::All } else { block().map_or(Self::None, Self::Block) }
    }

    pub(super) fn contain(self, address: IpAddr) -> bool {
        let Self::Block(block) = self else { return self == Self::All };
        block.contains(&address.to_canonical())
    }
}

impl Acl {
    /// The estimated memory in the index, where most ACLs have a map of principals of their own.
    pub(super) fn bytes(&self) -> usize {
        1_500 + 2 * (self.name.len() + self.principal.len()) + self.host.len()
    }

    /// Whether any client can have the ACL's host, which a host name cannot be.
    #[must_use]
    pub fn has_usable_host(&self) -> bool {
        Hosts::parse(&self.host) != Hosts::None
    }
}

/// An ACL in the index.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Rule {
    pub(super) id: Uuid,
    pub(super) acl: Arc<Acl>,
    pub(super) hosts: Hosts,
    /// Set if the principal is a group.
    pub(super) group: Option<GroupDigest>,
}

/// The ACLs with one resource pattern, by principal. Each list is sorted by id and is not empty.
pub(super) type Rules = BTreeMap<Arc<str>, Arc<Vec<Rule>>>;

/// The ACLs with one resource type and one pattern type.
#[derive(Clone, Debug, Default, PartialEq)]
struct Patterns {
    by_name: SharedMap<Arc<str>, Arc<Rules>>,
    /// How many of the names have each length.
    lengths: BTreeMap<usize, usize>,
}

/// A set of ACLs. A clone shares all that a change does not touch.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Acls {
    by_id: SharedMap<Uuid, Arc<Acl>>,
    index: BTreeMap<(ResourceKind, PatternType), Arc<Patterns>>,
    bytes: usize,
}

impl Acls {
    /// What frees their memory, for messages.
    pub const REMEDY: &str =
        "delete unused ACLs, replace many by a prefixed one, or raise the nodes' memory limit";

    /// The number of ACLs.
    #[must_use]
    pub fn count(&self) -> usize {
        self.by_id.size()
    }

    /// Their estimated memory.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    pub(crate) fn contains(&self, id: Uuid) -> bool {
        self.by_id.get(&id).is_some()
    }

    pub(crate) fn insert(&mut self, id: Uuid, acl: Arc<Acl>) {
        self.remove(id);
        self.bytes += acl.bytes();
        let patterns = Arc::make_mut(self.index.entry((acl.kind, acl.pattern)).or_default());
        if patterns.by_name.get(acl.name.as_str()).is_none() {
            patterns.by_name.insert_mut(acl.name.as_str().into(), Arc::default());
            *patterns.lengths.entry(acl.name.len()).or_default() += 1;
        }
        let rules = patterns.by_name.get_mut(acl.name.as_str()).expect("the name is indexed");
        let own = Arc::make_mut(rules).entry(acl.principal.as_str().into()).or_default();
        let (hosts, group) = (Hosts::parse(&acl.host), GroupDigest::of_principal(&acl.principal));
        let rule = Rule { id, acl: Arc::clone(&acl), hosts, group };
        let at = own.partition_point(|it| it.id < id);
        Arc::make_mut(own).insert(at, rule);
        self.by_id.insert_mut(id, acl);
    }

    pub(crate) fn remove(&mut self, id: Uuid) {
        const INDEXED: &str = "every ACL is indexed";
        let Some(acl) = self.by_id.get(&id).cloned() else { return };
        self.by_id.remove_mut(&id);
        self.bytes -= acl.bytes();
        let (name, key) = (acl.name.as_str(), (acl.kind, acl.pattern));
        let patterns = Arc::make_mut(self.index.get_mut(&key).expect(INDEXED));
        let rules = Arc::make_mut(patterns.by_name.get_mut(name).expect(INDEXED));
        let own = Arc::make_mut(rules.get_mut(acl.principal.as_str()).expect(INDEXED));
        own.retain(|rule| rule.id != id);
        if own.is_empty() {
            rules.remove(acl.principal.as_str());
        }
        if rules.is_empty() {
            patterns.by_name.remove_mut(name);
            let count = patterns.lengths.get_mut(&name.len()).expect(INDEXED);
            *count -= 1;
            if *count == 0 {
                patterns.lengths.remove(&name.len());
            }
        }
        if patterns.lengths.is_empty() {
            self.index.remove(&key);
        }
    }

    /// All ACLs with their ids, sorted by id.
    pub(crate) fn sorted(&self) -> BTreeMap<Uuid, &Arc<Acl>> {
        self.by_id.iter().map(|(id, acl)| (*id, acl)).collect()
    }

    /// The rules of every pattern that applies to `resource`.
    pub(super) fn covering(&self, resource: Resource<'_>) -> impl Iterator<Item = &Rules> {
        let Resource { kind, name } = resource;
        let literal = self.index.get(&(kind, PatternType::Literal)).into_iter();
        let literal = literal.flat_map(move |it| [name, WILDCARD].map(|name| it.by_name.get(name)));
        let prefixed = self.index.get(&(kind, PatternType::Prefixed)).into_iter();
        let prefixed = prefixed.flat_map(move |it| {
            let lengths = it.lengths.range(..=name.len());
            lengths.map(move |(length, _)| it.by_name.get(name.get(..*length)?))
        });
        literal.chain(prefixed).flatten().map(|rules| &**rules)
    }

    /// The rules of every pattern for resources of this type.
    pub(super) fn of_kind(&self, kind: ResourceKind) -> impl Iterator<Item = &Rules> {
        let patterns =
            PatternType::VALUES.iter().filter_map(move |it| self.index.get(&(kind, *it)));
        patterns.flat_map(|it| it.by_name.iter()).map(|(_, rules)| &**rules)
    }

    /// A superset of the ACLs that `filter` selects, in no particular order.
    pub(super) fn candidates(&self, filter: &AclFilter) -> Vec<&Rule> {
        let name = filter.name.as_deref().filter(|_| filter.pattern != PatternFilter::Match);
        let mut lists: Vec<&Arc<Vec<Rule>>> = Vec::new();
        for Patterns { by_name, .. } in self.index.values().map(|it| &**it) {
            match (name.map(|name| by_name.get(name)), filter.principal.as_deref()) {
                (None, _) => lists.extend(by_name.iter().flat_map(|(_, rules)| rules.values())),
                (Some(None), _) => {}
                (Some(Some(rules)), None) => lists.extend(rules.values()),
                (Some(Some(rules)), Some(principal)) => lists.extend(rules.get(principal)),
            }
        }
        lists.into_iter().flat_map(|list| list.iter()).collect()
    }

    /// The ACLs that `filter` selects, sorted.
    #[must_use]
    pub fn matching(&self, filter: &AclFilter) -> Vec<&Acl> {
        let all = self.candidates(filter).into_iter().map(|rule| &*rule.acl);
        let mut found: Vec<_> = all.filter(|acl| filter.matches(acl)).collect();
        found.sort_unstable();
        found
    }
}

impl FromIterator<Acl> for Acls {
    fn from_iter<T: IntoIterator<Item = Acl>>(all: T) -> Self {
        let mut acls = Self::default();
        (0..).zip(all).for_each(|(id, acl)| acls.insert(Uuid::from_u128(id), Arc::new(acl)));
        acls
    }
}
