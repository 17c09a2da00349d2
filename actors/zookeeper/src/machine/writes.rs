//! Validates operations and applies them as one transaction, or not at all.

use super::SessionId;
use crate::acl::{self, Principal};
use crate::protocol::{CreateMode, ErrorCode, Operation, Outcome};
use crate::state::{BUILT_IN, Change, State, Undo};
use crate::tree::{Lifetime, Node, is_valid_path, parent_of};

/// The limit on the memory of all znodes. Beyond it, only writes that do not grow the tree succeed.
pub(super) const MAX_TREE_BYTES: usize = 512 << 20;

/// Who writes, and when.
pub(super) struct Writer<'a> {
    pub(super) principal: &'a Principal,
    pub(super) session: SessionId,
    pub(super) time_ms: i64,
}

/// The operations of a transaction that succeeded.
#[derive(Default)]
pub(super) struct Applied {
    pub(super) changes: Vec<Change>,
    pub(super) outcomes: Vec<Outcome>,
    pub(super) undo: Undo,
}

/// The operation that failed a transaction.
pub(super) struct Rejected {
    pub(super) index: usize,
    pub(super) error: ErrorCode,
}

impl Writer<'_> {
    /// Applies all operations to `state`, each seeing those before it, or none.
    pub(super) fn apply(
        &self,
        state: &mut State,
        operations: Vec<Operation>,
    ) -> Result<Applied, Rejected> {
        let (mut applied, mut undo) = (Applied::default(), Undo::default());
        let max_bytes = MAX_TREE_BYTES.max(state.tree.bytes());
        for (index, operation) in operations.into_iter().enumerate() {
            let returns_stat = matches!(operation, Operation::Create { returns_stat: true, .. });
            let result = self.validate(state, operation).and_then(|change| {
                if let Some(change) = &change {
                    state.apply(self.time_ms, change, &mut undo).expect("the change is valid");
                }
                if state.tree.bytes() > max_bytes {
                    Err(ErrorCode::SystemError)
                } else {
                    Ok(change)
                }
            });
            match result {
                Ok(change) => {
                    applied.outcomes.push(outcome(state, change.as_ref(), returns_stat));
                    applied.changes.extend(change);
                }
                Err(error) => {
                    state.roll_back(undo);
                    return Err(Rejected { index, error });
                }
            }
        }
        Ok(Applied { undo, ..applied })
    }

    /// The change that `operation` makes, if any.
    fn validate(&self, state: &State, operation: Operation) -> Result<Option<Change>, ErrorCode> {
        Ok(Some(match operation {
            Operation::Create { mut path, data, acl, mode, is_sequential, .. } => {
                let parent = self.parent_for_create(state, &path, is_sequential)?;
                if is_sequential {
                    path.push_str(&format!("{:010}", parent.children_created));
                }
                if state.tree.get(&path).is_some() {
                    return Err(ErrorCode::NodeExists);
                }
                if matches!(parent.lifetime, Lifetime::Ephemeral(_)) {
                    return Err(ErrorCode::NoChildrenForEphemerals);
                }
                let lifetime = match mode {
                    CreateMode::Persistent => Lifetime::Persistent,
                    CreateMode::Ephemeral => Lifetime::Ephemeral(self.session),
                    CreateMode::Container => Lifetime::Container,
                    CreateMode::Unsupported => return Err(ErrorCode::Unimplemented),
                };
                Change::Create { path, data, acl: self.principal.resolve(acl)?, lifetime }
            }
            Operation::Delete { path, version } => {
                let is_deletable = is_valid_path(&path) && !BUILT_IN.contains(&path.as_str());
                let parent = parent_of(&path).filter(|_| is_deletable);
                self.node(state, parent.ok_or(ErrorCode::BadArguments)?, acl::DELETE)?;
                let node = state.tree.get(&path).ok_or(ErrorCode::NoNode)?;
                check_version(version, node.version)?;
                if node.num_children > 0 {
                    return Err(ErrorCode::NotEmpty);
                }
                Change::Delete { path }
            }
            Operation::SetData { path, data, version } => {
                check_version(version, self.node(state, &path, acl::WRITE)?.version)?;
                Change::SetData { path, data }
            }
            Operation::SetAcl { path, acl, version } => {
                let acl = self.principal.resolve(acl)?;
                check_version(version, self.node(state, &path, acl::ADMIN)?.aversion)?;
                Change::SetAcl { path, acl }
            }
            Operation::Check { path, version } => {
                check_version(version, self.node(state, &path, acl::READ)?.version)?;
                return Ok(None);
            }
        }))
    }

    fn parent_for_create<'a>(
        &self,
        state: &'a State,
        path: &str,
        is_sequential: bool,
    ) -> Result<&'a Node, ErrorCode> {
        // The sequence number completes the name, which may otherwise be empty.
        let whole = format!("{path}{}", if is_sequential { "0" } else { "" });
        if !is_valid_path(&whole) {
            return Err(ErrorCode::BadArguments);
        }
        self.node(state, parent_of(&whole).ok_or(ErrorCode::NodeExists)?, acl::CREATE)
    }

    fn node<'a>(&self, state: &'a State, path: &str, needs: i32) -> Result<&'a Node, ErrorCode> {
        let missing = if is_valid_path(path) { ErrorCode::NoNode } else { ErrorCode::BadArguments };
        let node = state.tree.get(path).ok_or(missing)?;
        self.principal.check(&node.acl, needs).map(|()| node)
    }
}

/// The version -1 matches any.
fn check_version(expected: i32, actual: i32) -> Result<(), ErrorCode> {
    if expected == -1 || expected == actual { Ok(()) } else { Err(ErrorCode::BadVersion) }
}

/// The result of a change that has just been applied.
fn outcome(state: &State, change: Option<&Change>, returns_stat: bool) -> Outcome {
    let stat = |path: &str| state.tree.get(path).expect("the znode was just written").stat();
    match change {
        Some(Change::Create { path, .. }) => {
            Outcome::Created(path.clone(), returns_stat.then(|| stat(path)))
        }
        Some(Change::Delete { .. }) => Outcome::Deleted,
        Some(Change::SetData { path, .. } | Change::SetAcl { path, .. }) => {
            Outcome::Updated(stat(path))
        }
        Some(Change::Session(..)) | None => Outcome::Checked,
    }
}
