//! The transactions whose outcome no log shows. They wait until the operator sets
//! `ottla.transaction.in.doubt.resolution`.

use ottla_coordinator::transaction::Producer;
use ottla_wire::base::TopicPartition;

use super::TransactionsHandle;

impl TransactionsHandle {
    /// Whether the operator has chosen to commit a transaction in doubt; `None` while it waits.
    /// `recorded` is the outcome that is right unless a machine lost power, if there is one.
    pub(super) fn choice(&self, recorded: Option<bool>) -> Option<bool> {
        match self.0.host.dynamic.load().ottla_transaction_in_doubt_resolution.as_str() {
            "recorded" => recorded,
            "commit" => Some(true),
            "abort" => Some(false),
            _ => None,
        }
    }

    /// Returns the operator's choice for a transaction that is in doubt for `reason`, or warns that
    /// it waits for one.
    pub(super) fn resolution(
        &self,
        partition: &TopicPartition,
        producer: Producer,
        reason: &str,
        recorded: Option<bool>,
    ) -> Option<bool> {
        let (choice, mut doubts) = (self.choice(recorded), self.0.doubts.lock());
        if choice.is_some() {
            doubts.remove(&(producer, partition.clone()));
        } else if doubts.insert((producer, partition.clone()), true).is_none() {
            let hint = recorded.map_or("", |_| "; recorded is right if no machine lost power");
            tracing::warn!(
                %partition, producer_id = %producer.id,
                "a transaction is in doubt, because {reason}; `ottla configs --alter \
                 --broker-defaults --add-config ottla.transaction.in.doubt.resolution=commit`, or \
                 the same with abort, ends it{hint}"
            );
        }
        choice
    }

    /// Forgets the doubts that nobody has asked about since the last call: a command has ended
    /// their transactions, or another broker is in charge of them.
    pub(super) fn expire_doubts(&self) {
        self.0.doubts.lock().retain(|_, is_recent| std::mem::take(is_recent));
    }

    /// Whether this broker holds back a marker of `producer` in `partition` for the operator.
    pub(crate) fn is_in_doubt(&self, partition: &TopicPartition, producer: Producer) -> bool {
        self.0.doubts.lock().contains_key(&(producer, partition.clone()))
    }
}
