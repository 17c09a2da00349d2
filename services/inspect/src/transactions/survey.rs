//! Finds the transactions that hold a last stable offset back, and what their coordinators know of
//! them.
//!
//! A transaction counts as hanging only on evidence. Every coordinator must have answered, and the
//! partition must show the same transaction before and after their answers: otherwise it may have
//! ended in between.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::join_all;
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::metadata_response::MetadataResponseTopic;
use ottla_client::admin::{
    OffsetSpec, ProducerDescription, TransactionDescription, TransactionFilter,
};
use ottla_client::{Admin, ClientError, Route};
use ottla_metadata::TRANSACTION_STATE;
use ottla_wire::base::{Offset, TopicPartition};

use crate::Error;
use crate::hidden::{Hidden, is_denial};
use crate::lag::{offsets, stable_offsets};
use crate::probe::is_quorum_lost;
use crate::state::some_of;

/// The response to the lookup of a producer whose transactional id is hidden.
const ID_DENIED: ClientError =
    ClientError::Refused(ResponseError::TransactionalIdAuthorizationFailed);
/// The reason of [`Standing::Unknown`] after that response.
const HIDDEN_ID: &str = "this user may not describe all transactional ids";

/// The partitions to search. The default is all of them.
#[derive(Clone, Debug, Default)]
pub struct Scope {
    /// Only this topic.
    pub topic: Option<String>,
    /// Only this partition of the topic.
    pub partition: Option<i32>,
}

/// A partition within a [`Scope`].
pub struct Selected {
    /// The partition.
    pub partition: TopicPartition,
    /// The brokers that host it.
    pub replicas: Vec<i32>,
    has_leader: bool,
}

impl Scope {
    /// Returns the partitions of `topics` that are within the scope.
    ///
    /// # Errors
    /// The scope names a topic or partition that does not exist.
    pub fn select(&self, topics: &[MetadataResponseTopic]) -> Result<Vec<Selected>, Error> {
        let mut selected = Vec::new();
        for topic in topics {
            let name = topic.name.as_ref().map_or("", |name| name.as_str());
            let partitions = topic.partitions.iter().filter(|it| {
                self.topic.as_ref().is_none_or(|only| only == name)
                    && self.partition.is_none_or(|only| only == it.partition_index)
            });
            selected.extend(partitions.map(|it| Selected {
                partition: TopicPartition::new(name, it.partition_index),
                replicas: it.replica_nodes.iter().map(|id| id.0).collect(),
                has_leader: it.leader_id.0 >= 0,
            }));
        }
        match (&self.topic, self.partition) {
            (Some(topic), Some(index)) if selected.is_empty() => {
                Err(Error::NotFound(format!("there is no partition {topic}-{index}")))
            }
            (Some(topic), None) if selected.is_empty() => {
                Err(Error::NotFound(format!("there is no topic {topic}")))
            }
            _ => Ok(selected),
        }
    }
}

/// What will become of an open transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Standing {
    /// Its producer may still commit it. Otherwise its coordinator aborts it after the timeout.
    Running(TransactionDescription),
    /// Its coordinator has decided the outcome, and is writing the markers.
    Completing(TransactionDescription),
    /// No coordinator will end it. Holds the state of its producer's id, if a coordinator has one.
    Hanging(Option<TransactionDescription>),
    /// It is copied from the source of the named mirror, whose coordinator ends it.
    Mirrored(String),
    /// Not every coordinator could be asked. Holds the reason.
    Unknown(String),
}

impl Standing {
    /// Judges a transaction in `partition`, given what is known of its producer.
    fn of(partition: &TopicPartition, known: Option<&TransactionDescription>) -> Self {
        let Some(known) = known else { return Self::Hanging(None) };
        match (known.partitions.contains(partition), known.state.as_str()) {
            (true, "Ongoing") => Self::Running(known.clone()),
            (true, "PrepareCommit" | "PrepareAbort" | "PrepareEpochFence") => {
                Self::Completing(known.clone())
            }
            (_, "Ongoing" | "PrepareCommit" | "PrepareAbort" | "PrepareEpochFence")
            | (_, "Empty" | "CompleteCommit" | "CompleteAbort" | "Dead") => {
                Self::Hanging(Some(known.clone()))
            }
            (_, other) => Self::Unknown(format!("its coordinator reports the state {other}")),
        }
    }

