//! Selects the ACLs that a mirror copies, so that it changes no right to a local topic unasked.
//!
//! An ACL that covers a local topic is copied as it is only if this cluster has it already, or the
//! operator accepts that. Otherwise it is narrowed: each mirrored topic that it covers gets an ACL
//! of its own. Leaving it out would open those topics if it is a Deny.

use std::collections::BTreeSet;

use ottla_metadata::acl::{Acl, AclFilter, PatternType, ResourceKind};
use ottla_metadata::mirror::{AclObstacle, Attention, Difference, DifferenceKind, Mirror};
use ottla_metadata::{ApiError, MetadataImage};

use super::discovery::is_reserved;
use crate::{abbreviate, refusal};

/// The most ACLs that narrowing may yield, as many as one CreateAcls request may have.
const MAX_NARROWED: usize = 10_000;
/// The most topics that an obstacle names.
const MAX_NAMED: usize = 10;

/// The topics of this cluster, by whose ACLs they should have.
pub(crate) struct Scope<'a> {
    mirrored: BTreeSet<&'a str>,
    local: BTreeSet<&'a str>,
    /// The ACLs on topics that this cluster has.
    present: BTreeSet<&'a Acl>,
}

/// What becomes of the source's ACLs.
#[derive(Debug, Default)]
pub(crate) struct Selection {
    /// The ACLs to have.
    pub(crate) acls: BTreeSet<Acl>,
    /// Those of the source that are narrowed, in words.
    narrowed: Vec<String>,
    /// Those that this cluster has although they cover local topics, in words.
    wide: Vec<String>,
}

/// Those of `topics` that `acl` applies to.
fn covered<'a>(acl: &'a Acl, topics: &'a BTreeSet<&'a str>) -> impl Iterator<Item = &'a str> {
    let is_wildcard = acl.pattern == PatternType::Literal && acl.name == "*";
    let start = if is_wildcard { "" } else { acl.name.as_str() };
    topics.range::<&str, _>(start..).copied().take_while(move |topic| match acl.pattern {
        _ if acl.kind != ResourceKind::Topic => false,
        PatternType::Literal => is_wildcard || *topic == start,
        PatternType::Prefixed => topic.starts_with(start),
    })
}

impl<'a> Scope<'a> {
    /// `planned` has the topics that `mirror` is about to create or adopt.
    pub(crate) fn of(
        image: &'a MetadataImage,
        mirror: &Mirror,
        planned: impl Iterator<Item = &'a str>,
    ) -> Self {
        let mut ids = BTreeSet::from_iter(image.topics_of_mirror(&mirror.name).map(|it| it.id));
        // The copies in other mirrors of the same source are no topics of this cluster's own.
        let source = &mirror.source_cluster_id;
        for other in image.mirrors().filter(|it| it.source_cluster_id == *source) {
            let copies = image.topics_of_mirror(&other.name).filter(|it| it.state.is_copy());
            ids.extend(copies.filter(|_| !source.is_empty()).map(|it| it.id));
        }
        let (mut mirrored, mut local) = (BTreeSet::from_iter(planned), BTreeSet::new());
        for topic in image.topics().filter(|it| !is_reserved(&it.name)) {
            if ids.contains(&topic.id) {
                mirrored.insert(&*topic.name);
            } else if !mirrored.contains(&*topic.name) {
                local.insert(&*topic.name);
            }
        }
        let on_topics = AclFilter { kind: Some(ResourceKind::Topic), ..AclFilter::default() };
        Self { mirrored, local, present: image.acls().matching(&on_topics).into_iter().collect() }
    }

    /// Lets the rights change for the local topics that `names` has as `acls:TOPIC`, or `acls`.
    pub(crate) fn ignore(&mut self, names: &[String]) {
        let is_named =
            |topic: &str| Difference::of_topic(DifferenceKind::Acls, topic, "").is_named_in(names);
        self.local.retain(|topic| !is_named(topic));
    }

    /// The ACLs of `source` that would change a right to a local topic.
    pub(crate) fn obstacles(&self, source: &BTreeSet<Acl>) -> Vec<AclObstacle> {
        let new = source.iter().filter(|acl| !self.present.contains(acl));
        let obstacles = new.map(|acl| AclObstacle {
            acl: acl.to_string(),
            topics: covered(acl, &self.local).take(MAX_NAMED).map(str::to_owned).collect(),
            topic_count: covered(acl, &self.local).count(),
        });
        obstacles.filter(|it| it.topic_count > 0).collect()
    }

    /// The ACLs here that apply `acl` to single local topics. A topic becomes local when another
    /// mirror promotes it, and must then keep the ACLs that this mirror has given it.
    fn narrowed_earlier(&self, acl: &Acl) -> impl Iterator<Item = &'a Acl> {
        self.present.iter().copied().filter(move |it| {
            (it.pattern, it.operation, it.permission)
                == (PatternType::Literal, acl.operation, acl.permission)
                && (&it.principal, &it.host) == (&acl.principal, &acl.host)
                && self.local.contains(it.name.as_str())
                && covered(acl, &BTreeSet::from([it.name.as_str()])).count() == 1
        })
    }

    /// Narrows the [obstacles](Self::obstacles) among the ACLs of `source`.
    pub(crate) fn select(&self, source: BTreeSet<Acl>) -> Result<Selection, ApiError> {
        let (mut selection, mut count) = (Selection::default(), 0);
        for acl in source {
            if covered(&acl, &self.local).next().is_none() {
                selection.acls.insert(acl);
            } else if self.present.contains(&acl) {
                selection.wide.push(acl.to_string());
                selection.acls.insert(acl);
            } else {
                count += covered(&acl, &self.mirrored).count();
                if count > MAX_NARROWED {
                    return Err(refusal(format!(
                        "keeping the source's ACLs from the local topics would take more than \
                         {MAX_NARROWED} ACLs: narrow '{acl}' in the source, or accept it with \
                         `ottla acls --add {}`",
                        acl.options()
                    )));
                }
                selection.acls.extend(covered(&acl, &self.mirrored).map(|topic| Acl {
                    name: topic.to_owned(),
                    pattern: PatternType::Literal,
                    ..acl.clone()
                }));
                selection.acls.extend(self.narrowed_earlier(&acl).cloned());
                selection.narrowed.push(acl.to_string());
            }
        }
        Ok(selection)
    }
}

