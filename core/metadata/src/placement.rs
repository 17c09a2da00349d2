//! Replica placement, striped over racks and brokers like Kafka's `StripedReplicaPlacer`.
//!
//! Racks, and the brokers within each rack, are used round-robin from a random start. After as many
//! partitions as there are usable brokers, both orders are shuffled so that the same replica sets
//! do not keep recurring. A fenced broker may be a follower, but never the leader.
//!
//! Unlike in Kafka, a broker that is fenced or short of disk space then gives way to a better one.

use std::collections::BTreeMap;

use kafka_protocol::error::ResponseError;
use ottla_wire::base::BrokerId;

use super::ApiError;
use super::disk_pressure::DiskPressure;
use super::image::MetadataImage;

/// A source of randomness, injected so that tests are reproducible.
pub trait RandomSource {
    /// Returns a random number in `0..n`, or 0 if `n` is 0.
    fn below(&mut self, n: usize) -> usize;
    /// Returns a new, unique topic id.
    fn topic_id(&mut self) -> ottla_wire::base::TopicId;
}

#[derive(Default)]
struct Ring {
    brokers: Vec<BrokerId>,
    index: usize,
    offset: usize,
    epoch: usize,
}

impl Ring {
    fn start(&mut self, rng: &mut dyn RandomSource) {
        self.brokers.sort();
        self.offset = rng.below(self.brokers.len());
    }

    fn next(&mut self, epoch: usize) -> Option<BrokerId> {
        let n = self.brokers.len();
        if n == 0 {
            return None;
        }
        if self.epoch != epoch {
            self.epoch = epoch;
            self.index = 0;
            self.offset = (self.offset + 1) % n;
        }
        if self.index >= n {
            return None;
        }
        let broker = self.brokers.get((self.index + self.offset) % n).copied();
        self.index += 1;
        broker
    }
}

#[derive(Default)]
struct Rack {
    fenced: Ring,
    unfenced: Ring,
}

/// How well a broker can take a new replica.
struct Candidate {
    rack: Option<String>,
    is_fenced: bool,
    pressure: DiskPressure,
    /// How often it has taken the place of another broker.
    substitutions: usize,
}

impl MetadataImage {
    /// How many brokers can get new replicas. Fenced ones count: they catch up when they return.
    #[must_use]
    pub fn placeable_brokers(&self) -> usize {
        self.brokers().filter(|it| it.has_broker_role() && !self.is_cordoned(it.id)).count()
    }
}

/// Generates the replica sets for the partitions of one request.
pub(super) struct Placer {
    racks: Vec<Rack>,
    candidates: BTreeMap<BrokerId, Candidate>,
    total: usize,
    unfenced: usize,
    cordoned: usize,
    epoch: usize,
    offset: usize,
}

fn shuffle<T>(items: &mut [T], rng: &mut dyn RandomSource) {
    for i in (1..items.len()).rev() {
        items.swap(i, rng.below(i + 1));
    }
}

impl Placer {
    /// Creates a placer over the brokers of `image` that are not cordoned.
    pub(super) fn new(image: &MetadataImage, rng: &mut dyn RandomSource) -> Self {
        let mut by_name: BTreeMap<Option<String>, Rack> = BTreeMap::new();
        let (mut total, mut unfenced, mut cordoned) = (0, 0, 0);
        let mut candidates = BTreeMap::new();
        for broker in image.brokers().filter(|b| b.has_broker_role()) {
            if image.is_cordoned(broker.id) {
                cordoned += 1;
                continue;
            }
            let candidate = Candidate {
                rack: broker.rack.clone(),
                is_fenced: broker.fenced,
                pressure: broker.disk_pressure(),
                substitutions: 0,
            };
            candidates.insert(broker.id, candidate);
            let rack = by_name.entry(broker.rack.clone()).or_default();
            total += 1;
            if broker.fenced {
                rack.fenced.brokers.push(broker.id);
            } else {
                unfenced += 1;
                rack.unfenced.brokers.push(broker.id);
            }
        }
        let mut racks: Vec<Rack> = by_name.into_values().collect();
        for rack in &mut racks {
            rack.fenced.start(rng);
            rack.unfenced.start(rng);
        }
        let offset = rng.below(racks.len());
        Self { racks, candidates, total, unfenced, cordoned, epoch: 0, offset }
    }

