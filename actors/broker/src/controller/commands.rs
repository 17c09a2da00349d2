//! Turns each command into metadata records and a response, with the decisions of `ottla-metadata`.

use std::collections::BTreeMap;

use actix::Context;
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use kafka_protocol::messages::{CreateTopicsRequest, CreateTopicsResponse};
use kafka_protocol::protocol::StrBytes;
use ottla_metadata::acl::{create_acls, delete_acls};
use ottla_metadata::mirror::change_mirror;
use ottla_metadata::quota::alter_quotas;
use ottla_metadata::{
    ApiError, ConfigRecord, DecisionContext, MAX_PARTITIONS_PER_REQUEST, MetadataImage,
    MetadataRecord, PRODUCER_ID_BLOCK, ResourceType, allocate_producer_ids, alter_configs,
    alter_partitions, alter_scram, create_partitions, create_topics, delete_topics,
    import_metadata, initial_balancer_mode, is_internal_topic, log_dirs_failed,
    register_with_losses, replace_ids_after_election, skip_past_producer_ids, take_over,
    too_many_partitions, unregister_broker, update_features,
};
use ottla_runtime::now;
use ottla_wire::base::{ProducerId, TopicName};

use super::messages::{AutoCreated, Command, ProducerIdBlock, Registration, Reply};
use super::outputs::{Outcome, Retry, Waiter};
use super::{ControllerActor, ControllerError, ControllerRules};

/// A waiter that replies with `response` once the records are applied. If another entry wins the
/// race, `retry` rebuilds the command so that it is decided on the newer image.
fn waiter<T: Send + 'static>(
    reply: Reply<T>,
    response: T,
    retry: impl FnOnce(Reply<T>) -> Command + Send + 'static,
) -> Waiter {
    // A failed send is ignored: the change is committed even if the sender has given up.
    Waiter::new(move |outcome| {
        let result = match outcome {
            Outcome::Done => Ok(response),
            Outcome::Failed(error) => Err(error),
            Outcome::Stale if reply.is_closed() => return None,
            Outcome::Stale => return Some(Retry::Command(retry(reply))),
        };
        drop(reply.send(result));
        None
    })
}

impl Command {
    /// Whether its sender has stopped waiting for the response.
    pub(super) fn is_abandoned(&self) -> bool {
        match self {
            Self::CreateTopics(_, reply) => reply.is_closed(),
            Self::AutoCreate(_, reply) => reply.is_closed(),
            Self::DeleteTopics(_, reply) => reply.is_closed(),
            Self::CreatePartitions(_, reply) => reply.is_closed(),
            Self::AlterConfigs(_, reply) | Self::AlterPartitions(_, reply) => reply.is_closed(),
            Self::UnregisterBroker(_, reply) | Self::UpdateFeatures(_, reply) => reply.is_closed(),
            Self::AlterScram(_, reply) => reply.is_closed(),
            Self::CreateAcls(_, reply) | Self::AlterQuotas(_, reply) => reply.is_closed(),
            Self::DeleteAcls(_, reply) => reply.is_closed(),
            Self::Mirror(_, reply) => reply.is_closed(),
            Self::Bridge(_, reply) => reply.is_closed(),
            Self::AllocateProducerIds(reply) => reply.is_closed(),
            Self::Broker(_, reply)
            | Self::RegisterBroker(_, reply)
            | Self::TakeIn(_, reply)
            | Self::TakeOver(_, reply)
            | Self::LogDirsFailed(_, _, reply)
            | Self::Shutdown(reply) => reply.is_closed(),
        }
    }

    /// Whether the command comes from a client, which can retry after an error.
    pub(super) fn is_from_client(&self) -> bool {
        !matches!(
            self,
            Self::Broker(..)
                | Self::RegisterBroker(..)
                | Self::TakeIn(..)
                | Self::TakeOver(..)
                | Self::LogDirsFailed(..)
                | Self::Shutdown(..)
        )
    }
}

