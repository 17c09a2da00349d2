//! From a command to core's decision.

use std::collections::BTreeMap;

use actix::Context;
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use kafka_protocol::messages::{CreateTopicsRequest, CreateTopicsResponse};
use kafka_protocol::protocol::StrBytes;
use ottla_metadata::{
    ApiError, ConfigRecord, DecisionContext, MAX_PARTITIONS_PER_REQUEST, MetadataImage,
    MetadataRecord, PRODUCER_ID_BLOCK, ResourceType, allocate_producer_ids, alter_configs,
    alter_partitions, create_partitions, create_topics, delete_topics, import_metadata,
    is_internal_topic, log_dirs_failed, register_with_losses, too_many_partitions,
    unregister_broker, update_features,
};
use ottla_runtime::now;
use ottla_wire::base::{ProducerId, TopicName};

use super::messages::{AutoCreated, Command, ProducerIdBlock, Registration, Reply};
use super::outputs::{Outcome, Undecided, Waiter};
use super::{ControllerActor, ControllerError, ControllerRules};

/// Who waits, when the answer is `response`; `again` makes the command anew.
fn waiter<T: Send + 'static>(
    reply: Reply<T>,
    response: T,
    again: impl FnOnce(Reply<T>) -> Command + Send + 'static,
) -> Waiter {
    // the asker may have gone away; the change stands all the same
    Waiter::new(move |outcome| {
        let answer = match outcome {
            Outcome::Done => Ok(response),
            Outcome::Failed(error) => Err(error),
            Outcome::Again if reply.is_closed() => return None,
            Outcome::Again => return Some(Undecided::Command(again(reply))),
        };
        drop(reply.send(answer));
        None
    })
}

/// A waiter that reports a lost race instead of deciding again, so that periodic requests do not
/// block their sender while the quorum has no leader.
fn single_attempt(reply: Reply<()>) -> Waiter {
    Waiter::new(move |outcome| {
        _ = reply.send(match outcome {
            Outcome::Done => Ok(()),
            Outcome::Failed(error) => Err(error),
            Outcome::Again => Err(ControllerError::Lost),
        });
        None
    })
}

impl Command {
    /// Whether a client asked for it, and can ask again.
    pub(super) fn is_a_clients(&self) -> bool {
        !matches!(
            self,
            Self::Broker(..)
                | Self::RegisterBroker(..)
                | Self::TakeIn(..)
                | Self::LogDirsFailed(..)
        )
    }
}

