//! Collects the reasons for a rebalance, for its single log line.

use std::fmt;

use super::{GroupCoordinator, GroupId};

/// The maximum number of characters kept of a member id or a reason.
const MAX_CHARS: usize = 200;

/// The membership changes since the group's last completed rebalance.
#[derive(Clone, Debug, Default)]
pub(super) struct RebalanceReasons {
    first: Option<String>,
    others: usize,
}

impl RebalanceReasons {
    pub(super) fn add(&mut self, member: &str, what: &str) {
        let short = |text: &str| text.chars().take(MAX_CHARS).collect::<String>();
        match self.first {
            Some(_) => self.others += 1,
            None => self.first = Some(format!("{} {}", short(member), short(what))),
        }
    }
}

impl fmt::Display for RebalanceReasons {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let first = self.first.as_deref().unwrap_or("coordinator started");
        match self.others {
            0 => f.write_str(first),
            others => write!(f, "{first}, and {others} more"),
        }
    }
}

impl GroupCoordinator {
    /// Records a member event that causes its group to rebalance.
    pub(super) fn add_rebalance_reason(&mut self, id: &GroupId, member: &str, what: &str) {
        tracing::debug!(group = %id, member, "member {what}");
        if let Some(group) = self.groups.get_mut(id) {
            group.rebalance_reasons.add(member, what);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_cause_is_named_and_the_others_are_counted() {
        let mut causes = RebalanceReasons::default();
        causes.add("a", "joined");
        assert_eq!(causes.to_string(), "a joined");
        causes.add("b", "left");
        causes.add("c", "left");
        assert_eq!(causes.to_string(), "a joined, and 2 more");
        let mut long = RebalanceReasons::default();
        long.add(&"é".repeat(5_000), "joined");
        assert_eq!(long.to_string().chars().count(), MAX_CHARS + " joined".len());
    }
}