impl ControllerActor {
    /// Decides `command` on the newest image, including pending records, and submits the result.
    pub(super) fn decide(&mut self, command: Command, ctx: &mut Context<Self>) {
        if let Command::Shutdown(reply) = command {
            return self.shut_down(reply, ctx);
        }
        if self.consensus.is_some() {
            self.correct_registrations(ctx);
        }
        let Some(consensus) = &self.consensus else {
            return refuse(command, ControllerError::Unavailable);
        };
        let image = std::sync::Arc::clone(self.pipeline.tip());
        let rules = std::sync::Arc::clone(&self.context.rules);
        let mut context = DecisionContext {
            image: &image,
            broker: self.context.broker,
            rules: &*rules,
            defaults: rules.topic_defaults(&image),
            rng: &mut self.rng,
        };
        let (mut records, waiter) = match command {
            Command::CreateTopics(request, reply) => {
                let decision = create_topics(&mut context, &request);
                let retry = move |reply| Command::CreateTopics(request, reply);
                (decision.records, waiter(reply, decision.response, retry))
            }
            Command::AutoCreate(names, reply) => {
                let (records, created) = auto_create(&mut context, &*rules, names.clone());
                self.creation_failures.log(&created, now());
                (records, waiter(reply, created, move |reply| Command::AutoCreate(names, reply)))
            }
            Command::DeleteTopics(request, reply) => {
                let decision = delete_topics(&image, &request);
                let retry = move |reply| Command::DeleteTopics(request, reply);
                (decision.records, waiter(reply, decision.response, retry))
            }
            Command::CreatePartitions(request, reply) => {
                let decision = create_partitions(&mut context, &request);
                let retry = move |reply| Command::CreatePartitions(request, reply);
                (decision.records, waiter(reply, decision.response, retry))
            }
            Command::AlterConfigs(change, reply) => {
                let decision = alter_configs(&context, &change.resources, change.validate_only);
                let retry = move |reply| Command::AlterConfigs(change, reply);
                (decision.records, waiter(reply, decision.response, retry))
            }
            Command::AlterPartitions(alterations, reply) => {
                let decision = alter_partitions(&image, &alterations);
                let retry = move |reply| Command::AlterPartitions(alterations, reply);
                (decision.records, waiter(reply, decision.response, retry))
            }
            Command::AlterScram(changes, reply) => {
                let decision = alter_scram(&image, &changes);
                let retry = move |reply| Command::AlterScram(changes, reply);
                (decision.records, waiter(reply, decision.response, retry))
            }
            Command::UpdateFeatures(updates, reply) => {
                let Some(voters) = self.quorum_voters() else {
                    return drop(reply.send(Err(ControllerError::Unavailable)));
                };
                let decision = update_features(&image, &voters, &updates);
                let retry = move |reply| Command::UpdateFeatures(updates, reply);
                (decision.records, waiter(reply, decision.response, retry))
            }
            Command::CreateAcls(acls, reply) => {
                let decision = create_acls(&image, &acls, context.rng);
                let retry = move |reply| Command::CreateAcls(acls, reply);
                (decision.records, waiter(reply, decision.response, retry))
            }
            Command::DeleteAcls(filters, reply) => {
                let decision = delete_acls(&image, &filters);
                let retry = move |reply| Command::DeleteAcls(filters, reply);
                (decision.records, waiter(reply, decision.response, retry))
            }
            Command::AlterQuotas(change, reply) => {
                let decision = alter_quotas(&image, &change.changes, change.validate_only);
                let retry = move |reply| Command::AlterQuotas(change, reply);
                (decision.records, waiter(reply, decision.response, retry))
            }
            Command::UnregisterBroker(broker, reply) => {
                let decision = unregister_broker(&image, broker);
                let retry = move |reply| Command::UnregisterBroker(broker, reply);
                (decision.records, waiter(reply, decision.response, retry))
            }
            Command::Mirror(change, reply) => {
                let decision = change_mirror(&mut context, &change, now().wall_ms);
                let retry = move |reply| Command::Mirror(change, reply);
                (decision.records, waiter(reply, decision.response, retry))
            }
            Command::Bridge(command, reply) => {
                let decision = command.decide(&mut context);
                let retry = move |reply| Command::Bridge(command, reply);
                (decision.records, waiter(reply, decision.response, retry))
            }
            Command::Broker(request, reply) => {
                let records = request.decide(&image, self.context.broker, consensus.leader());
                (records, waiter(reply, (), move |reply| Command::Broker(request, reply)))
            }
            Command::AllocateProducerIds(reply) => {
                let (first, record) = allocate_producer_ids(&image, self.context.broker);
                let block = ProducerIdBlock { first: ProducerId(first), count: PRODUCER_ID_BLOCK };
                (vec![record], waiter(reply, block, Command::AllocateProducerIds))
            }
            Command::RegisterBroker(registration, reply) => {
                let min_isr = rules.min_insync_replicas();
                let Registration { record, losses } = &registration;
                let mut records = register_with_losses(&image, record.clone(), losses, min_isr);
                records.extend(skip_past_producer_ids(&image, record.broker_id, now().wall_ms));
                records.extend(initial_balancer_mode(&image));
                records.extend(initial_unclean_election(&image, &*rules));
                records.extend(rules.keep_restored_settings(&image, record.broker_id));
                let retry = move |reply| Command::RegisterBroker(registration, reply);
                (records, waiter(reply, (), retry))
            }
            Command::TakeIn(found, reply) => {
                let configs = |name: &TopicName| imported_topic_settings(name, &*rules, &image);
                let broker = self.context.broker;
                let records = import_metadata(&image, broker, &found, &configs, &mut self.rng);
                (records, waiter(reply, (), move |reply| Command::TakeIn(found, reply)))
            }
            Command::TakeOver(kafka, reply) => {
                // Kafka's dynamic settings come later, and so take precedence.
                let mut records = Vec::from_iter(initial_unclean_election(&image, &*rules));
                let (broker, min_isr) = (self.context.broker, rules.min_insync_replicas());
                records.extend(take_over(&image, broker, &kafka, min_isr));
                (records, waiter(reply, (), move |reply| Command::TakeOver(kafka, reply)))
            }
            Command::LogDirsFailed(broker, usable, reply) => {
                let records = log_dirs_failed(&image, broker, usable.clone());
                let retry = move |reply| Command::LogDirsFailed(broker, usable, reply);
                (records, waiter(reply, (), retry))
            }
            Command::Shutdown(reply) => (Vec::new(), waiter(reply, (), Command::Shutdown)),
        };
        self.append_due_records(&mut records);
        self.submit(records, waiter, ctx);
    }