impl ControllerActor {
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
        let mut world = DecisionContext {
            image: &image,
            broker: self.context.broker,
            rules: &*rules,
            defaults: rules.topic_defaults(&image),
            rng: &mut self.dice,
        };
        let (mut records, waiter) = match command {
            Command::CreateTopics(request, reply) => {
                let decision = create_topics(&mut world, &request);
                let again = move |reply| Command::CreateTopics(request, reply);
                (decision.records, waiter(reply, decision.response, again))
            }
            Command::AutoCreate(names, reply) => {
                let (records, created) = auto_create(&mut world, &*rules, names.clone());
                self.told.log(&created, now());
                (records, waiter(reply, created, move |reply| Command::AutoCreate(names, reply)))
            }
            Command::DeleteTopics(request, reply) => {
                let decision = delete_topics(&image, &request);
                let again = move |reply| Command::DeleteTopics(request, reply);
                (decision.records, waiter(reply, decision.response, again))
            }
            Command::CreatePartitions(request, reply) => {
                let decision = create_partitions(&mut world, &request);
                let again = move |reply| Command::CreatePartitions(request, reply);
                (decision.records, waiter(reply, decision.response, again))
            }
            Command::AlterConfigs(change, reply) => {
                let decision = alter_configs(&world, &change.resources, change.validate_only);
                let again = move |reply| Command::AlterConfigs(change, reply);
                (decision.records, waiter(reply, decision.response, again))
            }
            Command::AlterPartitions(alterations, reply) => {
                let decision = alter_partitions(&image, &alterations);
                let again = move |reply| Command::AlterPartitions(alterations, reply);
                (decision.records, waiter(reply, decision.response, again))
            }
            Command::UpdateFeatures(updates, reply) => {
                let Some(voters) = self.quorum_voters() else {
                    return drop(reply.send(Err(ControllerError::Unavailable)));
                };
                let decision = update_features(&image, &voters, &updates);
                let again = move |reply| Command::UpdateFeatures(updates, reply);
                (decision.records, waiter(reply, decision.response, again))
            }
            Command::UnregisterBroker(broker, reply) => {
                let decision = unregister_broker(&image, broker);
                let again = move |reply| Command::UnregisterBroker(broker, reply);
                (decision.records, waiter(reply, decision.response, again))
            }
            Command::Broker(request, reply) => {
                let records = request.decide(&image, self.context.broker, consensus.leader());
                (records, single_attempt(reply))
            }
            Command::AllocateProducerIds(reply) => {
                let (first, record) = allocate_producer_ids(&image, self.context.broker);
                let block = ProducerIdBlock { first: ProducerId(first), count: PRODUCER_ID_BLOCK };
                (vec![record], waiter(reply, block, Command::AllocateProducerIds))
            }
            Command::RegisterBroker(registration, reply) => {
                let least = rules.min_insync_replicas();
                let Registration { record, losses } = &registration;
                let mut records = register_with_losses(&image, record.clone(), losses, least);
                if image.features().is_empty() && rules.lets_laggards_lead() {
                    // like min.insync.replicas it is the cluster's, not that of who decides
                    records.push(MetadataRecord::Config(ConfigRecord {
                        resource_type: ResourceType::Broker.code(),
                        resource_name: String::new(),
                        name: "unclean.leader.election.enable".to_owned(),
                        value: Some(true.to_string()),
                    }));
                }
                let again = move |reply| Command::RegisterBroker(registration, reply);
                (records, waiter(reply, (), again))
            }
            Command::TakeIn(found, reply) => {
                let configs = |name: &TopicName| lost_settings(name, &*rules, &image);
                let broker = self.context.broker;
                let records = import_metadata(&image, broker, &found, &configs, &mut self.dice);
                (records, waiter(reply, (), move |reply| Command::TakeIn(found, reply)))
            }
            Command::LogDirsFailed(broker, usable, reply) => {
                let records = log_dirs_failed(&image, broker, usable.clone());
                let again = move |reply| Command::LogDirsFailed(broker, usable, reply);
                (records, waiter(reply, (), again))
            }
            Command::Shutdown(reply) => (Vec::new(), waiter(reply, (), Command::Shutdown)),
        };
        self.append_due_records(&mut records);
        self.submit(records, waiter, ctx);
    }

    /// Puts records on their way to the log.
    pub(super) fn submit(
        &mut self,
        records: Vec<MetadataRecord>,
        waiter: Waiter,
        ctx: &mut Context<Self>,
    ) {
        let mut out = Vec::new();
        if let Err((error, waiter)) = self.pipeline.decided(records, waiter, &mut out) {
            tracing::error!(%error, "a decision conflicts with the metadata it was based on");
            waiter.fail(ControllerError::Lost);
        }
        self.run(out, ctx);
    }
}

pub(super) fn refuse(command: Command, error: ControllerError) {
    fn no<T>(reply: Reply<T>, error: ControllerError) {
        drop(reply.send(Err(error)));
    }
    match command {
        Command::CreateTopics(_, reply) => no(reply, error),
        Command::AutoCreate(_, reply) => no(reply, error),
        Command::DeleteTopics(_, reply) => no(reply, error),
        Command::CreatePartitions(_, reply) => no(reply, error),
        Command::AlterConfigs(_, reply) | Command::AlterPartitions(_, reply) => no(reply, error),
        Command::UnregisterBroker(_, reply) | Command::UpdateFeatures(_, reply) => no(reply, error),
        Command::AllocateProducerIds(reply) => no(reply, error),
        Command::Broker(_, reply)
        | Command::RegisterBroker(_, reply)
        | Command::TakeIn(_, reply)
        | Command::LogDirsFailed(_, _, reply)
        | Command::Shutdown(reply) => no(reply, error),
    }
}

/// Creates the topics that do not exist. What is too much for one request is refused before any of
/// it is looked at.
fn auto_create(
    world: &mut DecisionContext<'_>,
    rules: &dyn ControllerRules,
    names: Vec<TopicName>,
) -> (Vec<MetadataRecord>, Vec<AutoCreated>) {
    if names.len() > MAX_PARTITIONS_PER_REQUEST {
        let refused = names.into_iter().map(|name| (name, Err(too_many_partitions())));
        return (Vec::new(), refused.collect());
    }
    let image = world.image;
    let auto = |name: &TopicName| auto_topic(name, &rules.auto_topic(image, name));
    let topics = names.iter().filter(|n| image.topic(n).is_none()).map(auto).collect();
    let request = CreateTopicsRequest::default().with_topics(topics);
    let decision = create_topics(world, &request);
    (decision.records, auto_created(names, &decision.response))
}

/// Settings for a topic that was found without its own: nothing of it may be deleted before its
/// owner has looked at it.
fn lost_settings(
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
