//! Redrives the dead letters of a group, as `ottla redrive` does.

use std::time::Duration;

use actix_web::web::{Json, Path, Query};
use ottla_client::{ProducerConfig, Properties};
use ottla_inspect::counted;
use ottla_inspect::records::{Encoder, Placer};
use ottla_inspect::redrive::{
    Obstacle, PRODUCER_DEFAULTS, Redrive, RedriveError, RedriveRequest, Redriven,
};
use tokio::time::Instant;

use super::{Ignore, Reply};
use crate::records::write::reader_for;
use crate::{Access, ApiError, ApiResult, Body, Caller, Operation, Route};

/// After this time, a request starts no further transaction.
const TIME_LIMIT: Duration = Duration::from_secs(20);

pub(super) fn routes() -> Vec<Route> {
    let summary = "Queues dead letters again; needs the rights of `ottla redrive` too";
    let access = Access::Group(Operation::Describe);
    let route = Route::post("/api/groups/{group}/redrive", access, summary, redrive);
    let route = route.query::<Ignore>();
    vec![route.body::<RedriveRequest>().returns::<Redriven>().example(r#"{"max_records":10}"#)]
}

async fn redrive(
    caller: Caller,
    group: Path<String>,
    ignore: Query<Ignore>,
    Body(request): Body<RedriveRequest>,
) -> Reply<Redriven> {
    // A task of its own finishes its transaction even if the connection closes.
    let task = actix_web::rt::spawn(async move { run(&caller, &group, &request, &ignore).await });
    task.await.map_err(ApiError::internal)?.map(Json)
}

async fn run(
    caller: &Caller,
    group: &str,
    request: &RedriveRequest,
    ignore: &Ignore,
) -> ApiResult<Redriven> {
    let _permit = caller.state.searches.take(1)?;
    let client = caller.client();
    let admin = client.admin().await?;
    let mut redrive = Redrive::prepare(&admin, group, request).await?;
    (redrive.reader, redrive.cache) = (reader_for(caller).await?, caller.state.keys.clone());
    if let Some(to) = &request.to {
        let placer = Placer::new(redrive.reader.clone(), redrive.cache.clone());
        let encoder = redrive.encoder.insert(Encoder::new(caller.registry()?, to, None));
        encoder.review.heed(&ignore.names());
        encoder.review.find_schemas(&placer).await?;
    }
    if !request.dry_run {
        let mut config =
            ProducerConfig { client: client.config().clone(), ..ProducerConfig::new("") };
        let mut properties = Properties::default();
        for (key, value) in PRODUCER_DEFAULTS {
            properties.set(key, value);
        }
        properties.producer_only(&mut config).map_err(ApiError::internal)?;
        redrive.start_producer(config).await?;
    }
    let deadline = Instant::now() + TIME_LIMIT;
    let result = redrive.run(&mut || Instant::now() >= deadline).await;
    let done = redrive.into_outcome();
    match result.map_err(ApiError::from) {
        Ok(()) => Ok(done),
        Err(error) if request.dry_run || done.total() == 0 => Err(error),
        Err(error) => Err(error.at(format!("after redriving {}", counted(done.total(), "record")))),
    }
}

impl From<RedriveError> for ApiError {
    fn from(error: RedriveError) -> Self {
        match error {
            RedriveError::Failed(error) => error.into(),
            RedriveError::SameTopic => Self::bad_request(error),
            RedriveError::NoDeadLetterTopic(_) => Self::bad_request(format!("{error}: name one")),
            RedriveError::Blocked { obstacle: Obstacle::NotAllowed(_), .. } => {
                Self::conflict(format!("{error}: allow that source, or skip such dead letters"))
            }
            RedriveError::Blocked { obstacle: Obstacle::Superseded(..), .. } => {
                Self::conflict(format!("{error}: set overwrite, or skip such dead letters"))
            }
            RedriveError::Blocked { .. } => {
                Self::conflict(format!("{error}: skip such dead letters to go on"))
            }
        }
    }
}
