//! Kafka Connect's REST API and the rewind of a sink, over the [`Worker`] that is a part of the
//! server.

use actix_web::HttpResponse;
use actix_web::web::{Json, Path, Query};
use ottla_connect::{
    ConnectorStatus, Creator, ErrorKind, OffsetEntry, SinkPositions, State, Submission, TaskStatus,
    Worker, WorkerError, merge_json,
};
use ottla_inspect::views::{self, Positions, Reader, ResetRequest};
use serde::Deserialize;
use serde_json::{Map, Value, json};
use utoipa::{IntoParams, ToSchema};

use crate::cluster::viewer;
use crate::{Access, ApiError, ApiResult, Body, Caller, Operation, Resource, Route};

const VERSION: &str = env!("CARGO_PKG_VERSION");
const READ: Access = Access::Cluster(Operation::DescribeConfigs);
/// A connector reaches other systems from inside a server, so only an administrator controls it.
const ADMIN: Access = Access::Cluster(Operation::Alter);

type Reply = ApiResult<Json<Value>>;
type Name = Path<Trimmed>;

/// A name in a path. A new connector's name is trimmed, and must be found as it was typed.
#[derive(Deserialize)]
#[serde(from = "String")]
struct Trimmed(String);

impl From<String> for Trimmed {
    fn from(name: String) -> Self {
        Self(name.trim().to_owned())
    }
}

impl std::ops::Deref for Trimmed {
    type Target = str;

    fn deref(&self) -> &str {
        &self.0
    }
}