    /// Whether the standing is unknown only because of the caller's rights.
    pub(crate) fn is_hidden(&self) -> bool {
        matches!(self, Self::Unknown(why) if why == HIDDEN_ID)
    }

    /// The coordinator's state of the producer's transactional id, if it has one.
    pub fn description(&self) -> Option<&TransactionDescription> {
        match self {
            Self::Running(known) | Self::Completing(known) => Some(known),
            Self::Hanging(known) => known.as_ref(),
            Self::Mirrored(_) | Self::Unknown(_) => None,
        }
    }
}

/// A transaction that is open in one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OpenTransaction {
    /// The partition.
    pub partition: TopicPartition,
    /// The offset of its first record there.
    pub first_offset: Offset,
    /// The partition's state of its producer.
    pub producer: ProducerDescription,
    /// What will become of it.
    pub standing: Standing,
}

impl OpenTransaction {
    /// Whether both are the same transaction, seen at different times.
    pub fn is(&self, other: &Self) -> bool {
        self.partition == other.partition
            && self.first_offset == other.first_offset
            && self.producer.producer_id == other.producer.producer_id
    }
}

/// The open transactions of a cluster.
#[derive(Debug, Default)]
pub struct Survey {
    /// The transactions, by partition and first offset.
    pub open: Vec<OpenTransaction>,
    /// The high watermarks of the partitions that were searched.
    pub ends: BTreeMap<TopicPartition, Offset>,
    /// The partitions that could not be searched, because no leader responded.
    pub unavailable: Vec<TopicPartition>,
    /// The partitions with an open transaction whose producers the caller may not describe.
    pub unreadable: Vec<TopicPartition>,
}

impl Survey {
    /// Searches the partitions of `scope`. Only those whose last stable offset is behind their high
    /// watermark are asked for their producers.
    ///
    /// # Errors
    /// The topics cannot be listed, or the scope names none of them.
    pub async fn take(admin: &Admin, scope: &Scope) -> Result<Self, Error> {
        let selected = scope.select(&admin.list_topics().await?)?;
        let led = || selected.iter().filter(|it| it.has_leader).map(|it| &it.partition);
        let ends = offsets(admin, led(), OffsetSpec::Latest).await?;
        let stable_ends = stable_offsets(admin, ends.keys()).await?;
        let mut survey = Self::between(admin, ends, &stable_ends).await?;
        let all = selected.iter().map(|it| &it.partition);
        survey.unavailable.extend(all.filter(|at| !stable_ends.contains_key(*at)).cloned());
        Ok(survey)
    }

    /// A sentence about the [unreadable](Self::unreadable) partitions, if there are any.
    #[must_use]
    pub fn omission(&self) -> Option<String> {
        let partitions = some_of(self.unreadable.iter())?;
        Some(format!(
            "cannot tell whether the open transactions in {partitions} hang: that needs Read on \
             the topic"
        ))
    }

    /// Searches the partitions whose last stable offset is behind their high watermark in `ends`.
    pub async fn between(
        admin: &Admin,
        ends: BTreeMap<TopicPartition, Offset>,
        stable_ends: &BTreeMap<TopicPartition, Offset>,
    ) -> Result<Self, ClientError> {
        let held = stable_ends.iter().filter(|(at, stable)| ends.get(*at) > Some(*stable));
        let held: Vec<_> = held.map(|(at, _)| at.clone()).collect();
        let (mut open, mut unavailable, mut unreadable) = (Vec::new(), Vec::new(), Vec::new());
        if held.is_empty() {
            return Ok(Self { open, ends, unavailable, unreadable });
        }
        for (at, producers) in admin.describe_producers(&held).await? {
            match producers {
                Ok(producers) => open.extend(open_in(&at, &producers)),
                Err(error) if is_denial(&error) => unreadable.push(at),
                Err(_) => unavailable.push(at),
            }
        }
        Ok(Self { open: judge(admin, open).await?, ends, unavailable, unreadable })
    }
}

