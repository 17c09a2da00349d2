//! Decides what follows from the condition of a replica's log. Nothing here reads the metadata:
//! [`super::loss`] gathers the evidence and writes the records. The first matching row of each
//! table applies.

use super::loss::LogCondition::{self, Crashed, Incomplete, Intact, Lost, MaybeRestored, Restored};
use super::producer_ids::PossibleLoss;

/// How far a partition depends on a replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Reliance {
    /// It is complete, and the partition cannot be left to another complete replica.
    LastComplete,
    /// It is alone in the ISR, or the logs are being compared or merged.
    Involved,
    /// The partition goes on without it.
    Dispensable,
}

/// How the cluster can find a leader when no replica is known to be complete.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fallback {
    /// The replicas report their logs.
    Comparison,
    /// Some node cannot read reports, but a running replica may be elected uncleanly.
    UncleanElection,
    /// The partition has to wait for the metadata level that compares logs.
    Upgrade,
}

/// What happens to a replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Demotion {
    /// It keeps its place.
    Keep,
    /// It leaves the ISR and the ELR.
    Remove,
    /// The ISR is emptied, so that the logs are compared.
    Recover,
    /// Another replica is elected uncleanly.
    Replace,
}

impl Demotion {
    pub(super) fn of(condition: LogCondition, reliance: Reliance, fallback: Fallback) -> Self {
        use Reliance::{Dispensable, Involved, LastComplete};
        match (condition, reliance, fallback) {
            (Intact, _, _) => Self::Keep,
            (_, LastComplete | Involved, Fallback::Comparison) => Self::Recover,
            (_, Involved | Dispensable, _) => Self::Remove,
            (Crashed, LastComplete, _) => Self::Keep,
            (Lost, LastComplete, Fallback::UncleanElection) => Self::Replace,
            (Incomplete | MaybeRestored | Restored | Lost, LastComplete, _) => Self::Recover,
        }
    }
}

/// The other replicas of a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Peers {
    /// There are none.
    Absent,
    /// None is known to have all committed records.
    Behind,
    /// At least one has them.
    Complete,
}

/// What one replica of a starting broker shows about the state of the producers.
#[derive(Clone, Copy, Debug)]
pub(super) struct ProducerEvidence {
    pub(super) condition: LogCondition,
    pub(super) peers: Peers,
    pub(super) is_transaction_log: bool,
    /// Whether the broker first reports now that it may have lost writes under Kafka or 0.1.0.
    pub(super) is_new_legacy_loss: bool,
    /// Whether the metadata level has the rotation of producer ids.
    pub(super) rotates_ids: bool,
}

impl ProducerEvidence {
    /// The loss for which the registration must replace the producer ids.
    pub(super) fn possible_loss(self) -> PossibleLoss {
        match self {
            Self { peers: Peers::Complete, .. } => PossibleLoss::Nothing,
            // Any partition may have lost an abort marker, which no commit may then cover.
            Self { is_new_legacy_loss: true, .. } => PossibleLoss::Anything,
            Self { is_transaction_log: false, .. } => PossibleLoss::Nothing,
            // The election judges this log. That of an earlier release cannot wait for it, because
            // the level may rise by then, and an only replica leads again without one.
            Self { peers: Peers::Behind, rotates_ids: true, .. } => PossibleLoss::Nothing,
            Self { condition: MaybeRestored | Restored | Lost, .. } => PossibleLoss::Anything,
            Self { condition: Incomplete, .. } => PossibleLoss::Unsynced,
            Self { condition: Intact | Crashed, .. } => PossibleLoss::Nothing,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CONDITIONS: [LogCondition; 6] =
        [Intact, Crashed, Incomplete, MaybeRestored, Restored, Lost];

    #[test]
    fn every_combination_has_its_demotion() {
        use Demotion::{Keep, Recover, Remove, Replace};
        use Fallback::{Comparison, UncleanElection, Upgrade};
        use Reliance::{Dispensable, Involved, LastComplete};
        let removed = [Keep, Remove, Remove, Remove, Remove, Remove];
        for (reliance, fallback, expected) in [
            (LastComplete, Comparison, [Keep, Recover, Recover, Recover, Recover, Recover]),
            (LastComplete, UncleanElection, [Keep, Keep, Recover, Recover, Recover, Replace]),
            (LastComplete, Upgrade, [Keep, Keep, Recover, Recover, Recover, Recover]),
            (Involved, Comparison, [Keep, Recover, Recover, Recover, Recover, Recover]),
            (Involved, UncleanElection, removed),
            (Involved, Upgrade, removed),
            (Dispensable, Comparison, removed),
            (Dispensable, UncleanElection, removed),
            (Dispensable, Upgrade, removed),
        ] {
            let found = CONDITIONS.map(|it| Demotion::of(it, reliance, fallback));
            assert_eq!(found, expected, "{reliance:?}, {fallback:?}");
        }
    }

    #[test]
    fn every_combination_has_its_possible_loss() {
        use PossibleLoss::{Anything, Nothing, Unsynced};
        for peers in [Peers::Absent, Peers::Behind, Peers::Complete] {
            for bits in 0..8 {
                let [is_transaction_log, is_new_legacy_loss, rotates_ids] =
                    [1, 2, 4].map(|bit| bits & bit != 0);
                let has_no_complete_peer = peers != Peers::Complete;
                let is_judged_now = is_transaction_log
                    && (peers == Peers::Absent || !rotates_ids && has_no_complete_peer);
                let expected = match (is_new_legacy_loss && has_no_complete_peer, is_judged_now) {
                    (true, _) => [Anything; 6],
                    (false, true) => [Nothing, Nothing, Unsynced, Anything, Anything, Anything],
                    (false, false) => [Nothing; 6],
                };
                let evidence = CONDITIONS.map(|condition| ProducerEvidence {
                    condition,
                    peers,
                    is_transaction_log,
                    is_new_legacy_loss,
                    rotates_ids,
                });
                assert_eq!(evidence.map(ProducerEvidence::possible_loss), expected, "{evidence:?}");
            }
        }
    }
}