/// The routes of Kafka Connect.
#[must_use]
pub fn routes() -> Vec<Route> {
    let (config, offsets) = ("/connectors/{name}/config", "/connectors/{name}/offsets");
    let view = |path, summary, show: fn(&str, &ConnectorStatus) -> Value| {
        Route::get(path, READ, summary, move |caller: Caller, name: Name| async move {
            Reply::Ok(Json(show(&name, &worker(&caller)?.status(&name).await?)))
        })
    };
    let switch = |path, summary, state| {
        Route::put(path, ADMIN, summary, move |caller, name| set_state(caller, name, state))
    };
    vec![
        Route::get("/health", READ, "Checks the connector worker", health),
        Route::get("/connector-plugins", READ, "Lists connector classes", plugins).query::<Kinds>(),
        Route::get("/connector-plugins/{class}/config", READ, "Lists their settings", settings),
        Route::put(
            "/connector-plugins/{class}/config/validate",
            ADMIN,
            "Checks settings",
            validate,
        )
        .body::<Settings>()
        .unaudited(),
        Route::get("/connectors", READ, "Lists connectors; takes expand=status, expand=info", list),
        Route::post("/connectors", ADMIN, "Creates a connector", create).body::<NewConnector>(),
        view("/connectors/{name}", "Describes a connector", info),
        Route::delete("/connectors/{name}", ADMIN, "Deletes a connector, not its offsets", delete),
        view(config, "Shows settings, with secrets masked", |_, it| json!(it.config)),
        Route::put(config, ADMIN, "Creates or configures a connector", put).body::<Settings>(),
        Route::patch(config, ADMIN, "Changes settings; null removes one", patch).body::<Settings>(),
        view("/connectors/{name}/status", "Shows the state of a connector", status),
        view("/connectors/{name}/tasks", "Lists tasks", |name, it| {
            task_ids(name, it).map(|id| json!({"id": id, "config": it.config})).collect()
        }),
        Route::get("/connectors/{name}/tasks/{task}/status", READ, "Shows a task", one_task),
        Route::post("/connectors/{name}/tasks/{task}/restart", ADMIN, "Restarts it", restart_task),
        view(
            "/connectors/{name}/topics",
            "Lists the topics used",
            |name, it| json!({name: {"topics": it.topics}}),
        ),
        Route::put("/connectors/{name}/topics/reset", ADMIN, "Clears that list", reset_topics),
        switch("/connectors/{name}/pause", "Pauses a connector", State::Paused),
        switch("/connectors/{name}/resume", "Resumes a connector", State::Running),
        switch("/connectors/{name}/stop", "Stops a connector", State::Stopped),
        Route::post("/connectors/{name}/restart", ADMIN, "Restarts tasks", restart)
            .query::<Which>(),
        Route::post("/connectors/{name}/verify", ADMIN, "Compares a source with a copy", verify)
            .body::<Comparison>(),
        Route::get(offsets, READ, "Shows where a connector would resume", read_offsets),
        Route::patch(offsets, ADMIN, "Changes offsets while stopped", alter).body::<NewOffsets>(),
        Route::delete(offsets, ADMIN, "Deletes all offsets while stopped", reset_offsets),
        Route::delete("/connectors/{name}/resources", ADMIN, "Drops slots and the like", purge),
        Route::post("/api/connectors/{name}/offsets/plan", READ, "Previews a sink's rewind", plan)
            .safe()
            .body::<ResetRequest>()
            .returns::<views::NewOffsets>()
            .example(r#"{"to":{"timestamp":"3h"}}"#),
        Route::put(
            "/api/connectors/{name}/offsets",
            ADMIN,
            "Moves a stopped sink as previewed",
            rewind,
        )
        .body::<views::NewOffsets>()
        .example(r#"{"offsets":[{"topic":"orders","partition":0,"offset":"0"}]}"#),
    ]
}

impl From<WorkerError> for ApiError {
    fn from(error: WorkerError) -> Self {
        match &error {
            WorkerError::NotFound(_) => Self::not_found(error),
            WorkerError::Exists(_) => Self::conflict(error),
            WorkerError::Failed(it) if it.kind() == ErrorKind::Retriable => {
                Self::unavailable(error)
            }
            _ => Self::bad_request(error),
        }
    }
}

/// Settings by name. Numbers and booleans become strings.
#[derive(Deserialize, ToSchema)]
#[schema(as = ConnectorSettings, value_type = Object)]
struct Settings(Value);

#[derive(Deserialize, ToSchema)]
struct NewConnector {
    name: String,
    config: Settings,
    /// `RUNNING`, `PAUSED` or `STOPPED`.
    initial_state: Option<String>,
}

#[derive(Deserialize, ToSchema)]
#[schema(as = ConnectorOffsets)]
struct NewOffsets {
    /// Each has a `partition` and an `offset`; a null offset is deleted.
    #[schema(value_type = Vec<Object>)]
    offsets: Vec<OffsetEntry>,
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(as = ConnectorComparison)]
struct Comparison {
    /// The sink that has the copy; by default, the source's topics have it.
    sink: Option<String>,
    /// By default, all tables.
    #[serde(default)]
    tables: Vec<String>,
}

#[derive(Deserialize, IntoParams)]
#[serde(rename_all = "camelCase")]
struct Kinds {
    /// False adds converters and transforms.
    #[param(value_type = Option<bool>)]
    connectors_only: Option<Flag>,
}

#[derive(Default, Deserialize, IntoParams)]
#[serde(default, rename_all = "camelCase")]
struct Which {
    #[param(value_type = bool)]
    include_tasks: Flag,
    #[param(value_type = bool)]
    only_failed: Flag,
}

/// A boolean in either case, as Java reads it. Python clients send `True`.
#[derive(Clone, Copy, Default, Deserialize)]
#[serde(try_from = "String")]
struct Flag(bool);

impl TryFrom<String> for Flag {
    type Error = std::str::ParseBoolError;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        text.to_ascii_lowercase().parse().map(Self)
    }
}

fn worker(caller: &Caller) -> ApiResult<&Worker> {
    caller.part()
}

fn creator(caller: &Caller) -> ApiResult<Creator> {
    let password = caller.state.node.password(&caller.identity)?.map(|it| it.expose().to_owned());
    let (principal, groups) =
        (caller.principal().to_string(), caller.principal().groups().encode());
    Ok(Creator { principal, groups, address: caller.address(), password })
}

fn kind(connector: &ConnectorStatus) -> &'static str {
    if connector.is_sink { "sink" } else { "source" }
}

/// In Connect, a stopped connector has no tasks.
fn tasks(connector: &ConnectorStatus) -> &[TaskStatus] {
    if connector.state == State::Stopped { &[] } else { &connector.tasks }
}

fn task_ids(name: &str, connector: &ConnectorStatus) -> impl Iterator<Item = Value> {
    tasks(connector).iter().map(move |task| json!({"connector": name, "task": task.id}))
}

fn info(name: &str, connector: &ConnectorStatus) -> Value {
    let tasks = Vec::from_iter(task_ids(name, connector));
    let info =
        json!({"name": name, "config": connector.config, "tasks": tasks, "type": kind(connector)});
    with_ignored_settings(info, connector)
}

