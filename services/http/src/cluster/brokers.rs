//! The cluster's health, its brokers with their actors and clients, and reassignments.

use actix_web::web::{Json, Path, Query};
use ottla_client::admin::ResourceKind;
use ottla_inspect::bucket::BucketStatus;
use ottla_inspect::doctor::{Report, examine};
use ottla_inspect::status::{Assessment, assess};
use ottla_inspect::views::{Clients, LogDir, Moves, PlanRequest, RunningMove, Setting};
use ottla_metadata::reports::ActorReport;
use serde::Deserialize;
use utoipa::IntoParams;

use super::topics::SettingChanges;
use super::{Done, Reply, done, viewer};
use crate::{Access, Body, Caller, Operation, Route};

pub(super) fn routes() -> Vec<Route> {
    use Access::Cluster;
    use Operation::{Alter, AlterConfigs, Describe, DescribeConfigs};
    let configs = "/api/brokers/{id}/settings";
    vec![
        Route::get("/api/cluster", Cluster(Describe), "Shows the nodes and their health", status)
            .returns::<Assessment>(),
        Route::get("/api/doctor", Cluster(Describe), "Runs the checks of `ottla doctor`", doctor)
            .returns::<Report>(),
        Route::get("/api/bucket", Cluster(Describe), "Shows backup and tiered storage", bucket)
            .returns::<BucketStatus>(),
        Route::get("/api/listeners", Cluster(Describe), "Lists this node's addresses", listeners),
        Route::get("/api/clients", Cluster(Describe), "Lists the connected clients", clients),
        Route::get("/api/brokers/{id}/log-dirs", Cluster(Describe), "Lists log directories", dirs)
            .returns_list::<LogDir>(),
        Route::get("/api/brokers/{id}/actors", Cluster(Describe), "Shows the actor tree", actors)
            .query::<ActorQuery>(),
        Route::get(configs, Cluster(DescribeConfigs), "Lists a broker's settings", settings)
            .returns_list::<Setting>(),
        Route::patch(configs, Cluster(AlterConfigs), "Changes a broker's settings", configure)
            .body::<SettingChanges>()
            .example(r#"{"log.retention.ms":"86400000"}"#),
        Route::get("/api/reassignments", Cluster(Describe), "Lists reassignments", reassignments)
            .returns_list::<RunningMove>(),
        Route::post("/api/reassignments/plan", Cluster(Describe), "Plans a topic's moves", plan)
            .safe()
            .body::<PlanRequest>()
            .returns::<Moves>()
            .example(r#"{"topic":"orders","replication_factor":1}"#),
        Route::post("/api/reassignments", Cluster(Alter), "Starts or cancels moves", reassign)
            .body::<Moves>()
            .example(r#"{"moves":[{"topic":"orders","partition":0,"replicas":[1]}]}"#),
    ]
}

#[derive(Deserialize, IntoParams)]
struct ActorQuery {
    /// Lists only the actors whose names contain this text.
    #[serde(default)]
    contains: String,
}

async fn status(caller: Caller) -> Reply<Assessment> {
    Ok(Json(assess(caller.client().config().clone(), false).await?))
}

async fn doctor(caller: Caller) -> Reply<Report> {
    let viewer = viewer(caller).await?;
    Ok(Json(examine(&viewer.admin, &*viewer.transport).await))
}

async fn bucket(caller: Caller) -> Reply<BucketStatus> {
    Ok(Json(viewer(caller).await?.bucket().await?))
}

async fn listeners(caller: Caller) -> Json<Vec<String>> {
    Json(caller.state.node.listeners())
}

async fn clients(caller: Caller) -> Reply<Clients> {
    Ok(Json(viewer(caller).await?.clients().await?))
}

async fn dirs(caller: Caller, id: Path<i32>) -> Reply<Vec<LogDir>> {
    Ok(Json(viewer(caller).await?.log_dirs(*id).await?))
}

async fn actors(caller: Caller, id: Path<i32>, query: Query<ActorQuery>) -> Reply<ActorReport> {
    Ok(Json(viewer(caller).await?.actors(*id, query.0.contains).await?))
}

async fn settings(caller: Caller, id: Path<i32>) -> Reply<Vec<Setting>> {
    let viewer = viewer(caller).await?;
    viewer.require_broker(*id).await?;
    Ok(Json(viewer.settings(ResourceKind::Broker, &id.to_string()).await?))
}

async fn configure(caller: Caller, id: Path<i32>, Body(new): Body<SettingChanges>) -> Done {
    let viewer = viewer(caller).await?;
    viewer.require_broker(*id).await?;
    done(viewer.change_settings(ResourceKind::Broker, &id.to_string(), new.0).await)
}

async fn reassignments(caller: Caller) -> Reply<Vec<RunningMove>> {
    Ok(Json(viewer(caller).await?.reassignments().await?))
}

async fn plan(caller: Caller, Body(request): Body<PlanRequest>) -> Reply<Moves> {
    Ok(Json(viewer(caller).await?.plan_moves(&request).await?))
}

async fn reassign(caller: Caller, Body(moves): Body<Moves>) -> Done {
    done(viewer(caller).await?.reassign(moves).await)
}