    fn check(&self, replicas: usize) -> Result<(), String> {
        if replicas == 0 {
            Err("a partition needs at least 1 replica".into())
        } else if self.unfenced == 0 {
            Err("no unfenced broker is available".into())
        } else if replicas > self.total {
            Err(format!("replication factor {replicas} exceeds the broker count of {}", self.total))
        } else {
            Ok(())
        }
    }

    /// The replicas of the next partition, the preferred leader first.
    pub(super) fn place(
        &mut self,
        replicas: usize,
        rng: &mut dyn RandomSource,
    ) -> Result<Vec<BrokerId>, ApiError> {
        self.check(replicas).map_err(|mut why| {
            if self.cordoned > 0 {
                why += &format!(", not counting {} with cordoned.log.dirs", self.cordoned);
            }
            ApiError::new(ResponseError::InvalidReplicationFactor, why)
        })?;
        if self.epoch == self.unfenced && self.unfenced > 1 {
            shuffle(&mut self.racks, rng);
            for rack in &mut self.racks {
                shuffle(&mut rack.unfenced.brokers, rng);
                shuffle(&mut rack.fenced.brokers, rng);
            }
            self.epoch = 0;
        }
        self.offset %= self.racks.len();
        let mut out = self.collect(replicas);
        for index in 0..out.len() {
            if let Some(better) = self.substitute(out[index], &out, rng) {
                self.candidates.entry(better).and_modify(|it| it.substitutions += 1);
                out[index] = better;
            }
        }
        self.epoch += 1;
        self.offset += 1;
        Ok(out)
    }

    /// A better broker than `id`, which is one of `replicas`, if that is fenced or short of space.
    ///
    /// Only a full disk is worth giving up a rack for. A fenced broker may just be restarting.
    fn substitute(
        &self,
        id: BrokerId,
        replicas: &[BrokerId],
        rng: &mut dyn RandomSource,
    ) -> Option<BrokerId> {
        let current = &self.candidates[&id];
        let pressure = if current.is_fenced { DiskPressure::Full } else { current.pressure };
        if pressure == DiskPressure::None {
            return None;
        }
        let in_rack = |of: &Candidate| {
            let others = replicas.iter().filter(|other| **other != id);
            others.filter(|other| self.candidates[*other].rack == of.rack).count()
        };
        let mut better: Vec<_> = self.candidates.iter().collect();
        better.retain(|(other, it)| {
            !it.is_fenced
                && it.pressure < pressure
                && !replicas.contains(other)
                && (current.pressure == DiskPressure::Full || in_rack(it) <= in_rack(current))
        });
        shuffle(&mut better, rng);
        let best = better.iter().min_by_key(|(_, it)| (in_rack(it), it.pressure, it.substitutions));
        best.map(|(id, _)| **id)
    }

    /// Picks the replicas. Requires that `check` passed: there are enough brokers, one unfenced.
    fn collect(&mut self, replicas: usize) -> Vec<BrokerId> {
        let n = self.racks.len();
        let mut out = Vec::with_capacity(replicas);
        let mut first_rack = None;
        for step in 0..n {
            let index = (self.offset + step) % n;
            let next = self.racks.get_mut(index).and_then(|r| r.unfenced.next(self.epoch));
            if let Some(leader) = next {
                out.push(leader);
                first_rack = Some(index);
                break;
            }
        }
        let mut index = self.offset;
        let mut idle = 0;
        while out.len() < replicas && idle <= n + 1 {
            // The leader's rack already has a replica, so skip it in the first round over the
            // racks, but only then.
            if first_rack == Some(index) {
                first_rack = None;
            } else if let Some(rack) = self.racks.get_mut(index) {
                let next = rack.unfenced.next(self.epoch).or_else(|| rack.fenced.next(self.epoch));
                match next {
                    Some(broker) => {
                        out.push(broker);
                        idle = 0;
                    }
                    None => idle += 1,
                }
            }
            index = (index + 1) % n;
        }
        out
    }
}
