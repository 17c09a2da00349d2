//! Fits a plan to a cluster: decides the number of tasks and the internal topics, and refuses a
//! start that would lose or mix up state.

use std::collections::{BTreeMap, BTreeSet};

use crate::plan::Plan;

/// What the cluster has.
#[derive(Clone, Debug, Default)]
pub struct Existing {
    /// The partition count of each topic.
    pub partitions: BTreeMap<String, i32>,
    /// The recorded definition of each internal topic.
    pub definitions: BTreeMap<String, String>,
    /// The internal topics that have ever had a record.
    pub written: BTreeSet<String>,
}

/// A changelog or repartition topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InternalTopic {
    /// The topic name.
    pub name: String,
    /// The partition count.
    pub partitions: i32,
    /// Whether it is a changelog.
    pub is_changelog: bool,
    /// What its contents depend on.
    pub definition: String,
}

/// The tasks and topics of an application.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Layout {
    /// The number of tasks of each sub-topology.
    pub tasks: Vec<i32>,
    /// The internal topics.
    pub internal: Vec<InternalTopic>,
    /// The recorded topics of retired steps.
    pub retired: Vec<String>,
}

impl Layout {
    /// Decides the layout, or returns the cause and the cure of a conflict.
    pub fn new(plan: &Plan, existing: &Existing) -> Result<Self, String> {
        let tasks = task_counts(plan, existing)?;
        let mut internal = Vec::new();
        for (index, &partitions) in tasks.iter().enumerate() {
            let topic = |name: &String, kind: &str, is_changelog| {
                let definition = format!("{kind}, partitions={partitions}");
                InternalTopic { name: name.clone(), partitions, is_changelog, definition }
            };
            let stores = plan.subtopologies[index].stores.iter().map(|it| &plan.stores[*it]);
            internal.extend(stores.map(|store| topic(&store.topic, &store.definition, true)));
            let inputs = plan.inputs(index).filter(|it| it.repartition.is_some());
            internal.extend(inputs.map(|source| topic(&source.topic, "repartition", false)));
        }
        internal.iter().try_for_each(|topic| check_unchanged(plan, topic, existing))?;
        let is_unused = |topic: &&String| !internal.iter().any(|it| it.name == **topic);
        let retired = Vec::from_iter(existing.definitions.keys().filter(is_unused).cloned());
        for topic in &retired {
            let step = topic.get(plan.application.len() + 1..).and_then(|it| it.rsplit_once('-'));
            let step = step.map_or(topic.as_str(), |(step, _)| step);
            if topic.ends_with("-repartition") && plan.stores.iter().any(|it| it.name == step) {
                return Err(format!(
                    "the topology no longer uses {topic}, which has placed the state of {step}; \
                     restore its key change or repartition_inputs(), or give the step a new name \
                     and call retire({step:?}), or start over with: {}",
                    plan.reset_command()
                ));
            }
            if !plan.retired.contains(step) {
                return Err(format!(
                    "the topology no longer uses {topic}, which has data of the step {step}; \
                     restore that step, or stop using its name and call retire({step:?}) to \
                     delete the data, or run: ottla streams-application-reset --application-id {} \
                     --retire {step}",
                    plan.application
                ));
            }
        }
        Ok(Self { tasks, internal, retired })
    }
}

fn task_counts(plan: &Plan, existing: &Existing) -> Result<Vec<i32>, String> {
    let count = |topic: &String| existing.partitions.get(topic).copied();
    let mut tasks: Vec<i32> = Vec::new();
    for (index, subtopology) in plan.subtopologies.iter().enumerate() {
        let external = plan.inputs(index).filter(|it| it.repartition.is_none());
        let external = external.filter_map(|it| Some((count(&it.topic)?, &it.topic)));
        if let (Some((few, a)), Some((many, b))) = (external.clone().min(), external.clone().max())
            && few != many
            && !subtopology.stores.is_empty()
        {
            return Err(format!(
                "{a} and {b} are not co-partitioned: they have {few} and {many} partitions; give \
                 them the same count, or call repartition_inputs() on the topology"
            ));
        }
        let changelogs = subtopology.stores.iter().map(|store| &plan.stores[*store].topic);
        let created =
            || plan.inputs(index).map(|it| &it.topic).chain(changelogs).filter_map(count).max();
        // The first step of a sub-topology follows a step of an earlier one.
        let upstream = || {
            let writers = plan.inputs(index).filter_map(|it| plan.nodes[it.node].remote);
            let of = |node| plan.subtopologies.iter().position(|it| it.nodes.contains(&node));
            writers.filter_map(|node| tasks.get(of(node)?).copied()).max()
        };
        tasks.push(external.max().map(|it| it.0).or_else(created).or_else(upstream).unwrap_or(1));
    }
    Ok(tasks)
}

fn check_unchanged(plan: &Plan, topic: &InternalTopic, existing: &Existing) -> Result<(), String> {
    let InternalTopic { name, partitions, definition, .. } = topic;
    let conflict = match (existing.partitions.get(name), existing.definitions.get(name)) {
        (Some(count), _) if count != partitions => {
            return Err(format!(
                "the partition count has changed: {name} has {count}, but its step now reads \
                 {partitions}, so keys would miss their state; call repartition_inputs() on the \
                 topology"
            ));
        }
        (_, Some(recorded)) if recorded != definition => {
            format!("the definition of {name} has changed from \"{recorded}\" to \"{definition}\"")
        }
        (None, Some(_)) => format!("{name} has been deleted, and its data with it"),
        (_, None) if existing.written.contains(name) => {
            format!("{name} has records that this application did not write")
        }
        _ => return Ok(()),
    };
    Err(format!(
        "{conflict}; give the step a new name and retire the old one, or start over with: {}",
        plan.reset_command()
    ))
}
