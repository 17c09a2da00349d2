//! The actions that the commands for all types of groups have in common.

use crate::kit::Action;

pub(super) const COMMON: [Action; 6] = [
    Action::reads("--list"),
    Action::reads("--describe"),
    Action::reads("--reset-offsets"),
    Action::changes(
        "--reset-offsets --execute",
        "Reset the offsets of the groups {group} {all-groups}",
    ),
    Action::deletes_matches("--delete"),
    Action::deletes("--delete-offsets", "Delete committed offsets of {group}"),
];

/// The common actions, followed by a command's `own`. A wrong `TOTAL` fails to compile.
pub(crate) const fn common_and<const TOTAL: usize>(own: &[Action]) -> [Action; TOTAL] {
    let mut all = [COMMON[0]; TOTAL];
    let (common, rest) = all.split_at_mut(COMMON.len());
    common.copy_from_slice(&COMMON);
    rest.copy_from_slice(own);
    all
}