/// Returns the open transactions of a partition's producers, oldest first and not yet judged.
pub fn open_in(
    partition: &TopicPartition,
    producers: &[ProducerDescription],
) -> Vec<OpenTransaction> {
    let open = producers.iter().filter_map(|producer| {
        Some(OpenTransaction {
            partition: partition.clone(),
            first_offset: producer.transaction_start?,
            producer: *producer,
            standing: Standing::Unknown("its coordinator was not asked".to_owned()),
        })
    });
    let mut open: Vec<_> = open.collect();
    open.sort_by_key(|it| it.first_offset);
    open
}

/// Asks the coordinators about transactions. Omits those that have ended meanwhile.
///
/// # Errors
/// The client is closed.
pub async fn judge(
    admin: &Admin,
    mut open: Vec<OpenTransaction>,
) -> Result<Vec<OpenTransaction>, ClientError> {
    if open.is_empty() {
        return Ok(open);
    }
    let producers = open.iter().map(|it| it.producer.producer_id).collect();
    let known = Known::ask(admin, producers).await;
    let partitions: BTreeSet<_> = open.iter().map(|it| it.partition.clone()).collect();
    let now = admin.describe_producers(&Vec::from_iter(partitions)).await?;
    open.retain_mut(|it| {
        it.standing = match (&known, now.get(&it.partition)) {
            (_, Some(Err(error))) => Standing::Unknown(format!("its partition failed: {error}")),
            (Err(error), _) if *error == ID_DENIED => Standing::Unknown(HIDDEN_ID.to_owned()),
            (Err(error), _) => Standing::Unknown(format!("a coordinator failed: {error}")),
            (Ok(known), _) => known.standing(it),
        };
        let Some(Ok(producers)) = now.get(&it.partition) else { return true };
        open_in(&it.partition, producers).iter().any(|again| again.is(it))
    });
    if open.iter().any(|it| matches!(it.standing, Standing::Hanging(_))) {
        mark_mirrored(admin, &mut open).await;
    }
    Ok(open)
}

/// Marks the transactions in mirrored topics, which no coordinator of this cluster knows. If the
/// mirrors cannot be listed, their leaders still refuse to abort them.
async fn mark_mirrored(admin: &Admin, open: &mut [OpenTransaction]) {
    for mirror in crate::mirrors::list(admin).await.unwrap_or_default() {
        let copies = mirror.topics.iter().filter(|it| it.state.is_copy());
        let topics: BTreeSet<&str> = copies.map(|it| it.name.as_str()).collect();
        for transaction in open.iter_mut().filter(|it| topics.contains(&*it.partition.topic)) {
            transaction.standing = Standing::Mirrored(mirror.name.clone());
        }
    }
}

/// What the coordinators know of some producers.
struct Known {
    by_producer: BTreeMap<i64, TransactionDescription>,
    /// Why a coordinator may know a producer that is missing from `by_producer`.
    doubt: Option<String>,
}

