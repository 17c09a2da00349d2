//! Consumer groups, queues and transactions.

use std::collections::BTreeMap;

use actix_web::web::{Json, Path, Query};
use ottla_client::admin::{NewTopic, ResourceKind};
use ottla_inspect::new_queue::{CreatedQueue, NewQueue, prepare_dead_letters};
use ottla_inspect::redrive::check_position_deletion;
use ottla_inspect::transactions::Scope;
use ottla_inspect::views::{
    Group, GroupSummary, Int64, NewOffsets, Positions, ResetRequest, Setting, Transactions, Viewer,
};
use serde::Deserialize;
use utoipa::ToSchema;

use super::topics::SettingChanges;
use super::{Done, Ignore, Reply, done, viewer};
use crate::{Access, ApiError, ApiResult, Body, Caller, Operation, Resource, Route};

pub(super) fn routes() -> Vec<Route> {
    use Operation::{Alter, AlterConfigs, Delete, Describe, DescribeConfigs, Read};
    let configs = "/api/groups/{group}/settings";
    vec![
        Route::get("/api/groups", Access::Filtered("Describe on each group"), "Lists groups", list)
            .returns_list::<GroupSummary>(),
        Route::get("/api/groups/{group}", Access::Group(Describe), "Describes a group", describe)
            .returns::<Group>(),
        Route::delete("/api/groups/{group}", Access::Group(Delete), "Deletes a group", delete)
            .query::<Ignore>(),
        Route::get(configs, Access::Group(DescribeConfigs), "Lists a group's settings", settings)
            .returns_list::<Setting>(),
        Route::patch(
            configs,
            Access::Group(AlterConfigs),
            "Changes a group's settings, and creates its dead-letter topic",
            configure,
        )
        .body::<SettingChanges>()
        .example(r#"{"ottla.share.backoff.ms":"5000"}"#),
        Route::post(
            "/api/queues",
            Access::Checked(
                "AlterConfigs and Read on the group, Read on the topic, Write and DescribeConfigs \
                 on the dead-letter topic, and Create on new topics; AlterConfigs on a dead-letter \
                 topic that is not enabled yet",
            ),
            "Creates a queue, as `ottla queues create` does",
            create_queue,
        )
        .body::<QueueCreation>()
        .returns::<CreatedQueue>()
        .example(r#"{"topic":"orders","group":"workers"}"#),
        Route::post(
            "/api/groups/{group}/offsets/plan",
            Access::Group(Describe),
            "Previews an offset reset",
            plan,
        )
        .safe()
        .body::<ResetRequest>()
        .returns::<NewOffsets>()
        .example(r#"{"to":{"shift":-10}}"#),
        Route::put(
            "/api/groups/{group}/offsets",
            Access::Group(Read),
            "Commits the offsets of a preview",
            commit,
        )
        .body::<NewOffsets>()
        .example(r#"{"offsets":[{"topic":"orders","partition":0,"offset":"0"}]}"#),
        Route::get(
            "/api/transactions",
            Access::Filtered("Describe on each transactional id"),
            "Lists transactions",
            transactions,
        )
        .returns::<Transactions>(),
        Route::post(
            "/api/transactions/abort",
            Access::Cluster(Alter),
            "Aborts a transaction and fences its producer",
            abort,
        )
        .body::<TransactionStart>()
        .example(r#"{"topic":"orders","partition":0,"first_offset":"7"}"#),
    ]
}

/// Names a transaction by its first record in one of its partitions.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct TransactionStart {
    topic: String,
    partition: i32,
    first_offset: Int64,
}

/// A new queue. Parts of it that exist are kept.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct QueueCreation {
    topic: String,
    /// By default, the topic's name.
    group: Option<String>,
    partitions: Option<i32>,
    /// Settings of the group.
    #[serde(default)]
    settings: BTreeMap<String, String>,
}

async fn create_queue(caller: Caller, Body(new): Body<QueueCreation>) -> Reply<CreatedQueue> {
    let topic = NewTopic::new(&new.topic, new.partitions.unwrap_or(-1));
    let group = new.group.unwrap_or(new.topic);
    caller.require(Operation::AlterConfigs, Resource::group(&group))?;
    if new.partitions.is_some_and(|count| count < 1) {
        return Err(ApiError::bad_request("partitions must be at least 1"));
    }
    let queue = NewQueue { topic, group, settings: new.settings };
    Ok(Json(queue.create(&caller.client()).await?))
}

async fn settings(caller: Caller, group: Path<String>) -> Reply<Vec<Setting>> {
    Ok(Json(viewer(caller).await?.settings(ResourceKind::Group, &group).await?))
}

async fn configure(caller: Caller, group: Path<String>, Body(new): Body<SettingChanges>) -> Done {
    let client = caller.client();
    viewer(caller).await?.change_settings(ResourceKind::Group, &group, new.0.clone()).await?;
    done(prepare_dead_letters(&client, &group, &new.0).await)
}

async fn list(caller: Caller) -> Reply<Vec<GroupSummary>> {
    Ok(Json(viewer(caller).await?.groups().await?))
}

async fn describe(caller: Caller, group: Path<String>) -> Reply<Group> {
    Ok(Json(viewer(caller).await?.group(&group).await?))
}

async fn delete(caller: Caller, group: Path<String>, query: Query<Ignore>) -> Done {
    let admin = caller.admin().await?;
    check_position_deletion(&admin, &group, &query.names()).await?;
    done(admin.delete_group(&group).await)
}

async fn plan(
    caller: Caller,
    group: Path<String>,
    Body(request): Body<ResetRequest>,
) -> Reply<NewOffsets> {
    let viewer = viewer(caller.clone()).await?;
    Ok(Json(viewer.plan_reset(&positions(&caller, &viewer, &group).await?, &request).await?))
}

async fn commit(caller: Caller, group: Path<String>, Body(new): Body<NewOffsets>) -> Done {
    let viewer = viewer(caller.clone()).await?;
    done(viewer.reset_group(&group, &positions(&caller, &viewer, &group).await?, &new).await)
}

/// A sink follows a reset of its group, but starts from the offsets that its target has.
async fn positions(caller: &Caller, viewer: &Viewer, group: &str) -> ApiResult<Positions> {
    #[cfg(feature = "connect")]
    if let Some(Positions { offsets, .. }) = crate::connect::positions_in(caller, group).await? {
        return Ok(Positions { offsets, ..viewer.positions(group).await? });
    }
    #[cfg(not(feature = "connect"))]
    let _ = caller;
    Ok(viewer.positions(group).await?)
}

async fn transactions(caller: Caller) -> Reply<Transactions> {
    Ok(Json(viewer(caller).await?.transactions().await?))
}

async fn abort(caller: Caller, Body(start): Body<TransactionStart>) -> Done {
    let scope = Scope { topic: Some(start.topic), partition: Some(start.partition) };
    done(viewer(caller).await?.abort_transaction(&scope, start.first_offset).await)
}
