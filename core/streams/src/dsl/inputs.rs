//! The application's own input topics, which are repartitioned first if it asks for that.

use ottla_codec::Codec;

use super::{Graph, Step, Stream, Table};

impl Graph {
    /// Makes all inputs pass through a repartition topic before they reach state.
    pub fn repartition_inputs(&self) {
        let mut plan = self.edit();
        plan.origins.repartitions_inputs = true;
        if !plan.sources.is_empty() {
            plan.problems.push("call repartition_inputs before the first stream or table".into());
        }
    }

    /// Reads an input topic as a stream.
    pub fn input_stream<K: Codec, V: Codec>(&self, topic: &str) -> Stream<K, V> {
        let stream = self.stream(topic);
        if self.edit().origins.repartitions_inputs { stream.rekeyed() } else { stream }
    }

    /// Reads an input topic as a table.
    pub fn input_table<K: Codec, V: Codec>(&self, name: &str, topic: &str) -> Table<K, V> {
        self.source(topic).note_table_input(name);
        if !self.edit().origins.repartitions_inputs {
            return self.table(name, topic);
        }
        let step = format!("{name}-input");
        self.stream::<Option<K>, Option<Vec<u8>>>(topic).repartition(&step);
        let repartitioned = self.edit().repartition_topic(&step);
        self.table(name, &repartitioned)
    }
}

impl Step {
    /// If this step is the source of an input topic, records that as the origin of a table.
    pub(super) fn note_table_input(&self, table: &str) {
        let plan = &mut *self.graph.edit();
        let mut inputs = plan.sources.iter().filter(|it| it.repartition.is_none());
        if let Some(input) = inputs.find(|it| it.node == self.node) {
            let changelog = plan.changelog(table);
            plan.origins.table_inputs.insert(changelog, input.topic.clone());
        }
    }
}
