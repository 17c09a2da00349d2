//! A topology as data: its steps, topics and stores, and their division into sub-topologies.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;

use ottla_wire::record::RecordRef;

use crate::fault::Flow;
use crate::store::Store;
use crate::task::Context;
use crate::time::{Lag, TimeGraph};

/// The name under which an application records its stateful steps.
const DEFINITIONS: &str = "definitions";

pub(crate) type Reader = Arc<dyn Fn(&mut Context, &RecordRef<'_>) -> Flow + Send + Sync>;

/// Returns the event time of an input record.
pub(crate) type Extractor = Arc<dyn Fn(&RecordRef<'_>) -> Flow<i64> + Send + Sync>;

/// A step that has work to do when time passes.
pub(crate) trait Timed: Send + Sync {
    /// The watermark at which `advance` has work, or an earlier one.
    fn next_due(&self, store: &Store) -> i64;

    /// The same for the wall clock.
    fn next_due_by_clock(&self, _: &Store) -> i64 {
        i64::MAX
    }

    /// Whether the watermark causes results, and does not only expire state.
    fn emits_on_watermark(&self) -> bool {
        true
    }

    /// How far its results may be behind its watermark.
    fn lag(&self) -> Lag;

    /// Does a bounded part of the due work.
    fn advance(&self, cx: &mut Context) -> Flow;
}

/// A step, for the description and the division into sub-topologies.
#[derive(Clone, Debug)]
pub(crate) struct Node {
    pub(crate) label: String,
    /// The steps that it reads from within its task.
    pub(crate) parents: Vec<usize>,
    /// The step that it reads from through a topic or a global store.
    pub(crate) remote: Option<usize>,
    pub(crate) is_join: bool,
}

/// An input topic.
#[derive(Clone)]
pub struct Source {
    /// The topic.
    pub topic: String,
    /// For a repartition topic, the name of its step.
    pub repartition: Option<String>,
    pub(crate) node: usize,
    pub(crate) is_table: bool,
    pub(crate) extractor: Option<Extractor>,
    pub(crate) readers: Vec<Reader>,
}

/// A store.
#[derive(Clone)]
pub struct StoreSpec {
    /// The name of its step.
    pub name: String,
    /// The topic from which it is restored: its changelog, or the input of a global table.
    pub topic: String,
    /// Whether it has all partitions of its topic.
    pub is_global: bool,
    /// What its contents depend on. Applications record this text, so it must not change.
    pub(crate) definition: String,
    pub(crate) node: usize,
    pub(crate) timed: Option<Arc<dyn Timed>>,
}

/// Steps that are connected without a topic between them.
#[derive(Clone, Debug, Default)]
pub struct Subtopology {
    /// Indexes into the plan's sources. Tables come first, which decides ties in time.
    pub sources: Vec<usize>,
    /// Indexes into the plan's stores.
    pub stores: Vec<usize>,
    pub(crate) nodes: Vec<usize>,
}

/// A topology.
#[derive(Clone, Default)]
pub struct Plan {
    /// The application id.
    pub application: String,
    /// The input topics.
    pub sources: Vec<Source>,
    /// The output and repartition topics.
    pub sinks: Vec<String>,
    /// The stores.
    pub stores: Vec<StoreSpec>,
    /// The sub-topologies.
    pub subtopologies: Vec<Subtopology>,
    /// The steps whose state may be deleted.
    pub retired: BTreeSet<String>,
    /// How event time flows.
    pub time: TimeGraph,
    /// The sink for the late records of all steps.
    pub(crate) late_sink: Option<usize>,
    /// Where the contents of the internal topics come from.
    pub origins: crate::origin::Origins,
    pub(crate) nodes: Vec<Node>,
    /// The concurrency of each async step.
    pub(crate) async_steps: Vec<usize>,
    pub(crate) problems: Vec<String>,
    pub(crate) is_finished: bool,
}

impl Plan {
    pub(crate) fn changelog(&self, name: &str) -> String {
        format!("{}-{name}-changelog", self.application)
    }

    pub(crate) fn repartition_topic(&self, name: &str) -> String {
        format!("{}-{name}-repartition", self.application)
    }

    /// The topic that has the definition of each internal topic. It is named like a changelog, so
    /// that a reset deletes it with them.
    #[must_use]
    pub fn definitions_topic(&self) -> String {
        self.changelog(DEFINITIONS)
    }

    /// The command that makes the application start over. It skips the streams that the
    /// application writes itself, whose records would otherwise count twice.
    #[doc(hidden)]
    #[must_use]
    pub fn reset_command(&self) -> String {
        let inputs = self.sources.iter().filter(|it| it.repartition.is_none());
        let (skipped, rewound): (BTreeSet<_>, BTreeSet<_>) =
            inputs.map(|it| it.topic.as_str()).partition(|topic| {
                self.sinks.iter().any(|it| it == topic)
                    && self.origins.table_inputs.values().all(|it| it != topic)
            });
        let mut command =
            format!("ottla streams-application-reset --application-id {}", self.application);
        for (option, topics) in [("input", rewound), ("intermediate", skipped)] {
            if !topics.is_empty() {
                command += &format!(" --{option}-topics {}", Vec::from_iter(topics).join(","));
            }
        }
        command
    }

    /// Returns the index of an output topic, which it adds if it is new.
    pub(crate) fn sink(&mut self, topic: &str) -> usize {
        self.sinks.iter().position(|it| it == topic).unwrap_or_else(|| {
            self.sinks.push(topic.to_owned());
            self.sinks.len() - 1
        })
    }

    /// The input topics of a sub-topology.
    pub fn inputs(&self, subtopology: usize) -> impl Iterator<Item = &Source> + Clone {
        self.subtopologies[subtopology].sources.iter().map(|source| &self.sources[*source])
    }

    /// Divides the steps into sub-topologies.
    pub(crate) fn divide(&mut self) {
        let mut group: Vec<usize> = (0..self.nodes.len()).collect();
        for (index, node) in self.nodes.iter().enumerate() {
            for parent in &node.parents {
                let (a, b) = (group[index], group[*parent]);
                group.iter_mut().filter(|it| **it == a.max(b)).for_each(|it| *it = a.min(b));
            }
        }
        let mut seen = BTreeSet::new();
        let roots = self.sources.iter().map(|it| group[it.node]).filter(|it| seen.insert(*it));
        let subtopology = |root| {
            let select = |count: usize, node: &dyn Fn(usize) -> usize| -> Vec<usize> {
                (0..count).filter(|it| group[node(*it)] == root).collect()
            };
            let mut sources = select(self.sources.len(), &|it| self.sources[it].node);
            sources.sort_by_key(|it| !self.sources[*it].is_table);
            let stores = select(self.stores.len(), &|it| self.stores[it].node);
            let nodes = select(self.nodes.len(), &|it| it);
            Subtopology { sources, stores, nodes }
        };
        self.subtopologies = roots.map(subtopology).collect();
    }

    /// Returns the first mistake in the topology.
    pub(crate) fn check(&self) -> Result<(), String> {
        if let Some(problem) = self.problems.first() {
            return Err(problem.clone());
        }
        if self.sources.is_empty() {
            return Err("the topology reads no stream and no table".to_owned());
        }
        if let Some(topic) = self.late_sink.map(|sink| &self.sinks[sink])
            && self.sources.iter().any(|source| source.topic == *topic)
        {
            return Err(format!("late records cannot go to the input {topic}"));
        }
        let is_legal = |c: char| c.is_ascii_alphanumeric() || "._-".contains(c);
        let stores = self.stores.iter().map(|store| &store.name);
        let steps = stores.chain(self.sources.iter().filter_map(|it| it.repartition.as_ref()));
        for name in steps.clone().chain([&self.application]) {
            if !(1..=110).contains(&name.len())
                || !name.chars().all(is_legal)
                || name.starts_with('.')
            {
                return Err(format!(
                    "{name:?} cannot be part of a topic name: use 1 to 110 letters, digits, \
                     '_', '-' or inner '.'"
                ));
            }
        }
        for name in steps {
            if name == DEFINITIONS || self.retired.contains(name) {
                return Err(format!("the name {name} is reserved or retired: choose another"));
            }
        }
        for (index, store) in self.stores.iter().enumerate() {
            if self.stores[..index].iter().any(|other| other.topic == store.topic) {
                return Err(format!("two global tables read {}: use one for both", store.topic));
            }
            if !store.is_global && !self.subtopologies.iter().any(|it| it.stores.contains(&index)) {
                return Err(format!("no processor uses the store {}", store.name));
            }
        }
        Ok(())
    }
}

/// The steps of a topology by sub-topology. It displays as text.
#[derive(Clone, Debug)]
pub struct Description {
    nodes: Vec<Node>,
    sections: Vec<(String, Vec<usize>)>,
}

impl Description {
    pub(crate) fn of(mut plan: Plan) -> Self {
        plan.divide();
        let parts = plan.subtopologies.into_iter().enumerate();
        let mut sections: Vec<_> =
            parts.map(|(index, it)| (format!("Sub-topology {index}"), it.nodes)).collect();
        let global = Vec::from_iter(plan.stores.iter().filter(|it| it.is_global).map(|it| it.node));
        sections.extend((!global.is_empty()).then(|| ("Global tables".to_owned(), global)));
        Self { nodes: plan.nodes, sections }
    }

    /// Returns a Mermaid flowchart. Dotted arrows pass through a topic or a global table.
    #[must_use]
    pub fn mermaid(&self) -> String {
        let mut text = "flowchart TD\n".to_owned();
        for (index, (title, nodes)) in self.sections.iter().enumerate() {
            text += &format!("  subgraph s{index} [\"{title}\"]\n");
            for node in nodes {
                let label = self.nodes[*node].label.replace('"', "#quot;");
                text += &format!("    n{node}[\"{label}\"]\n");
            }
            text += "  end\n";
        }
        for (index, node) in self.nodes.iter().enumerate() {
            text.extend(node.parents.iter().map(|from| format!("  n{from} --> n{index}\n")));
            text.extend(node.remote.map(|from| format!("  n{from} -.-> n{index}\n")));
        }
        text
    }
}

impl fmt::Display for Description {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (title, nodes) in &self.sections {
            writeln!(f, "{title}")?;
            for index in nodes {
                let node = &self.nodes[*index];
                write!(f, "  {index}: {}", node.label)?;
                for (place, from) in node.parents.iter().chain(&node.remote).enumerate() {
                    write!(f, "{} {from}", if place == 0 { " <-" } else { "," })?;
                }
                writeln!(f)?;
            }
        }
        Ok(())
    }
}
