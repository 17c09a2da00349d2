//! The subcommands of Kafka's tool, with its columns.

use ottla_client::ClientError;
use ottla_client::admin::{AbortMarker, ProducerDescription, TransactionFilter};
use ottla_inspect::transactions::{Standing, judge, open_in, standing};
use ottla_wire::base::{BrokerId, Offset, TopicPartition};
use serde_json::{Map, Value, json};

use super::Call;
use crate::clients::producing::now_ms;
use crate::kit::{Out, Stop, exception, left};

/// The maximum number of partitions in one DescribeProducers request.
const PARTITIONS_PER_REQUEST: usize = 500;

/// The producers of a partition.
struct Producers {
    partition: TopicPartition,
    producers: Vec<ProducerDescription>,
}

impl Call<'_> {
    pub(super) async fn list(&self, out: &mut Out) -> Result<(), Stop> {
        let mut filter = TransactionFilter::default();
        let duration = self.options.number::<i64>("duration-filter")?;
        let duration = duration.and_then(|ms| u64::try_from(ms).ok());
        filter.longer_than = duration.map(std::time::Duration::from_millis);
        let pattern = self.options.value("transactional-id-pattern")?;
        filter.pattern = pattern.filter(|it| !it.is_empty()).map(str::to_owned);
        let listed = self.admin.list_transactions(&filter).await;
        let mut listed = listed.map_err(failed("cannot list the transactions"))?;
        listed.sort_by(|a, b| (a.coordinator, &a.id).cmp(&(b.coordinator, &b.id)));
        let rows =
            listed.iter().map(|it| json!([it.id, it.coordinator.0, it.producer_id, it.state]));
        self.print("TransactionalId Coordinator ProducerId TransactionState", rows, out)
    }

    pub(super) async fn describe(&self, out: &mut Out) -> Result<(), Stop> {
        let id = self.options.value("transactional-id")?.unwrap_or_default();
        let found = self.admin.describe_transaction(id).await;
        let found = found.map_err(failed(format!("cannot describe transactional id `{id}`")))?;
        let partitions: Vec<_> = found.partitions.iter().map(ToString::to_string).collect();
        let row = json!([
            found.coordinator.0,
            id,
            found.producer_id,
            found.producer_epoch,
            found.state,
            found.timeout_ms,
            found.start_time_ms,
            found.start_time_ms.map(|start| now_ms() - start),
            partitions,
        ]);
        let columns = "CoordinatorId TransactionalId ProducerId ProducerEpoch TransactionState \
             TransactionTimeoutMs CurrentTransactionStartTimeMs TransactionDurationMs \
             TopicPartitions";
        self.print(columns, [row].into_iter(), out)
    }

    pub(super) async fn describe_producers(&self, out: &mut Out) -> Result<(), Stop> {
        let found = self.producers(&[self.partition()?]).await?;
        let rows = found.iter().flat_map(|it| &it.producers).map(|it| {
            json!([
                it.producer_id,
                it.producer_epoch,
                it.coordinator_epoch.unwrap_or(-1),
                it.last_sequence,
                it.last_timestamp,
                it.transaction_start.map(|offset| offset.0),
            ])
        });
        let columns = "ProducerId ProducerEpoch LatestCoordinatorEpoch LastSequence LastTimestamp \
             CurrentTransactionStartOffset";
        self.print(columns, rows, out)
    }

    pub(super) async fn find_hanging(&self, out: &mut Out) -> Result<(), Stop> {
        let broker = self.options.number::<i32>("broker-id")?;
        if broker.is_none() && !self.options.has("topic") && !self.given.is_native() {
            return Err(Stop::error("find-hanging needs --topic or --broker-id"));
        }
        let scope = self.scope()?;
        let minutes = self.options.number::<i64>("max-transaction-timeout")?.unwrap_or(0);
        let topics = self.admin.list_topics().await?;
        if !self.options.has("topic") {
            crate::kit::warn_of_hidden_topics(self.admin).await;
        }
        let mut partitions = scope.select(&topics)?;
        partitions.retain(|it| broker.is_none_or(|id| it.replicas.contains(&id)));
        let partitions: Vec<_> = partitions.into_iter().map(|it| it.partition).collect();
        let (mut old, cutoff_ms) = (Vec::new(), now_ms() - minutes * 60_000);
        for Producers { partition, producers } in self.producers(&partitions).await? {
            old.extend(open_in(&partition, &producers));
        }
        old.retain(|it| it.producer.last_timestamp < cutoff_ms);
        let mut rows = Vec::new();
        for open in judge(self.admin, old).await? {
            let (at, producer) = (&open.partition, &open.producer);
            match &open.standing {
                Standing::Unknown(why) => {
                    return Err(Stop::error(format!(
                        "cannot judge the transaction in {at}: {why}"
                    )));
                }
                Standing::Running(_) | Standing::Completing(_) | Standing::Mirrored(_) => {}
                Standing::Hanging(_) => rows.push(json!([
                    &*at.topic,
                    at.partition,
                    producer.producer_id,
                    producer.producer_epoch,
                    producer.coordinator_epoch.unwrap_or(-1),
                    open.first_offset.0,
                    producer.last_timestamp,
                    now_ms().saturating_sub(producer.last_timestamp) / 60_000,
                ])),
            }
        }
        let columns = "Topic Partition ProducerId ProducerEpoch CoordinatorEpoch StartOffset \
             LastTimestamp Duration(min)";
        self.print(columns, rows.into_iter(), out)
    }

    pub(super) async fn abort(&self, out: &mut Out) -> Result<(), Stop> {
        let at = self.partition()?;
        let marker = match self.options.number("start-offset")? {
            Some(start) => {
                let found = self.producers(std::slice::from_ref(&at)).await?;
                let mut producers = found.iter().flat_map(|it| &it.producers);
                let producer = producers.find(|it| it.transaction_start == Some(Offset(start)));
                AbortMarker::of(producer.ok_or_else(|| {
                    Stop::error(format!("no open transaction starts at offset {start} of {at}"))
                })?)
            }
            None => self.named_marker()?,
        };
        if self.given.is_native() && !self.options.has("force") {
            self.refuse_unless_hanging(&at, marker).await?;
        }
        let written = self.admin.write_abort_marker(&at, marker).await;
        written.map_err(failed(format!("cannot abort the transaction in {at}")))?;
        let id = marker.producer_id;
        let result = json!({"topic": &*at.topic, "partition": at.partition, "producerId": id});
        self.done(&result, &format!("Aborted the transaction of producer {id} in {at}"), out)
    }

    /// Builds the marker from the options that name the producer.
    fn named_marker(&self) -> Result<AbortMarker, Stop> {
        let Some(id) = self.options.number("producer-id")? else {
            return Err(Stop::error(
                "name the transaction with --start-offset, or with --producer-id, \
                 --producer-epoch and --coordinator-epoch",
            ));
        };
        self.options.require(&["producer-epoch", "coordinator-epoch"])?;
        let epoch = self.options.number("producer-epoch")?.unwrap_or(0);
        Ok(AbortMarker::new(id, epoch, self.options.number("coordinator-epoch")?.unwrap_or(0)))
    }

    /// Fails if a marker could tear a transaction: abort it here while it is committed elsewhere.
    async fn refuse_unless_hanging(
        &self,
        at: &TopicPartition,
        marker: AbortMarker,
    ) -> Result<(), Stop> {
        let found = self.producers(std::slice::from_ref(at)).await?;
        let open = found.iter().flat_map(|it| open_in(at, &it.producers));
        let open = open.filter(|it| it.producer.producer_id == marker.producer_id).collect();
        let id = marker.producer_id;
        let Some(open) = judge(self.admin, open).await?.pop() else {
            return Err(Stop::error(format!("producer {id} has no open transaction in {at}")));
        };
        if matches!(open.standing, Standing::Hanging(_)) {
            return Ok(());
        }
        Err(Stop::error(format!(
            "nothing was aborted, because the transaction could still be committed in other \
             partitions: {}\n{}",
            standing(&open, now_ms()),
            open.advice(),
        )))
    }

    pub(super) async fn force_terminate(&self, out: &mut Out) -> Result<(), Stop> {
        let id = self.options.value("transactionalId")?.unwrap_or_default();
        let failed = || failed(format!("cannot terminate the transaction of `{id}`"));
        if self.given.is_native() {
            // Fencing a mistyped id would register it and report success.
            self.admin.describe_transaction(id).await.map_err(failed())?;
        }
        self.admin.fence_producer(id).await.map_err(failed())?;
        self.done(&json!({"fenced": id}), &format!("Fenced the producer of {id}"), out)
    }

    /// Reports a change. Kafka's tool prints nothing.
    fn done(&self, result: &Value, what: &str, out: &mut Out) -> Result<(), Stop> {
        if self.options.output()?.print(result, out)? || !self.given.is_native() {
            return Ok(());
        }
        out.line(format!("{what}{}.", self.given.context_suffix()))
    }

    fn partition(&self) -> Result<TopicPartition, Stop> {
        let topic = self.options.value("topic")?.unwrap_or_default();
        Ok(TopicPartition::new(topic, self.options.number("partition")?.unwrap_or(0)))
    }

    /// Asks the leaders, or the broker that `--broker-id` names, for the producers of partitions.
    async fn producers(&self, partitions: &[TopicPartition]) -> Result<Vec<Producers>, Stop> {
        let broker = self.options.number("broker-id")?.map(BrokerId);
        if let Some(id) = broker
            && self.admin.describe_cluster().await?.brokers.iter().all(|it| it.broker_id.0 != id.0)
        {
            return Err(Stop::error(format!("--broker-id {id}: no such broker is running")));
        }
        let mut all = Vec::new();
        for partitions in partitions.chunks(PARTITIONS_PER_REQUEST) {
            let found = match broker {
                Some(broker) => self.admin.describe_producers_on(broker, partitions).await?,
                None => self.admin.describe_producers(partitions).await?,
            };
            for (partition, producers) in found {
                let what = format!("cannot describe the producers of {partition}");
                let mut producers = producers.map_err(failed(what))?;
                producers.sort_by_key(|it| it.producer_id);
                all.push(Producers { partition, producers });
            }
        }
        Ok(all)
    }

    /// Prints rows, each a JSON array, under the column names in `columns`.
    fn print(
        &self,
        columns: &str,
        rows: impl Iterator<Item = Value>,
        out: &mut Out,
    ) -> Result<(), Stop> {
        let columns: Vec<&str> = columns.split(' ').collect();
        let rows: Vec<Vec<Value>> = rows.filter_map(|row| row.as_array().cloned()).collect();
        let object = |row: &Vec<Value>| {
            let keys = columns.iter().map(|column| json_key(column));
            Value::from(keys.zip(row.iter().cloned()).collect::<Map<_, _>>())
        };
        if self.options.output()?.print(&rows.iter().map(object).collect(), out)? {
            return Ok(());
        }
        table(&columns, &rows).iter().try_for_each(|line| out.line(line))
    }
}