fn with_ignored_settings(mut response: Value, connector: &ConnectorStatus) -> Value {
    if !connector.ignored_settings.is_empty() {
        response["ignored_settings"] = json!(connector.ignored_settings);
    }
    response
}

fn task_status(task: &TaskStatus) -> Value {
    let mut status = json!(task);
    status["version"] = json!(VERSION);
    status
}

fn status(name: &str, connector: &ConnectorStatus) -> Value {
    let ConnectorStatus { state, creator, .. } = connector;
    let worker = connector.tasks.first().map(|task| &task.worker_id);
    let status = json!({
        "name": name,
        "connector": {"state": state, "worker_id": worker, "version": VERSION, "creator": creator},
        "tasks": Vec::from_iter(tasks(connector).iter().map(task_status)),
        "type": kind(connector),
    });
    with_ignored_settings(status, connector)
}

async fn health(caller: Caller) -> ApiResult<HttpResponse> {
    let (mut response, status, message) = match worker(&caller)?.check().await {
        Ok(()) => (HttpResponse::Ok(), "healthy", "The worker accepts requests.".to_owned()),
        Err(error) => (HttpResponse::InternalServerError(), "unhealthy", error.to_string()),
    };
    Ok(response.json(json!({"status": status, "message": message})))
}

async fn plugins(caller: Caller, kinds: Query<Kinds>) -> Reply {
    Ok(Json(worker(&caller)?.plugins().list(kinds.connectors_only.is_none_or(|it| it.0)).into()))
}

async fn settings(caller: Caller, class: Name) -> Reply {
    Ok(Json(worker(&caller)?.plugins().describe(&class).map_err(ApiError::not_found)?.into()))
}

async fn validate(caller: Caller, class: Name, Body(settings): Body<Settings>) -> Reply {
    let base = [("connector.class".to_owned(), class.into_inner().0)].into();
    let properties = merge_json(base, &settings.0).map_err(ApiError::bad_request)?;
    Ok(Json(worker(&caller)?.report_on(properties, creator(&caller)?).await?))
}

async fn list(caller: Caller, query: Query<Vec<(String, String)>>) -> Reply {
    let all = worker(&caller)?.connectors().await?;
    let parts = Vec::from_iter(query.iter().filter(|(key, _)| key == "expand").map(|(_, it)| it));
    if parts.is_empty() {
        return Ok(Json(all.into_keys().collect()));
    }
    let expand = |(name, connector): (&String, &ConnectorStatus)| {
        let both = [("status", status(name, connector)), ("info", info(name, connector))];
        let both = both.into_iter().map(|(part, value)| (part.to_owned(), value));
        (name.clone(), Map::from_iter(both.filter(|(part, _)| parts.contains(&part))))
    };
    Ok(Json(all.iter().map(expand).collect()))
}

/// Applies `changes` to the settings of `base`, and stores the result.
async fn submit(
    caller: &Caller,
    name: &str,
    base: Submission,
    changes: &Settings,
) -> ApiResult<HttpResponse> {
    let properties = merge_json(base.properties, &changes.0).map_err(ApiError::bad_request)?;
    let submission = Submission { properties, creator: Some(creator(caller)?), ..base };
    let is_new = worker(caller)?.submit(name, submission).await?;
    let mut response = if is_new { HttpResponse::Created() } else { HttpResponse::Ok() };
    Ok(response.json(info(name, &worker(caller)?.status(name).await?)))
}

async fn create(caller: Caller, Body(new): Body<NewConnector>) -> ApiResult<HttpResponse> {
    let base = Submission::creating(new.initial_state.as_deref()).map_err(ApiError::bad_request)?;
    submit(&caller, new.name.trim(), base, &new.config).await
}

async fn put(caller: Caller, name: Name, Body(all): Body<Settings>) -> ApiResult<HttpResponse> {
    submit(&caller, &name, Submission::default(), &all).await
}

async fn patch(caller: Caller, name: Name, Body(some): Body<Settings>) -> ApiResult<HttpResponse> {
    let properties = worker(&caller)?.current_config(&name).await?;
    submit(&caller, &name, Submission { properties, ..Submission::default() }, &some).await
}

async fn delete(caller: Caller, name: Name) -> ApiResult<HttpResponse> {
    worker(&caller)?.delete(&name).await?;
    Ok(HttpResponse::NoContent().finish())
}

async fn set_state(caller: Caller, name: Name, state: State) -> ApiResult<HttpResponse> {
    worker(&caller)?.set_state(&name, state).await?;
    let response =
        if state == State::Stopped { HttpResponse::NoContent } else { HttpResponse::Accepted };
    Ok(response().finish())
}

