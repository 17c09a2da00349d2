//! Puts an open transaction into words, for `ottla transactions` and `ottla doctor`.

use ottla_client::admin::TransactionDescription;

use super::survey::{OpenTransaction, Standing};

/// How long after its timeout a transaction may stay open. Coordinators look for expired
/// transactions at intervals, and then have to write the markers.
const GRACE_MS: i64 = 60_000;

/// How to end the transactions in doubt.
const RESOLUTION: &str = "`ottla configs --alter --broker-defaults --add-config \
                          ottla.transaction.in.doubt.resolution=commit`, or the same with abort, \
                          ends all transactions in doubt";

impl Standing {
    /// The name in machine-readable output.
    pub fn name(&self) -> &'static str {
        match self {
            Self::Running(_) => "running",
            Self::Completing(_) => "completing",
            Self::Hanging(_) => "hanging",
            Self::Mirrored(_) => "mirrored",
            Self::Unknown(_) => "unknown",
        }
    }

    /// The coordinator's state of this very transaction.
    pub fn transaction(&self) -> Option<&TransactionDescription> {
        self.description().filter(|_| !matches!(self, Self::Hanging(_)))
    }
}

impl OpenTransaction {
    /// When the transaction began, if its coordinator knows it.
    #[must_use]
    pub fn start_time_ms(&self) -> Option<i64> {
        self.standing.transaction()?.start_time_ms
    }

    /// When its coordinator aborts it. A two-phase transaction (KIP-939) has no timeout.
    pub fn deadline_ms(&self) -> Option<i64> {
        let timeout_ms = self.standing.transaction()?.timeout_ms;
        let start_ms = self.start_time_ms().filter(|_| timeout_ms < i32::MAX)?;
        Some(start_ms.saturating_add(timeout_ms.into()))
    }

    /// Whether the transaction will not end unless somebody acts.
    #[must_use]
    pub fn is_stuck(&self, now_ms: i64) -> bool {
        matches!(self.standing, Standing::Hanging(_))
            || self.standing.description().is_some_and(|known| known.is_in_doubt)
            || self.deadline_ms().is_some_and(|at| now_ms.saturating_sub(at) > GRACE_MS)
    }

    /// Says whose transaction this is, how old it is, and what will become of it.
    #[must_use]
    pub fn summary(&self, now_ms: i64) -> String {
        let (id, first) = (self.producer.producer_id, self.first_offset);
        let owner = match self.standing.description() {
            Some(known) => format!("{} (producer {id})", known.id.escape_debug()),
            None => format!("producer {id}"),
        };
        let ago = |at_ms: i64| duration(now_ms.saturating_sub(at_ms));
        let age = match self.start_time_ms() {
            Some(start_ms) => format!("begun {} ago", ago(start_ms)),
            None => format!("last written {} ago", ago(self.producer.last_timestamp)),
        };
        format!("transaction of {owner} from offset {first}, {age}; {}", standing(self, now_ms))
    }

    /// Says what an operator can do.
    #[must_use]
    pub fn advice(&self) -> String {
        let id = self.producer.producer_id;
        match &self.standing {
            Standing::Running(_) => format!(
                "`ottla transactions --abort --producer-id {id}` aborts it in all its partitions \
                 and fences its producer"
            ),
            Standing::Completing(known) if known.is_in_doubt => {
                format!("{RESOLUTION}; use recorded instead if no machine lost power")
            }
            Standing::Completing(_) => "it ends by itself once each of its partitions has a \
                 leader and enough in-sync replicas"
                .to_owned(),
            Standing::Hanging(None) if self.producer.is_in_doubt => format!(
                "{RESOLUTION}; commit is right if its producer got a response to the commit"
            ),
            Standing::Hanging(_) if self.producer.is_in_doubt => format!(
                "{RESOLUTION}; commit is right if a power loss under this version took the marker, \
                 and recorded if Kafka was killed but no machine lost power"
            ),
            Standing::Hanging(_) => "its leader ends it at one of its next checks, with the \
                 outcome that is on record. `ottla transactions --abort` aborts it now, even if it \
                 was committed"
                .to_owned(),
            Standing::Mirrored(mirror) => {
                format!("end it in the source; if that is lost, `ottla mirror failover {mirror}`")
            }
            Standing::Unknown(_) if self.standing.is_hidden() => {
                "run this as a user with Describe on all transactional ids".to_owned()
            }
            Standing::Unknown(_) => "start the brokers that are down, then look again".to_owned(),
        }
    }
}

/// Says what will become of a transaction.
pub fn standing(open: &OpenTransaction, now_ms: i64) -> String {
    match &open.standing {
        Standing::Running(known) => {
            let end = match open.deadline_ms().map(|at| at.saturating_sub(now_ms)) {
                None => "never times out".to_owned(),
                Some(left @ 0..) => format!("times out in {}", duration(left)),
                Some(left) => format!("timed out {} ago", duration(left.saturating_neg())),
            };
            format!("it is running, coordinated by broker {}, and {end}", known.coordinator)
        }
        Standing::Completing(known) if known.is_in_doubt => {
            "it is in doubt after an unclean stop of Kafka or version 0.1.0".to_owned()
        }
        Standing::Completing(known) => {
            let outcome = if known.state == "PrepareCommit" { "committed" } else { "aborted" };
            format!("it is {outcome}, and broker {} is writing its markers", known.coordinator)
        }
        Standing::Hanging(_) if open.producer.is_in_doubt => {
            "it is in doubt: its marker is lost, and its coordinator's log allows both outcomes"
                .to_owned()
        }
        Standing::Hanging(None) => "it is hanging: no coordinator knows this producer".to_owned(),
        Standing::Hanging(Some(known)) => format!(
            "it is hanging: its coordinator, broker {}, has no transaction in this partition",
            known.coordinator
        ),
        Standing::Mirrored(mirror) => format!("it ends when mirror {mirror} copies its marker"),
        Standing::Unknown(why) => format!("whether it will end is unknown: {why}"),
    }
}

/// Formats milliseconds in the largest unit that gives at least 2.
fn duration(ms: i64) -> String {
    let units = [(86_400_000, "days"), (3_600_000, "h"), (60_000, "min")];
    let (size, unit) = units.into_iter().find(|(size, _)| ms >= 2 * size).unwrap_or((1_000, "s"));
    format!("{} {unit}", ms.max(0) / size)
}

#[cfg(test)]
mod tests {
    use ottla_client::admin::ProducerDescription;
    use ottla_wire::base::{Offset, TopicPartition};

    use super::*;

    #[test]
    fn a_running_transaction_is_stuck_only_well_after_its_timeout() {
        let running = |timeout_ms| {
            let mut known = TransactionDescription::default();
            (known.id, known.timeout_ms) = ("app".to_owned(), timeout_ms);
            known.start_time_ms = Some(0);
            OpenTransaction {
                partition: TopicPartition::new("t", 0),
                first_offset: Offset(3),
                producer: ProducerDescription::default(),
                standing: Standing::Running(known),
            }
        };
        assert_eq!(
            running(600_000).summary(45_000),
            "transaction of app (producer 0) from offset 3, begun 45 s ago; it is running, \
             coordinated by broker 0, and times out in 9 min"
        );
        assert_eq!([20_000, 80_000].map(|now| running(10_000).is_stuck(now)), [false, true]);
        assert!(!running(i32::MAX).is_stuck(i64::MAX), "a two-phase transaction");
    }
}