/// Returns the function that turns an error into the message `what: error`.
fn failed(what: impl std::fmt::Display) -> impl FnOnce(ClientError) -> Stop {
    move |error| Stop::error(format!("{what}: {}", exception::thrown(&error)))
}

/// Converts a column name such as `ProducerId` to `producerId`.
fn json_key(column: &str) -> String {
    let (first, rest) = column.split_at_checked(1).unwrap_or_default();
    first.to_lowercase() + &rest.replace("(min)", "Minutes")
}

/// Lays out a table as Kafka's tool does: each cell is padded, and followed by a tab.
fn table(columns: &[&str], rows: &[Vec<Value>]) -> Vec<String> {
    let mut lines: Vec<Vec<String>> = vec![columns.iter().map(|it| (*it).to_owned()).collect()];
    lines.extend(rows.iter().map(|row| row.iter().map(cell).collect()));
    let width = |column: usize| {
        let cells = lines.iter().filter_map(|line| line.get(column));
        cells.map(|cell| cell.chars().count()).max().unwrap_or(0)
    };
    let widths: Vec<usize> = (0..columns.len()).map(width).collect();
    let line = |cells: &Vec<String>| {
        cells.iter().zip(&widths).map(|(cell, width)| left(cell, *width) + "\t").collect()
    };
    lines.iter().map(line).collect()
}

fn cell(value: &Value) -> String {
    match value {
        Value::Null => "None".to_owned(),
        Value::String(text) => text.clone(),
        Value::Array(items) => items.iter().map(cell).collect::<Vec<_>>().join(","),
        other => other.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tables_have_kafkas_layout() {
        let row = vec![json!("a-long-id"), Value::Null, json!(["t-0", "t-1"])];
        assert_eq!(
            table(&["Id", "Start", "In"], &[row]),
            ["Id       \tStart\tIn     \t", "a-long-id\tNone \tt-0,t-1\t"]
        );
        assert_eq!(
            ["ProducerId", "Duration(min)"].map(json_key),
            ["producerId", "durationMinutes"]
        );
    }
}
