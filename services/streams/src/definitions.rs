//! Records the definition and the origin of each internal topic, and refuses a start that would
//! give its contents another meaning. A property that was never recorded is accepted as it is now.

use std::collections::{BTreeMap, BTreeSet};

use kafka_protocol::error::ResponseError;
use ottla_client::admin::OffsetSpec;
use ottla_client::task::definitions::{self, Definition, TABLE_INPUT};
use ottla_client::{Client, ClientError, Error, Offset, TopicPartition};
use ottla_streams_core::layout::InternalTopic;
use ottla_streams_core::plan::Plan;

use crate::StreamsError;
use crate::placement::{PLACEMENT, Placement};
use crate::setup::TopicIdentity;

const FORMAT: &str = "format";
const KEY_SCHEMA: &str = "key.schema.id";
const INPUT_ID: &str = "input.id";
/// The changelog's own id. It differs after a move to another cluster, where all ids are new.
const OWN_ID: &str = "id";

type Offsets = BTreeMap<TopicPartition, Offset>;

pub(crate) struct Definitions<'a> {
    pub(crate) client: &'a Client,
    pub(crate) plan: &'a Plan,
    pub(crate) placement: &'a Placement,
    pub(crate) recorded: BTreeMap<String, Definition>,
    /// The internal topics, and the inputs of tables.
    pub(crate) topics: BTreeMap<String, TopicIdentity>,
    /// The internal topics that have ever had a record.
    pub(crate) written: BTreeSet<String>,
}

