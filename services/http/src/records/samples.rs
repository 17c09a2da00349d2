//! The schemas with which a topic's records are written, each with a value to fill in.

use actix_web::web::{Json, Path};
use ottla_registry::Part;
use serde::Serialize;
use utoipa::ToSchema;

use crate::{ApiResult, Caller};

/// JSON in the shape of the latest schemas of `TOPIC-key` and `TOPIC-value`; null without a schema.
#[derive(Serialize, ToSchema)]
pub(super) struct Samples {
    key: Option<String>,
    value: Option<String>,
}

pub(super) async fn samples(caller: Caller, topic: Path<String>) -> ApiResult<Json<Samples>> {
    Ok(Json(Samples {
        key: sample(&caller, &Part::Key.subject(&topic)).await?,
        value: sample(&caller, &Part::Value.subject(&topic)).await?,
    }))
}

async fn sample(caller: &Caller, subject: &str) -> ApiResult<Option<String>> {
    let registry = caller.registry()?;
    let latest = match registry.version(subject, None).await {
        Err(error) if error.status() == 404 => return Ok(None),
        found => found?,
    };
    let schema = registry.schema(latest.id).await?;
    caller.compute(move || Some(schema.sample())).await
}