    /// Submits `records` to the pipeline; `waiter` learns the outcome.
    pub(super) fn submit(
        &mut self,
        mut records: Vec<MetadataRecord>,
        waiter: Waiter,
        ctx: &mut Context<Self>,
    ) {
        records.extend(replace_ids_after_election(self.pipeline.tip(), &records));
        let mut out = Vec::new();
        if let Err((error, waiter)) = self.pipeline.decided(records, waiter, &mut out) {
            tracing::error!(%error, "a decision conflicts with the metadata it was based on");
            waiter.fail(ControllerError::Lost);
        }
        self.run(out, ctx);
    }
}

/// The record that enables unclean elections in a new cluster, if the settings do. Like
/// `min.insync.replicas`, this must not depend on which node decides.
fn initial_unclean_election(
    image: &MetadataImage,
    rules: &dyn ControllerRules,
) -> Option<MetadataRecord> {
    (image.features().is_empty() && rules.unclean_election_enabled()).then(|| {
        MetadataRecord::Config(ConfigRecord {
            resource_type: ResourceType::Broker.code(),
            resource_name: String::new(),
            name: "unclean.leader.election.enable".to_owned(),
            value: Some(true.to_string()),
        })
    })
}

/// Replies to `command` with `error`.
pub(super) fn refuse(command: Command, error: ControllerError) {
    fn fail<T>(reply: Reply<T>, error: ControllerError) {
        drop(reply.send(Err(error)));
    }
    match command {
        Command::CreateTopics(_, reply) => fail(reply, error),
        Command::AutoCreate(_, reply) => fail(reply, error),
        Command::DeleteTopics(_, reply) => fail(reply, error),
        Command::CreatePartitions(_, reply) => fail(reply, error),
        Command::AlterConfigs(_, reply) | Command::AlterPartitions(_, reply) => fail(reply, error),
        Command::UnregisterBroker(_, reply) | Command::UpdateFeatures(_, reply) => {
            fail(reply, error)
        }
        Command::AlterScram(_, reply) => fail(reply, error),
        Command::CreateAcls(_, reply) | Command::AlterQuotas(_, reply) => fail(reply, error),
        Command::DeleteAcls(_, reply) => fail(reply, error),
        Command::Mirror(_, reply) => fail(reply, error),
        Command::Bridge(_, reply) => fail(reply, error),
        Command::AllocateProducerIds(reply) => fail(reply, error),
        Command::Broker(_, reply)
        | Command::RegisterBroker(_, reply)
        | Command::TakeIn(_, reply)
        | Command::TakeOver(_, reply)
        | Command::LogDirsFailed(_, _, reply)
        | Command::Shutdown(reply) => fail(reply, error),
    }
}