async fn reset_topics(caller: Caller, name: Name) -> ApiResult<HttpResponse> {
    worker(&caller)?.reset_topics(&name).await?;
    Ok(HttpResponse::Accepted().finish())
}

async fn one_task(caller: Caller, path: Path<(Trimmed, u32)>) -> Reply {
    let (Trimmed(name), number) = &*path;
    let connector = worker(&caller)?.status(name).await?;
    let task = tasks(&connector).get(*number as usize).map(task_status).map(Json);
    task.ok_or_else(|| ApiError::not_found(format!("connector {name} has no task {number}")))
}

async fn restart_task(caller: Caller, path: Path<(Trimmed, u32)>) -> ApiResult<HttpResponse> {
    worker(&caller)?.restart(&path.0, Some(path.1)).await?;
    one_task(caller, path).await.map(|_| HttpResponse::NoContent().finish())
}

async fn restart(caller: Caller, name: Name, which: Query<Which>) -> ApiResult<HttpResponse> {
    let mut connector = worker(&caller)?.status(&name).await?;
    for task in
        connector.tasks.iter_mut().filter(|it| !which.only_failed.0 || it.state == State::Failed)
    {
        worker(&caller)?.restart(&name, Some(task.id)).await?;
        (task.state, connector.state) = (State::Restarting, State::Restarting);
    }
    Ok(match which.include_tasks.0 || which.only_failed.0 {
        true => HttpResponse::Accepted().json(status(&name, &connector)),
        false => HttpResponse::NoContent().finish(),
    })
}

async fn verify(caller: Caller, name: Name, Body(comparison): Body<Comparison>) -> Reply {
    let Comparison { sink, tables } = comparison;
    Ok(Json(worker(&caller)?.verify(&name, sink.as_deref(), tables, creator(&caller)?).await?))
}

async fn read_offsets(caller: Caller, name: Name) -> Reply {
    Ok(Json(json!({"offsets": worker(&caller)?.offsets(&name).await?})))
}

async fn alter(caller: Caller, name: Name, Body(new): Body<NewOffsets>) -> Reply {
    if new.offsets.is_empty() {
        return Err(ApiError::bad_request("offsets: give at least one"));
    }
    worker(&caller)?.alter_offsets(&name, Some(new.offsets)).await?;
    Ok(Json(json!({"message": "The offsets were altered."})))
}

async fn purge(caller: Caller, name: Name) -> Reply {
    Ok(Json(json!({"removed": worker(&caller)?.remove_resources(&name).await?})))
}

async fn reset_offsets(caller: Caller, name: Name) -> Reply {
    worker(&caller)?.alter_offsets(&name, None).await?;
    Ok(Json(json!({"message": "The offsets were reset."})))
}

async fn positions(caller: &Caller, name: &str) -> ApiResult<Positions> {
    let SinkPositions { topics, offsets, is_stopped } =
        worker(caller)?.sink_positions(name).await?;
    let obstacle = (!is_stopped).then(|| format!("stop connector {name} before a rewind"));
    Ok(Positions { reader: Reader::Sink(topics), offsets, obstacle })
}

/// The positions of the sink that uses `group`, if there is one and the caller may see it.
pub(crate) async fn positions_in(caller: &Caller, group: &str) -> ApiResult<Option<Positions>> {
    if caller.may(Operation::DescribeConfigs, Resource::CLUSTER)
        && let Ok(worker) = worker(caller)
        && let Some(name) = worker.sink_of_group(group).await
    {
        return positions(caller, &name).await.map(Some);
    }
    Ok(None)
}

async fn plan(
    caller: Caller,
    name: Name,
    Body(request): Body<ResetRequest>,
) -> ApiResult<Json<views::NewOffsets>> {
    let from = positions(&caller, &name).await?;
    Ok(Json(viewer(caller).await?.plan_reset(&from, &request).await?))
}

async fn rewind(
    caller: Caller,
    name: Name,
    Body(new): Body<views::NewOffsets>,
) -> ApiResult<HttpResponse> {
    let from = positions(&caller, &name).await?;
    let offsets = viewer(caller.clone()).await?.check_reset(&from, &new).await?;
    let changes = offsets.into_iter().map(OffsetEntry::from).collect();
    worker(&caller)?.alter_offsets(&name, Some(changes)).await?;
    Ok(HttpResponse::NoContent().finish())
}