impl Selection {
    /// The notes for the status of `mirror`. They name ACLs, but not the topics that those cover,
    /// which the reader of the status may not be allowed to see.
    pub(crate) fn differences(&self, mirror: &str) -> Vec<Difference> {
        let narrowed = (
            &self.narrowed,
            "these ACLs of the source cover local topics, so they apply only to mirrored ones here",
            "if one should apply to the local topics too, add it with `ottla acls --add`",
        );
        let wide = (
            &self.wide,
            "these ACLs of the source also apply to local topics here",
            "to keep one to the mirrored topics, remove it here with `ottla acls --remove`",
        );
        let found = [narrowed, wide].into_iter().filter(|(acls, ..)| !acls.is_empty());
        let note = |(acls, what, advice): (&Vec<String>, &str, &str)| {
            let what = format!("{what}: {}", abbreviate(acls));
            let difference = Difference::of_mirror(DifferenceKind::Acls, mirror, what);
            difference.attention(Attention::Note).advice(advice)
        };
        found.map(note).collect()
    }
}

#[cfg(test)]
mod tests {
    use ottla_metadata::acl::{Operation, Permission};

    use super::*;

    /// A Deny on a topic. A `*` after a name makes that a prefix.
    fn acl(name: &str) -> Acl {
        let prefix = name.strip_suffix('*').filter(|it| !it.is_empty());
        Acl {
            kind: ResourceKind::Topic,
            name: prefix.unwrap_or(name).to_owned(),
            pattern: prefix.map_or(PatternType::Literal, |_| PatternType::Prefixed),
            principal: "User:ann".to_owned(),
            host: "*".to_owned(),
            operation: Operation::Read,
            permission: Permission::Deny,
        }
    }

    fn scope<'a>() -> Scope<'a> {
        let (mirrored, local) = (["orders", "pay"].into(), ["events", "payroll"].into());
        Scope { mirrored, local, present: BTreeSet::new() }
    }

    #[test]
    fn an_acl_that_covers_a_local_topic_is_an_obstacle_and_is_narrowed() {
        for (name, local, copied) in [
            ("*", &["events", "payroll"][..], &["orders", "pay"][..]),
            ("pay*", &["payroll"], &["pay"]),
            ("events", &["events"], &[]),
            ("pay", &[], &["pay"]),
            ("or*", &[], &["or*"]),
            ("later", &[], &["later"]),
        ] {
            let source = BTreeSet::from([acl(name)]);
            let obstacles = scope().obstacles(&source);
            assert_eq!(Vec::from_iter(obstacles.iter().flat_map(|it| &it.topics)), local, "{name}");
            let selection = scope().select(source).unwrap();
            assert_eq!(selection.acls, copied.iter().map(|it| acl(it)).collect(), "{name}");
            assert_eq!(selection.differences("old").len(), obstacles.len(), "{name}");
        }
        let on_groups = Acl { kind: ResourceKind::Group, ..acl("*") };
        assert!(scope().obstacles(&[on_groups].into()).is_empty());
    }

    #[test]
    fn an_acl_is_copied_whole_if_it_is_here_or_all_its_topics_are_accepted() {
        let source = BTreeSet::from([acl("*")]);
        for (names, is_whole) in
            [("acls", true), ("acls:events acls:payroll", true), ("acls:events acls:pay", false)]
        {
            let mut scope = scope();
            scope.ignore(&Vec::from_iter(names.split(' ').map(str::to_owned)));
            assert_eq!(scope.obstacles(&source).is_empty(), is_whole, "{names}");
            assert_eq!(scope.select(source.clone()).unwrap().acls == source, is_whole, "{names}");
        }
        let stored = Scope { present: source.iter().collect(), ..scope() };
        assert!(stored.obstacles(&source).is_empty());
        let selection = stored.select(source.clone()).unwrap();
        assert_eq!(selection.acls, source);
        assert!(selection.differences("old")[0].what.contains("also apply to local topics"));
    }

    #[test]
    fn a_topic_that_has_become_local_keeps_its_narrowed_acl() {
        let of_bob = Acl { principal: "User:bob".to_owned(), ..acl("payroll") };
        let here = [acl("payroll"), acl("events"), of_bob];
        let scope = Scope { present: here.iter().collect(), ..scope() };
        let selection = scope.select([acl("pay*")].into()).unwrap();
        assert_eq!(selection.acls, [acl("pay"), acl("payroll")].into());
    }

    #[test]
    fn narrowing_has_a_limit() {
        let names = Vec::from_iter((0..=MAX_NARROWED).map(|it| it.to_string()));
        let scope = Scope { mirrored: names.iter().map(String::as_str).collect(), ..scope() };
        assert!(scope.select([acl("*")].into()).is_err());
    }
}