impl Definitions<'_> {
    /// Checks all topics, and then records what is new.
    pub(crate) async fn update(&self, internal: &[InternalTopic]) -> Result<(), StreamsError> {
        let (mut changed, mut new_repartitions) = (Vec::new(), Vec::new());
        for topic in internal {
            let current = self.current(topic);
            match self.recorded.get(&topic.name) {
                Some(recorded) if *recorded == current => continue,
                Some(recorded) => self.check(&topic.name, recorded, &current).await?,
                None if topic.is_changelog => self.check_new_table(&topic.name).await?,
                None => new_repartitions.push(&topic.name),
            }
            changed.push(current.into_record(&self.plan.definitions_topic(), &topic.name));
        }
        for topic in new_repartitions {
            self.connect_to_state(topic).await?;
        }
        for record in changed {
            self.client.send(record).await?;
        }
        Ok(())
    }

    fn current(&self, topic: &InternalTopic) -> Definition {
        let InternalTopic { name, definition, is_changelog, .. } = topic;
        let origins = &self.plan.origins;
        let input = origins.table_inputs.get(name);
        let schema = origins.key_schemas.get(name).and_then(|schema_id| schema_id());
        let known = [
            (PLACEMENT, is_changelog.then(|| self.placement.property(self.plan, name).to_owned())),
            (FORMAT, origins.formats.get(name).cloned()),
            (KEY_SCHEMA, schema.map(|id| id.to_string())),
            (TABLE_INPUT, input.cloned()),
            (INPUT_ID, input.map(|input| self.topics[input].id.clone())),
            (OWN_ID, input.map(|_| self.topics[name].id.clone())),
        ];
        // A recorded schema id must outlast a start at which its type is not bound.
        let mut properties =
            self.recorded.get(name).map(|it| it.properties.clone()).unwrap_or_default();
        properties.retain(|key, _| key == KEY_SCHEMA);
        properties.extend(known.into_iter().filter_map(|(key, it)| Some((key.to_owned(), it?))));
        Definition { text: definition.clone(), properties }
    }

    async fn check(
        &self,
        topic: &str,
        old: &Definition,
        new: &Definition,
    ) -> Result<(), StreamsError> {
        let change = |property: &str| {
            old.properties.get(property).zip(new.properties.get(property)).filter(|it| it.0 != it.1)
        };
        let reset = self.plan.reset_command();
        let conflict = if let Some((old, new)) = change(FORMAT)
            && !self.is_drained(topic).await?
        {
            format!(
                "the codecs of {topic} have changed from \"{old}\" to \"{new}\", but it may have \
                 unread records; let the earlier version catch up and stop all its instances, or \
                 start over with: {reset}"
            )
        } else if !self.written.contains(topic) {
            return if change(TABLE_INPUT).is_some() {
                self.check_new_table(topic).await
            } else {
                Ok(())
            };
        } else if let Some((old, new)) = change(KEY_SCHEMA) {
            format!(
                "the keys in {topic} have the schema id {old}, so keys with the id {new} would \
                 miss their state; bind the key type with bind_id({old}), or start over with: \
                 {reset}"
            )
        } else if let Some((old, new)) = change(TABLE_INPUT) {
            self.has_old_rows(topic, &format!("{new} has replaced {old}"))
        } else if change(INPUT_ID).is_some() && change(OWN_ID).is_none() {
            let cause = format!("{} was deleted and created again", new.properties[TABLE_INPUT]);
            self.has_old_rows(topic, &cause)
        } else {
            return Ok(());
        };
        Err(StreamsError::Conflict(conflict))
    }

    /// The name of the step that has this changelog.
    fn step<'a>(&'a self, changelog: &'a str) -> &'a str {
        let store = self.plan.stores.iter().find(|store| store.topic == changelog);
        store.map_or(changelog, |store| &store.name)
    }

    fn has_old_rows(&self, changelog: &str, cause: &str) -> String {
        let (application, step) = (&self.plan.application, self.step(changelog));
        format!(
            "{cause}, but the table {step} has its old rows; start over with: {} (if no \
             aggregate or table is computed from it, reload only the table with: ottla \
             streams-application-reset --application-id {application} --retire {step})",
            self.plan.reset_command()
        )
    }

    async fn committed(&self) -> Result<Offsets, Error> {
        Ok(self.client.admin().await?.group_offsets(&self.plan.application).await?)
    }

    async fn offsets(&self, topic: &str, spec: OffsetSpec) -> Result<Offsets, Error> {
        let partitions =
            (0..self.topics[topic].partitions).map(|it| TopicPartition::new(topic, it));
        let partitions = Vec::from_iter(partitions);
        self.client.offsets(&partitions, spec).await
    }

    /// Whether a repartition topic has no unread record, and no instance that could add one.
    async fn is_drained(&self, topic: &str) -> Result<bool, Error> {
        let is_stopped =
            match self.client.admin().await?.describe_group(&self.plan.application).await {
                Err(ClientError::Refused(ResponseError::GroupIdNotFound)) => true,
                group => group?.members.is_empty(),
            };
        let committed = self.committed().await?;
        let ends = self.offsets(topic, OffsetSpec::Latest).await?;
        Ok(is_stopped && ends.iter().all(|(it, end)| end.0 == 0 || committed.get(it) >= Some(end)))
    }

    /// Refuses an empty table whose topic the group has read already. The topic is not rewound
    /// here, because the steps that have read it would process its records twice.
    async fn check_new_table(&self, changelog: &str) -> Result<(), StreamsError> {
        let Some(input) = self.plan.origins.table_inputs.get(changelog) else { return Ok(()) };
        let committed = self.committed().await?;
        let starts = self.offsets(input, OffsetSpec::Earliest).await?;
        if starts.iter().all(|(partition, start)| committed.get(partition) <= Some(start)) {
            return Ok(());
        }
        // The offsets may be those of an instance that has just started with this table.
        let recorded = definitions::read(self.client, &self.plan.definitions_topic()).await?;
        if recorded.get(changelog).and_then(|it| it.properties.get(TABLE_INPUT)) == Some(input) {
            return Ok(());
        }
        let (application, step) = (&self.plan.application, self.step(changelog));
        Err(StreamsError::Conflict(format!(
            "the new table {step} would lack the rows of {input} that {application} has read \
             before; use a global_table, or let all steps read {input} again: stop all instances \
             and run: ottla consumer-groups --reset-offsets --group {application} --topic {input} \
             --to-earliest --execute"
        )))
    }

    /// Commits the first offsets of a topic that `repartition_inputs` puts before existing state. A
    /// task with state and no offsets would take them for lost.
    async fn connect_to_state(&self, topic: &str) -> Result<(), StreamsError> {
        let plan = self.plan;
        let has_state = plan.subtopologies.iter().any(|part| {
            part.sources.iter().any(|source| plan.sources[*source].topic == topic)
                && part.stores.iter().any(|store| self.written.contains(&plan.stores[*store].topic))
        });
        if !plan.origins.repartitions_inputs || !has_state {
            return Ok(());
        }
        let committed = self.committed().await?;
        let mut starts = self.offsets(topic, OffsetSpec::Earliest).await?;
        starts.retain(|partition, _| !committed.contains_key(partition));
        if committed.is_empty() || starts.is_empty() {
            return Ok(());
        }
        let admin = self.client.admin().await?;
        let results = admin.alter_group_offsets(&plan.application, &starts).await;
        match results.map_err(Error::from)?.into_iter().find_map(|(_, result)| result.err()) {
            Some(refusal) => Err(StreamsError::Conflict(format!(
                "cannot commit the first offsets of {topic}: {refusal}; stop all instances before \
                 the first start with repartition_inputs(), and let killed ones time out"
            ))),
            None => Ok(()),
        }
    }
}
