//! Consumer groups and transactions.

use actix_web::web::{Json, Path};
use ottla_inspect::transactions::Scope;
use ottla_inspect::views::{Group, GroupSummary, Int64, NewOffsets, ResetRequest, Transactions};
use serde::Deserialize;
use utoipa::ToSchema;

use super::{Done, Reply, done, viewer};
use crate::{Access, Body, Caller, Operation, Route};

pub(super) fn routes() -> Vec<Route> {
    use Operation::{Alter, Delete, Describe, Read};
    vec![
        Route::get("/api/groups", Access::Filtered("Describe on each group"), "Lists groups", list)
            .returns_list::<GroupSummary>(),
        Route::get("/api/groups/{group}", Access::Group(Describe), "Describes a group", describe)
            .returns::<Group>(),
        Route::delete("/api/groups/{group}", Access::Group(Delete), "Deletes a group", delete),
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

async fn list(caller: Caller) -> Reply<Vec<GroupSummary>> {
    Ok(Json(viewer(caller).await?.groups().await?))
}

async fn describe(caller: Caller, group: Path<String>) -> Reply<Group> {
    Ok(Json(viewer(caller).await?.group(&group).await?))
}

async fn delete(caller: Caller, group: Path<String>) -> Done {
    done(caller.admin().await?.delete_group(&group).await)
}

async fn plan(
    caller: Caller,
    group: Path<String>,
    Body(request): Body<ResetRequest>,
) -> Reply<NewOffsets> {
    Ok(Json(viewer(caller).await?.plan_reset(&group, &request).await?))
}

async fn commit(caller: Caller, group: Path<String>, Body(new): Body<NewOffsets>) -> Done {
    done(viewer(caller).await?.commit_offsets(&group, &new).await)
}

async fn transactions(caller: Caller) -> Reply<Transactions> {
    Ok(Json(viewer(caller).await?.transactions().await?))
}

async fn abort(caller: Caller, Body(start): Body<TransactionStart>) -> Done {
    let scope = Scope { topic: Some(start.topic), partition: Some(start.partition) };
    done(viewer(caller).await?.abort_transaction(&scope, start.first_offset).await)
}
