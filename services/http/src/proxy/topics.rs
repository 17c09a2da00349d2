//! Brokers, topics and partitions, and reads from an offset without a consumer.

use std::collections::BTreeMap;
use std::sync::Arc;

use actix_web::http::header::ACCEPT;
use actix_web::{HttpRequest, HttpResponse, web};
use ottla_client::TopicPartition;
use ottla_client::admin::{OffsetSpec, PartitionDescription, ResourceKind};
use ottla_inspect::records::{Criteria, Decoder, Filter, Formats};
use serde::Deserialize;
use serde_json::{Value, json};
use utoipa::IntoParams;

use super::format::{Embedded, ProxyRecord};
use crate::origin::header;
use crate::records::scan::{Order, Scan, Selection, describe, unknown_partition};
use crate::{Access, ApiResult, Caller, Operation, Resource, Route};

type Reply = ApiResult<web::Json<Value>>;
type PartitionPath = web::Path<(String, i32)>;

const MAX_COUNT: usize = 10_000;

pub(super) fn routes() -> Vec<Route> {
    let (see, read) = (Access::Topic(Operation::Describe), Access::Topic(Operation::Read));
    vec![
        Route::get(
            "/brokers",
            Access::Filtered("the ids, as in Metadata"),
            "Lists brokers",
            brokers,
        ),
        Route::get("/topics", Access::Filtered("Describe on the topic"), "Lists topics", list),
        Route::get("/topics/{topic}", see, "Describes a topic", topic),
        Route::get("/topics/{topic}/partitions", see, "Lists partitions", partitions),
        Route::get(
            "/topics/{topic}/partitions/{partition}",
            see,
            "Describes a partition",
            partition,
        ),
        Route::get(
            "/topics/{topic}/partitions/{partition}/offsets",
            see,
            "Gives its offsets",
            offsets,
        ),
        Route::get(
            "/topics/{topic}/partitions/{partition}/records",
            read,
            "Reads records",
            records,
        )
        .query::<Read>()
        .returns_list::<ProxyRecord>(),
    ]
}

async fn brokers(caller: Caller) -> Reply {
    let cluster = caller.admin().await?.describe_cluster().await?;
    let ids: Vec<_> = cluster.brokers.iter().map(|it| it.broker_id.0).collect();
    Ok(web::Json(json!({"brokers": ids})))
}

async fn list(caller: Caller) -> Reply {
    let topics = caller.admin().await?.list_topics().await?;
    let names = topics.iter().filter(|it| !it.is_internal).filter_map(|it| it.name.as_ref());
    Ok(web::Json(names.map(|name| name.as_str()).collect()))
}

async fn topic(caller: Caller, name: web::Path<String>) -> Reply {
    let (topic, mut configs) = (describe(&caller, &name).await?, BTreeMap::new());
    if caller.may(Operation::DescribeConfigs, Resource::topic(&name)) {
        let (admin, names) = (caller.admin().await?, [name.into_inner()]);
        for entries in admin.describe_configs(ResourceKind::Topic, &names, false).await? {
            configs.extend(entries?.into_iter().map(|it| (it.name, it.value)));
        }
    }
    let partitions: Value = topic.partitions.iter().map(to_json).collect();
    Ok(web::Json(json!({"name": topic.name, "configs": configs, "partitions": partitions})))
}

fn to_json(partition: &PartitionDescription) -> Value {
    let PartitionDescription { partition, leader, replicas, isr, .. } = partition;
    let replica = |id| {
        let leads = leader.as_ref() == Some(id);
        json!({"broker": id, "leader": leads, "in_sync": isr.contains(id)})
    };
    let replicas: Value = replicas.iter().map(replica).collect();
    json!({"partition": partition, "leader": leader.unwrap_or(-1), "replicas": replicas})
}

async fn partitions(caller: Caller, topic: web::Path<String>) -> Reply {
    Ok(web::Json(describe(&caller, &topic).await?.partitions.iter().map(to_json).collect()))
}

async fn partition(caller: Caller, path: PartitionPath) -> Reply {
    let (topic, index) = path.into_inner();
    let all = describe(&caller, &topic).await?.partitions;
    let found = all.iter().find(|it| it.partition == index).map(to_json).map(web::Json);
    found.ok_or_else(|| unknown_partition(&topic, index))
}

async fn offsets(caller: Caller, path: PartitionPath) -> Reply {
    let (name, admin) = (TopicPartition::new(&*path.0, path.1), caller.admin().await?);
    partition(caller, path).await?;
    let start = admin.offset(&name, OffsetSpec::Earliest).await?.map(|it| it.0.0);
    let end = admin.offset(&name, OffsetSpec::Latest).await?.map(|it| it.0.0);
    Ok(web::Json(json!({"beginning_offset": start, "end_offset": end})))
}

#[derive(Deserialize, IntoParams)]
struct Read {
    /// The first offset; by default, the log's start.
    offset: Option<i64>,
    /// The most records, up to 10,000.
    count: Option<usize>,
    /// The most bytes of keys and values.
    max_bytes: Option<i64>,
}

async fn records(
    caller: Caller,
    path: PartitionPath,
    web::Query(read): web::Query<Read>,
    request: HttpRequest,
) -> ApiResult<HttpResponse> {
    let format = Embedded::in_header(header(&request, ACCEPT)).next().unwrap_or(Embedded::Binary);
    let criteria = Criteria { partition: path.1.to_string(), ..Criteria::default() };
    let filter = Filter::new(criteria, Decoder::new(caller.registry()?, Formats::default()))?;
    let selection = Selection { offset: read.offset, ..Selection::default() };
    let mut scan = Scan::start(&caller, &path.0, &selection, filter, Order::Oldest).await?;
    scan.source.require_online()?;
    let (count, filter) = (read.count.unwrap_or(MAX_COUNT), Arc::clone(&scan.filter));
    let page = scan.next_page(count.min(MAX_COUNT), selection.deadline()?).await?;
    let decode = move || format.decode_some(&filter.decoder, &page, read.max_bytes);
    format.respond(&caller.compute(decode).await??)
}