/// Creates the topics that do not exist. Too many names are rejected as a whole, before any of
/// them is validated.
fn auto_create(
    context: &mut DecisionContext<'_>,
    rules: &dyn ControllerRules,
    names: Vec<TopicName>,
) -> (Vec<MetadataRecord>, Vec<AutoCreated>) {
    if names.len() > MAX_PARTITIONS_PER_REQUEST {
        let refused = names.into_iter().map(|name| (name, Err(too_many_partitions())));
        return (Vec::new(), refused.collect());
    }
    let image = context.image;
    let auto = |name: &TopicName| auto_topic(name, &rules.auto_topic(image, name));
    let topics = names.iter().filter(|n| image.topic(n).is_none()).map(auto).collect();
    let request = CreateTopicsRequest::default().with_topics(topics);
    let decision = create_topics(context, &request);
    (decision.records, auto_created(names, &decision.response))
}

/// The settings of an imported topic whose own are lost. Retention is unlimited, so that no record
/// is deleted before an operator has reviewed them.
fn imported_topic_settings(
    name: &TopicName,
    rules: &dyn ControllerRules,
    image: &MetadataImage,
) -> Vec<(String, String)> {
    if is_internal_topic(name) {
        return rules.auto_topic(image, name).configs;
    }
    ["retention.ms", "retention.bytes"].map(|key| (key.to_owned(), "-1".to_owned())).into()
}

fn auto_topic(name: &TopicName, topic: &super::AutoTopic) -> CreatableTopic {
    let text = |s: &str| StrBytes::from_string(s.to_owned());
    let config = |(key, value): &(String, String)| {
        CreatableTopicConfig::default().with_name(text(key)).with_value(Some(text(value)))
    };
    CreatableTopic::default()
        .with_name(text(name).into())
        .with_num_partitions(topic.partitions)
        .with_replication_factor(topic.replication_factor)
        .with_configs(topic.configs.iter().map(config).collect())
}

fn auto_created(names: Vec<TopicName>, response: &CreateTopicsResponse) -> Vec<AutoCreated> {
    let mut refused = BTreeMap::new();
    for topic in &response.topics {
        if let Some(code) = ResponseError::try_from_code(topic.error_code) {
            let message = topic.error_message.as_ref().map(ToString::to_string);
            refused.insert(topic.name.as_str(), ApiError { code, message });
        }
    }
    let outcome = |name: TopicName| match refused.remove(&*name) {
        Some(refusal) => (name, Err(refusal)),
        None => (name, Ok(())),
    };
    names.into_iter().map(outcome).collect()
}
