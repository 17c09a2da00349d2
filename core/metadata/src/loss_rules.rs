//! Decides what follows from the condition of a replica's log. Nothing here reads the metadata:
//! [`super::loss`] gathers the evidence and writes the records. The first matching row of each
//! table applies.

use super::loss::LogCondition::{self, Crashed, Incomplete, Intact, Lost, MaybeRestored, Restored};
use super::producer_ids::PossibleLoss;

/// How far a partition depends on a replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Reliance {
    /// It is alone in the ISR, or is complete and the partition cannot be left to another complete
    /// replica, or the logs are being compared or merged.
    Needed,
    /// The partition goes on without it.
    Dispensable,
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
}

impl Demotion {
    pub(super) fn of(condition: LogCondition, reliance: Reliance) -> Self {
        match (condition, reliance) {
            (Intact, _) => Self::Keep,
            (_, Reliance::Needed) => Self::Recover,
            (_, Reliance::Dispensable) => Self::Remove,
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
    /// Whether the registration has [`super::loss::UNSYNCED_COORDINATOR`].
    pub(super) was_unsynced: bool,
}

impl ProducerEvidence {
    /// The loss for which the registration must replace the producer ids.
    pub(super) fn possible_loss(self) -> PossibleLoss {
        match self {
            Self { peers: Peers::Complete, .. } => PossibleLoss::Nothing,
            // Any partition may have lost an abort marker, which no commit may then cover.
            Self { is_new_legacy_loss: true, .. } => PossibleLoss::Anything,
            Self { is_transaction_log: false, .. } => PossibleLoss::Nothing,
            Self { condition: Incomplete, was_unsynced: true, .. } => PossibleLoss::Anything,
            // The election judges this log. An only replica leads again without one.
            Self { peers: Peers::Behind, was_unsynced: false, .. } => PossibleLoss::Nothing,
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
        use Demotion::{Keep, Recover, Remove};
        for (reliance, expected) in [
            (Reliance::Needed, [Keep, Recover, Recover, Recover, Recover, Recover]),
            (Reliance::Dispensable, [Keep, Remove, Remove, Remove, Remove, Remove]),
        ] {
            assert_eq!(CONDITIONS.map(|it| Demotion::of(it, reliance)), expected, "{reliance:?}");
        }
    }

    #[test]
    fn every_combination_has_its_possible_loss() {
        use PossibleLoss::{Anything, Nothing, Unsynced};
        for peers in [Peers::Absent, Peers::Behind, Peers::Complete] {
            for bits in 0..8 {
                let [is_transaction_log, is_new_legacy_loss, was_unsynced] =
                    [1, 2, 4].map(|bit| bits & bit != 0);
                let has_no_complete_peer = peers != Peers::Complete;
                let is_judged_now = is_transaction_log
                    && (peers == Peers::Absent || was_unsynced && has_no_complete_peer);
                let expected = match (is_new_legacy_loss && has_no_complete_peer, is_judged_now) {
                    (true, _) => [Anything; 6],
                    (false, true) if was_unsynced => {
                        [Nothing, Nothing, Anything, Anything, Anything, Anything]
                    }
                    (false, true) => [Nothing, Nothing, Unsynced, Anything, Anything, Anything],
                    (false, false) => [Nothing; 6],
                };
                let evidence = CONDITIONS.map(|condition| ProducerEvidence {
                    condition,
                    peers,
                    is_transaction_log,
                    is_new_legacy_loss,
                    was_unsynced,
                });
                assert_eq!(evidence.map(ProducerEvidence::possible_loss), expected, "{evidence:?}");
            }
        }
    }
}