impl Known {
    async fn ask(admin: &Admin, producers: BTreeSet<i64>) -> Result<Self, ClientError> {
        let before = coordinators(admin).await?;
        let mut filter = TransactionFilter::default();
        filter.producer_ids = producers.iter().copied().collect();
        let mut listed = admin.list_transactions(&filter).await?;
        listed.retain(|it| producers.contains(&it.producer_id));
        let mut by_producer = BTreeMap::new();
        let described = join_all(listed.iter().map(|it| admin.describe_transaction(&it.id))).await;
        for (listing, described) in listed.iter().zip(described) {
            match described {
                Ok(described) => drop(by_producer.insert(listing.producer_id, described)),
                Err(ClientError::Refused(ResponseError::TransactionalIdNotFound)) => {}
                Err(error) => return Err(error),
            }
        }
        filter.producer_ids.retain(|id| !by_producer.contains_key(id));
        filter.fails_if_hidden = true;
        let has_hidden = !filter.producer_ids.is_empty()
            && match admin.list_transactions(&filter).await {
                Err(error) if error != ID_DENIED => return Err(error),
                listed => listed.is_err(),
            };
        let doubt = if let Some(offline) = before.iter().find(|it| it.broker < 0) {
            Some(format!("{TRANSACTION_STATE}-{} is offline", offline.partition))
        } else if coordinators(admin).await? != before {
            Some("a coordinator has just moved to another broker".to_owned())
        } else if is_quorum_lost(admin).await {
            Some("the controller quorum is lost".to_owned())
        } else {
            has_hidden.then(|| HIDDEN_ID.to_owned())
        };
        Ok(Self { by_producer, doubt })
    }

    fn standing(&self, open: &OpenTransaction) -> Standing {
        match (self.by_producer.get(&open.producer.producer_id), &self.doubt) {
            (None, Some(doubt)) => Standing::Unknown(doubt.clone()),
            (known, _) => Standing::of(&open.partition, known),
        }
    }
}

/// The leader of a partition of `__transaction_state`.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Coordinator {
    partition: i32,
    broker: i32,
    epoch: i32,
}

async fn coordinators(admin: &Admin) -> Result<BTreeSet<Coordinator>, ClientError> {
    let topics = admin.list_topics().await?;
    let is_state = |it: &&MetadataResponseTopic| {
        it.name.as_ref().is_some_and(|name| name.as_str() == TRANSACTION_STATE)
    };
    let partitions = topics.iter().filter(is_state).flat_map(|topic| &topic.partitions);
    let leaders = partitions.map(|it| Coordinator {
        partition: it.partition_index,
        broker: it.leader_id.0,
        epoch: it.leader_epoch,
    });
    let mut all: BTreeSet<_> = leaders.collect();
    if all.is_empty() {
        // An offline coordinator must raise a doubt also if its topic is hidden.
        let hidden = Hidden::reported(admin, Route::Any).await.ok().flatten().unwrap_or_default();
        let topic = hidden.topics().filter(|it| it.name == TRANSACTION_STATE);
        let partitions = topic.flat_map(|it| &it.partitions).zip(0..);
        all.extend(partitions.map(|(it, partition)| Coordinator {
            partition,
            broker: it.leader,
            epoch: it.leader_epoch,
        }));
    }
    Ok(all)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_transaction_hangs_only_if_no_coordinator_can_end_it() {
        let mut producer = ProducerDescription::default();
        (producer.producer_id, producer.transaction_start) = (7, Some(Offset(3)));
        let open = open_in(&TopicPartition::new("t", 0), &[producer]).remove(0);
        let standing = |state: Option<&str>, partition, doubt: Option<&str>| {
            let described = state.map(|state| {
                let mut described = TransactionDescription::default();
                described.state = state.to_owned();
                described.partitions = vec![TopicPartition::new("t", partition)];
                (7, described)
            });
            let (by_producer, doubt) = (described.into_iter().collect(), doubt.map(str::to_owned));
            Known { by_producer, doubt }.standing(&open).name()
        };
        assert_eq!(standing(Some("Ongoing"), 0, Some("offline")), "running");
        assert_eq!(standing(Some("PrepareCommit"), 0, None), "completing");
        assert_eq!(standing(Some("Ongoing"), 1, None), "hanging");
        assert_eq!(standing(Some("CompleteCommit"), 0, None), "hanging");
        assert_eq!(standing(None, 0, None), "hanging");
        assert_eq!(standing(None, 0, Some("offline")), "unknown");
        assert_eq!(standing(Some("ANewState"), 1, None), "unknown");
    }
}
