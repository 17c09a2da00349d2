//! Topics, their partitions and their settings.

use std::collections::BTreeMap;

use actix_web::web::{Json, Path, Query};
use ottla_client::admin::{NewTopic, ResourceKind};
use ottla_inspect::growth;
use ottla_inspect::trim::{TrimPlan, TrimRequest};
use ottla_inspect::views::{Setting, Topic, TopicSummary};
use serde::Deserialize;
use utoipa::ToSchema;

use super::{Done, Ignore, Reply, done, viewer};
use crate::{Access, Body, Caller, Operation, Resource, Route};

pub(super) fn routes() -> Vec<Route> {
    use Operation::{Alter, AlterConfigs, Delete, Describe, DescribeConfigs};
    let (topic, configs) = ("/api/topics/{topic}", "/api/topics/{topic}/settings");
    vec![
        Route::get("/api/topics", Access::Filtered("Describe on each topic"), "Lists topics", list)
            .returns_list::<TopicSummary>(),
        Route::post(
            "/api/topics",
            Access::Checked("Create on the topic"),
            "Creates a topic",
            create,
        )
        .body::<TopicCreation>()
        .example(r#"{"name":"invoices","partitions":3}"#),
        Route::get(topic, Access::Topic(Describe), "Describes a topic", describe)
            .returns::<Topic>(),
        Route::patch(topic, Access::Topic(Alter), "Adds partitions", grow)
            .query::<Ignore>()
            .body::<TopicGrowth>()
            .example(r#"{"partitions":6}"#),
        Route::delete(topic, Access::Topic(Delete), "Deletes a topic", delete),
        Route::delete(
            "/api/topics/{topic}/records",
            Access::Topic(Delete),
            "Deletes all records of a topic",
            empty,
        )
        .query::<Ignore>()
        // A search query must not be ignored while everything is deleted.
        .strict(),
        Route::post(
            "/api/topics/{topic}/trim/plan",
            Access::Topic(Delete),
            "Previews the deletion of the records before an offset or a time",
            plan_trim,
        )
        .safe()
        .query::<Ignore>()
        .strict()
        .body::<TrimRequest>()
        .returns::<TrimPlan>()
        .example(r#"{"before":"7d"}"#),
        Route::post(
            "/api/topics/{topic}/trim",
            Access::Topic(Delete),
            "Deletes the records of a preview",
            trim,
        )
        .query::<Ignore>()
        .body::<TrimPlan>()
        .example(r#"{"topic_id":"x","partitions":[{"partition":0,"start":"0","new_start":"1"}]}"#),
        Route::get(configs, Access::Topic(DescribeConfigs), "Lists a topic's settings", settings)
            .returns_list::<Setting>(),
        Route::patch(configs, Access::Topic(AlterConfigs), "Changes a topic's settings", configure)
            .body::<SettingChanges>()
            .example(r#"{"retention.ms":"86400000"}"#),
    ]
}

/// A new topic. The broker's defaults apply to what is left out.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct TopicCreation {
    name: String,
    partitions: Option<i32>,
    replication_factor: Option<i16>,
    #[serde(default)]
    settings: BTreeMap<String, String>,
}

#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct TopicGrowth {
    /// The new total.
    partitions: i32,
}

/// New values by name; null restores the default.
#[derive(Debug, Deserialize, ToSchema)]
pub(super) struct SettingChanges(pub(super) BTreeMap<String, Option<String>>);

async fn list(caller: Caller) -> Reply<Vec<TopicSummary>> {
    Ok(Json(viewer(caller).await?.topics().await?))
}

async fn create(caller: Caller, Body(new): Body<TopicCreation>) -> Done {
    new.settings
        .iter()
        .try_for_each(|(key, value)| ottla_inspect::spelled::check_unit(key, value))?;
    let topic = NewTopic {
        replication_factor: new.replication_factor.unwrap_or(-1),
        configs: ottla_config::spelling::setting_values(new.settings),
        ..NewTopic::new(&new.name, new.partitions.unwrap_or(-1))
    };
    let results = caller.admin().await?.create_topics(&[topic], false).await?;
    done(results.into_iter().try_for_each(|(_, result)| result))
}

async fn describe(caller: Caller, topic: Path<String>) -> Reply<Topic> {
    Ok(Json(viewer(caller).await?.topic(&topic).await?))
}

async fn grow(
    caller: Caller,
    topic: Path<String>,
    ignore: Query<Ignore>,
    Body(new): Body<TopicGrowth>,
) -> Done {
    let admin = caller.admin().await?;
    if caller.may(Operation::DescribeConfigs, Resource::topic(&topic)) {
        growth::check(&admin, &topic, new.partitions, &ignore.names()).await?;
    }
    let results = admin.create_partitions(&[(topic.as_str(), new.partitions)]).await?;
    done(results.into_iter().try_for_each(|(_, result)| result))
}

async fn delete(caller: Caller, topic: Path<String>) -> Done {
    let results = caller.admin().await?.delete_topics(&[topic.as_str()]).await?;
    done(results.into_iter().try_for_each(|(_, result)| result))
}

async fn empty(caller: Caller, topic: Path<String>, ignore: Query<Ignore>) -> Done {
    let admin = caller.admin().await?;
    let plan = TrimPlan::new(&admin, &topic, &TrimRequest::default(), &ignore.names()).await?;
    done(plan.apply(&admin, &topic).await)
}

async fn plan_trim(
    caller: Caller,
    topic: Path<String>,
    ignore: Query<Ignore>,
    Body(request): Body<TrimRequest>,
) -> Reply<TrimPlan> {
    Ok(Json(TrimPlan::new(&caller.admin().await?, &topic, &request, &ignore.names()).await?))
}

async fn trim(
    caller: Caller,
    topic: Path<String>,
    ignore: Query<Ignore>,
    Body(plan): Body<TrimPlan>,
) -> Done {
    let admin = caller.admin().await?;
    plan.check_again(&admin, &topic, &ignore.names()).await?;
    done(plan.apply(&admin, &topic).await)
}

async fn settings(caller: Caller, topic: Path<String>) -> Reply<Vec<Setting>> {
    Ok(Json(viewer(caller).await?.settings(ResourceKind::Topic, &topic).await?))
}

async fn configure(caller: Caller, topic: Path<String>, Body(new): Body<SettingChanges>) -> Done {
    done(viewer(caller).await?.change_settings(ResourceKind::Topic, &topic, new.0).await)
}
