//! `--zookeeper`: lists, describes and deletes the groups of old consumers, which keep their
//! members and offsets under `/consumers`.

use std::collections::BTreeMap;

use ottla_bridge::{RequestError, Session};
use ottla_client::admin::OffsetSpec;
use ottla_wire::base::TopicPartition;

use crate::kit::zookeeper::{children, connect, delete_all, failure};
use crate::kit::{Out, ParsedArgs, Stop, left, widest};

const GROUPS: &str = "/consumers";

/// The options that these groups support, beside the address.
const SUPPORTED: [&str; 6] = ["list", "describe", "delete", "yes", "group", "command-config"];

pub(super) async fn run(given: &ParsedArgs, address: &str, out: &mut Out) -> Result<(), Stop> {
    let is_known =
        |name: &&str| SUPPORTED.contains(name) || ["zookeeper", "bootstrap-server"].contains(name);
    if let Some(name) = given.in_order().map(|(name, _)| name).find(|name| !is_known(name)) {
        return Err(given.usage(&format!("--{name} needs --bootstrap-server, not --zookeeper")));
    }
    eprintln!(
        "Note: these are the groups of old consumers, kept in ZooKeeper; --bootstrap-server shows \
         the others."
    );
    let session = connect(address).await?;
    let done = act(given, &session, out).await;
    session.close().await;
    done
}

async fn act(given: &ParsedArgs, session: &Session, out: &mut Out) -> Result<(), Stop> {
    let groups = children(session, GROUPS).await.map_err(|error| failure(&error, GROUPS))?;
    if given.has("list") {
        return groups.iter().try_for_each(|group| out.line(group));
    }
    for group in given.values("group") {
        let path = format!("{GROUPS}/{group}");
        let failed = |error| failure(&error, &path);
        if !groups.iter().any(|it| it == group) {
            super::error(out, &format!("Consumer group '{group}' does not exist."))?;
        } else if given.has("describe") {
            describe(given, read_partitions(session, &path).await.map_err(failed)?, out).await?;
        } else if children(session, &format!("{path}/ids")).await.map_err(failed)?.is_empty() {
            given.confirm(&format!("Delete group {group} with its offsets"))?;
            delete_all(session, &path).await.map_err(failed)?;
            out.line(format!("Deleted group '{group}' from ZooKeeper."))?;
        } else {
            super::error(out, &format!("Group '{group}' has members: stop them first."))?;
        }
    }
    Ok(())
}

/// The text of a partition's two znodes.
#[derive(Default)]
struct PartitionZnodes {
    offset: Option<String>,
    owner: Option<String>,
}

async fn read_partitions(
    session: &Session,
    group: &str,
) -> Result<BTreeMap<TopicPartition, PartitionZnodes>, RequestError> {
    let mut partitions = BTreeMap::<_, PartitionZnodes>::new();
    for kind in ["offsets", "owners"] {
        for topic in children(session, &format!("{group}/{kind}")).await? {
            for name in children(session, &format!("{group}/{kind}/{topic}")).await? {
                // Other clients, PyKafka for one, name their znodes differently.
                let Ok(index) = name.parse() else { continue };
                let text = match session.get_data(&format!("{group}/{kind}/{topic}/{name}")).await {
                    Err(RequestError::NoNode) => continue,
                    read => Some(String::from_utf8_lossy(&read?.0).into_owned()),
                };
                let znodes =
                    partitions.entry(TopicPartition::new(topic.as_str(), index)).or_default();
                if kind == "offsets" { znodes.offset = text } else { znodes.owner = text }
            }
        }
    }
    Ok(partitions)
}

async fn describe(
    given: &ParsedArgs,
    partitions: BTreeMap<TopicPartition, PartitionZnodes>,
    out: &mut Out,
) -> Result<(), Stop> {
    let admin = given.admin()?;
    let wanted = partitions.keys().map(|it| (it.clone(), OffsetSpec::Latest)).collect();
    let ends: BTreeMap<_, _> = admin.offsets(&wanted).await?.into_iter().collect();
    let header = ["TOPIC", "PARTITION", "CURRENT-OFFSET", "LOG-END-OFFSET", "LAG", "CONSUMER-ID"];
    let mut rows = vec![header.map(str::to_owned)];
    let cell = |number: Option<i64>| number.map_or_else(|| "-".to_owned(), |it| it.to_string());
    for (partition, znodes) in partitions {
        let end = ends.get(&partition).and_then(|it| Some(it.as_ref().ok()?.as_ref()?.offset.0));
        let offset = znodes.offset.and_then(|it| it.trim().parse::<i64>().ok());
        rows.push([
            partition.topic.to_string(),
            partition.partition.to_string(),
            cell(offset),
            cell(end),
            cell(end.zip(offset).map(|(end, offset)| end.saturating_sub(offset))),
            znodes.owner.unwrap_or_else(|| "-".to_owned()),
        ]);
    }
    let width =
        |column: usize| widest(rows.iter().filter_map(|it| it.get(column)).map(String::as_str), 0);
    let widths: Vec<_> = (0..header.len()).map(width).collect();
    rows.iter().try_for_each(|row| {
        let cells: Vec<_> = row.iter().zip(&widths).map(|(it, width)| left(it, *width)).collect();
        out.line(cells.join("  ").trim_end())
    })
}
