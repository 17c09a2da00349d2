//! Reports ACL changes that tools write to ZooKeeper. They are not executed: a znode carries no
//! principal, so whoever reaches ZooKeeper could grant itself any right.

use super::plan::{Inputs, Plan};
use super::view::Blocked;
use crate::layout::{ACL_CHANGES, OWNER, child};
use crate::znode::Op;

/// Deletes the notifications from before the takeover, whose ACLs were imported. Later ones stay
/// until the operator deletes them, so that `ottla doctor` finds them too.
pub(super) fn plan(inputs: &Inputs<'_>) -> Result<Plan, Blocked> {
    let view = inputs.view;
    // The watch on the root reports the creation of a parent.
    let (root, owner) = (view.list("/"), view.get(OWNER));
    let lists = ACL_CHANGES.map(|parent| view.children(parent));
    let claimed_at = root.and(owner)?.map_or(0, |it| it.czxid);
    let mut paths = Vec::new();
    for (parent, names) in ACL_CHANGES.into_iter().zip(lists) {
        paths.extend(names?.iter().map(|name| child(parent, name)));
    }
    let found = paths.iter().zip(view.get_all(&paths)?).filter_map(|(path, it)| Some((path, it?)));
    let (old, new): (Vec<_>, Vec<_>) = found.partition(|(_, it)| it.czxid < claimed_at);
    let warning = new.iter().max_by_key(|(_, it)| it.czxid).map(|(_, last)| {
        format!(
            "{} ACL change(s) in ZooKeeper are not in force, the last one for {:?}: repeat them \
             with `ottla acls --bootstrap-server`",
            new.len(),
            String::from_utf8_lossy(last.data.get(..400).unwrap_or(&last.data))
        )
    });
    let deletions = old.into_iter().map(|(path, found)| Op::delete(path, found));
    Ok(Plan::write(deletions.collect()).warning(warning))
}
