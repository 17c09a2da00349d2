//! Metadata changes that the controller makes without a request: it raises the metadata level,
//! adds replicas to the internal topics, and creates the first SCRAM users.

use std::collections::BTreeMap;
use std::time::Duration;

use actix::Context;
use ottla_metadata::{
    INTERNAL_TOPICS, MetadataImage, MetadataLevel, MetadataRecord, SAFE_REPLICAS, SERVICE_TOPICS,
    bootstrap_scram, finish_forming, grow_internal_topic, raise_to_floor, upgrade_level,
};
use ottla_runtime::{monotonic_ms, run_interval};
use ottla_wire::base::BrokerId;

use super::ControllerActor;
use super::cluster_defaults::update_agreement;
use super::commands::{Command, Origin};
use super::outputs::Waiter;
use super::submission::Submission;

/// How often the active controller checks whether a change is due.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// How long after the first broker new topics wait for the other known ones.
const BROKER_WAIT_MS: u64 = 30_000;

/// What the active controller saw at its previous check, so that it logs each change once.
#[derive(Default)]
struct Reported {
    /// The replication factor of each internal topic, if it was below the configured one.
    replicas: BTreeMap<&'static str, Option<usize>>,
}

impl ControllerActor {
    /// Starts the periodic check. A standalone node needs none: its registration decides all.
    pub(super) fn start_maintenance(&mut self, ctx: &mut Context<Self>) {
        if self.cluster.is_none() {
            return;
        }
        let mut reported = Reported::default();
        self.brokers_due_ms = monotonic_ms() + BROKER_WAIT_MS;
        run_interval(ctx, CHECK_INTERVAL, move |controller, ctx| {
            match controller.pipeline.tip().brokers().filter(|it| it.has_broker_role()).count() {
                // Dedicated controllers may start long before any broker.
                0 => controller.brokers_due_ms = monotonic_ms() + BROKER_WAIT_MS,
                SAFE_REPLICAS.. => controller.brokers_due_ms = 0,
                _ => {}
            }
            controller.submit_due_changes(ctx);
            if controller.quorum_leader() == Some(controller.context.origin.broker) {
                controller.warn_of_missing_replicas(&mut reported);
            }
        });
    }

    /// Whether a topic that is created now would get fewer replicas than in a moment.
    pub(super) fn awaits_brokers(&self) -> bool {
        let image = self.pipeline.tip();
        monotonic_ms() < self.brokers_due_ms
            && image.placeable_brokers() < SAFE_REPLICAS
            && self.cluster.as_ref().is_some_and(|it| it.knows_unregistered_node(image))
    }

    pub(super) fn quorum_leader(&self) -> Option<BrokerId> {
        self.consensus.as_ref()?.leader()
    }

    pub(super) fn submit_due_changes(&mut self, ctx: &mut Context<Self>) {
        let Some(leader) = self.quorum_leader() else { return };
        if leader == self.context.origin.broker {
            self.raise_level_to_floor(ctx);
            let upgrade = self.level_upgrade(self.pipeline.tip(), &self.context.origin);
            self.submit_change(upgrade, ctx);
        }
        // Any node may be the only one that was given the users.
        let users = &self.context.origin.bootstrap_users;
        if !self.lanes.has_own_commands() && !bootstrap_scram(self.pipeline.tip(), users).is_empty()
        {
            self.admit(Submission::new(Command::CreateBootstrapUsers, None), ctx);
        }
    }

    /// Raises the level of an older cluster to the floor. This precedes every decision, whatever
    /// `ottla.metadata.level.auto.upgrade` says.
    pub(super) fn raise_level_to_floor(&mut self, ctx: &mut Context<Self>) {
        let before = self.pipeline.tip();
        let mut records = raise_to_floor(before, self.context.origin.rules.controller_listener());
        if records.is_empty() {
            return;
        }
        let (from, to) = (before.metadata_level().0, MetadataLevel::FLOOR.0);
        tracing::info!(
            from,
            to,
            "raising the metadata level to the lowest one that this version runs at"
        );
        if !before.can_agree_on_defaults()
            && before.brokers().count() > 1
            && let Ok((after, _)) = before.apply(&records)
        {
            records.extend(update_agreement(before, &after, None));
        }
        self.submit_change(records, ctx);
    }

    /// Appends the changes that become due through `records`, if they add or remove a node.
    pub(super) fn append_due_records(&self, records: &mut Vec<MetadataRecord>, origin: &Origin) {
        // A record that keeps the broker epoch only amends a registration, as disk pressure does.
        let epoch_of = |id| self.pipeline.tip().broker(id).map(|it| it.epoch);
        let registered = records.iter().find_map(|record| match record {
            MetadataRecord::RegisterBroker(it) => {
                (epoch_of(it.broker_id) != Some(it.broker_epoch)).then_some(it.broker_id)
            }
            _ => None,
        });
        let unregisters = |record| matches!(record, &MetadataRecord::UnregisterBroker { .. });
        if registered.is_none() && !records.iter().any(unregisters) {
            return;
        }
        // Submitting the records reports a conflict with the image.
        let Ok((image, _)) = self.pipeline.tip().apply(&*records) else { return };
        if let Some(broker) = registered {
            let rules = &origin.rules;
            let internal = INTERNAL_TOPICS.iter().map(|it| (it.name, rules.internal_replicas(it)));
            for (topic, replicas) in internal.chain(SERVICE_TOPICS.map(|it| (it, SAFE_REPLICAS))) {
                records.extend(grow_internal_topic(&image, topic, replicas, broker));
            }
        }
        let upgrade = self.level_upgrade(&image, origin);
        if let Ok((upgraded, _)) = image.apply(&upgrade) {
            records.extend(upgrade);
            records.extend(update_agreement(self.pipeline.tip(), &upgraded, registered));
            records.extend(bootstrap_scram(&upgraded, &origin.bootstrap_users));
        }
    }

    /// The voters of the metadata quorum.
    pub(super) fn quorum_voters(&self) -> Vec<BrokerId> {
        self.cluster.as_ref().map_or_else(|| vec![self.context.origin.broker], |it| it.voters())
    }

    fn level_upgrade(&self, image: &MetadataImage, origin: &Origin) -> Vec<MetadataRecord> {
        let voters = self.quorum_voters();
        if voters.is_empty() {
            Vec::new()
        } else if image.is_forming() {
            finish_forming(image, &voters, self.context.first_level)
        } else if origin.rules.auto_upgrades_level() {
            upgrade_level(image, &voters, MetadataLevel::LATEST)
        } else {
            Vec::new()
        }
    }

    /// Submits `records`, if there are any. If another entry wins the race, the check is repeated.
    fn submit_change(&mut self, records: Vec<MetadataRecord>, ctx: &mut Context<Self>) {
        if !records.is_empty() {
            self.submit(records, Waiter::Maintenance, ctx);
        }
    }

    fn warn_of_missing_replicas(&self, reported: &mut Reported) {
        for topic in &INTERNAL_TOPICS {
            let (name, setting) = (topic.name, topic.setting("replication.factor"));
            let configured = self.context.origin.rules.internal_replicas(topic);
            let replicas = self.pipeline.tip().target_replication_factor(name);
            let replicas = replicas.filter(|replicas| *replicas < configured);
            if reported.replicas.insert(name, replicas).flatten() != replicas
                && let Some(replicas) = replicas
            {
                tracing::warn!(
                    replicas,
                    configured,
                    "{name} has fewer replicas than {setting}; brokers are added to it as they \
                     start"
                );
            }
        }
    }
}
