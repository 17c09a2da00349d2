//! Compares this cluster's ACLs with those of a mirror's source, and makes them follow.
//!
//! The id of a copied ACL starts with the first half of its mirror's id, and ends with a mark. So
//! a later mirror can tell it from the ACLs that were created here, which stay.

use std::collections::BTreeSet;
use std::sync::Arc;

use uuid::Uuid;

use super::Mirror;
use crate::acl::{Acl, ResourceKind};
use crate::{MetadataImage, MetadataRecord};

/// The last four bytes of a copied ACL's id.
const MARK: [u8; 4] = *b"copy";

/// How this cluster's ACLs differ from a source's.
#[derive(Debug, Default)]
pub struct AclComparison {
    to_add: BTreeSet<Acl>,
    to_remove: Vec<Uuid>,
    /// The ACLs that stay although the source lacks them: those that were created here and cover a
    /// copy, and those of a deleted mirror that a moved application may need.
    pub only_here: Vec<Arc<Acl>>,
}

impl AclComparison {
    /// Compares the ACLs of `image` with those in the `source` of `mirror`.
    #[must_use]
    pub fn of(image: &MetadataImage, mirror: &Mirror, source: &BTreeSet<Acl>) -> Self {
        let topics = image.topics_of_mirror(&mirror.name);
        let (copies, promoted): (Vec<_>, Vec<_>) = topics.partition(|it| it.state.is_copy());
        let covers = |acl: &Acl, topic: &str| acl.kind == ResourceKind::Topic && acl.covers(topic);
        let covers_copy = |acl: &Acl| copies.iter().any(|it| covers(acl, &it.name));
        // An application that has moved keeps its rights when it is locked out of the source.
        let has_moved =
            |acl: &Acl| promoted.iter().any(|it| covers(acl, &it.name)) && !covers_copy(acl);
        // So does one that an earlier mirror has moved. Its groups are not known.
        let earlier = image.mirrors.topics.values();
        let earlier: Vec<_> = earlier
            .filter(|it| {
                it.mirror.is_empty() && it.backup.is_none() && image.topic_by_id(it.id).is_some()
            })
            .collect();
        let may_have_moved_earlier = |acl: &Acl| match covers_copy(acl) {
            true => earlier.iter().any(|it| covers(acl, &it.name)),
            false => !earlier.is_empty() || image.topics().any(|it| covers(acl, &it.name)),
        };

        let mut out = Self { to_add: source.clone(), ..Self::default() };
        for (id, acl) in image.acls().sorted() {
            let is_from = |mirror: &Mirror| mirror.id.as_u64_pair().0 == id.as_u64_pair().0;
            let is_marked = id.as_bytes().ends_with(&MARK);
            let is_orphan = is_marked && !image.mirrors().any(|it| is_from(it));
            let follows = is_from(mirror) || is_orphan && !may_have_moved_earlier(acl);
            let is_in_source = source.contains(&**acl);
            let is_current = is_in_source && is_marked && !is_orphan;
            if follows && !is_current && !has_moved(acl) {
                // If the source has it, it returns in the same batch with an id of this mirror.
                out.to_remove.push(id);
                continue;
            }
            out.to_add.remove(&**acl);
            if !is_in_source && (is_orphan || covers_copy(acl)) {
                out.only_here.push(Arc::clone(acl));
            }
        }
        out.to_add.retain(|acl| !has_moved(acl));
        out
    }

    /// Whether the mirror has nothing to change.
    #[must_use]
    pub fn is_synced(&self) -> bool {
        self.to_add.is_empty() && self.to_remove.is_empty()
    }
}

pub(super) fn sync_acls(
    image: &MetadataImage,
    mirror: &Mirror,
    source: &BTreeSet<Acl>,
) -> Vec<MetadataRecord> {
    let AclComparison { to_add, to_remove, .. } = AclComparison::of(image, mirror, source);
    let (prefix, _) = mirror.id.as_u64_pair();
    let mark = u64::from(u32::from_be_bytes(MARK));
    let ids = (0..=u32::MAX).map(|it| Uuid::from_u64_pair(prefix, (u64::from(it) << 32) | mark));
    let unused = ids.filter(|id| !image.acls().contains(*id));
    let added = to_add.into_iter().zip(unused);
    let added = added.map(|(acl, id)| MetadataRecord::Acl { id, acl: Arc::new(acl) });
    to_remove.into_iter().map(|id| MetadataRecord::RemoveAcl { id }).chain(added).collect()
}
