//! The log directories, the bucket, the actors and the clients of brokers.

use futures_util::future::join_all;
use kafka_protocol::messages::DescribeClusterRequest;
use ottla_client::{ClientError, Route};
use ottla_metadata::reports::{ActorReport, ClientReport};
use ottla_wire::base::BrokerId;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::time::timeout;
use utoipa::ToSchema;

use super::{OPTIONAL_TIMEOUT, Viewer};
use crate::Error;
use crate::bucket::BucketStatus;
use crate::hidden::Hidden;
use crate::probe::reach_broker;

/// A log directory.
#[derive(Debug, Serialize, ToSchema)]
pub struct LogDir {
    path: String,
    /// Why it is offline.
    error: Option<String>,
    replicas: usize,
    /// The size of its logs.
    bytes: i64,
    /// The size of its file system.
    total_bytes: Option<i64>,
    free_bytes: Option<i64>,
}

/// The clients of all brokers.
#[derive(Debug, Serialize)]
pub struct Clients {
    #[serde(flatten)]
    report: ClientReport,
    /// Why a broker's clients are missing.
    warnings: Vec<String>,
}

impl Viewer {
    /// Fails at once if a broker does not exist or is down, where a request would be retried.
    pub async fn require_broker(&self, id: i32) -> Result<(), Error> {
        let brokers = self.admin.describe_cluster_with(true).await?.brokers;
        let down = |why: &str| Error::Unavailable(format!("broker {id} is unreachable: {why}"));
        match brokers.iter().find(|it| it.broker_id.0 == id) {
            None => Err(Error::NotFound(format!("there is no broker {id}"))),
            Some(broker) if broker.is_fenced => Err(down("it is fenced")),
            Some(broker) => reach_broker(&*self.transport, broker).await.map_err(|why| down(&why)),
        }
    }

    /// Describes the backup and the tiered storage, as the brokers that respond see them.
    pub async fn bucket(&self) -> Result<BucketStatus, Error> {
        let mut status = BucketStatus::of(&self.admin, self.live_brokers().await?).await?;
        if let Some(error) = &mut status.error {
            Hidden::of(&self.admin).await.mask([error]);
        }
        Ok(status)
    }

    /// Lists the log directories of a broker.
    pub async fn log_dirs(&self, id: i32) -> Result<Vec<LogDir>, Error> {
        self.require_broker(id).await?;
        let dirs = self.admin.describe_log_dirs(id).await?.into_iter().map(|dir| LogDir {
            path: dir.path,
            error: dir.error.map(|error| ClientError::Refused(error).to_string()),
            replicas: dir.replicas.len(),
            bytes: dir.replicas.iter().map(|it| it.size).sum(),
            total_bytes: dir.total_bytes,
            free_bytes: dir.usable_bytes,
        });
        Ok(dirs.collect())
    }

    /// Reports a broker's actors, and lists those whose names contain `filter`.
    pub async fn actors(&self, id: i32, filter: String) -> Result<ActorReport, Error> {
        let mut report: ActorReport = self.report(id, "actors", ActorReport::TAG, filter).await?;
        let hidden = Hidden::of(&self.admin).await;
        for actor in report.kinds.iter_mut().flat_map(|kind| &mut kind.actors) {
            hidden.mask([&mut actor.name]);
        }
        for exit in &mut report.failures {
            hidden.mask([&mut exit.name, &mut exit.reason]);
        }
        Ok(report)
    }

    /// Lists the clients that are connected to any broker.
    pub async fn clients(&self) -> Result<Clients, Error> {
        let brokers = self.admin.describe_cluster_with(true).await?.brokers;
        let reports = brokers.iter().map(|it| self.clients_of(it.broker_id.0));
        let mut clients = Vec::new();
        let mut warnings = Vec::new();
        let mut truncated = false;
        for report in join_all(reports).await {
            match report {
                Ok(report) => {
                    clients.extend(report.clients);
                    truncated |= report.truncated;
                }
                Err(error) => warnings.push(error.to_string()),
            }
        }
        let mut report = ClientReport::of(clients);
        report.truncated |= truncated;
        Ok(Clients { report, warnings })
    }

    async fn clients_of(&self, id: i32) -> Result<ClientReport, Error> {
        let report = self.report(id, "clients", ClientReport::TAG, String::new());
        let report = timeout(OPTIONAL_TIMEOUT, report).await;
        report.unwrap_or_else(|_| Err(Error::Unavailable(format!("broker {id} does not respond"))))
    }

    /// Asks a broker for the report in a tagged field of DescribeCluster.
    async fn report<T: DeserializeOwned>(
        &self,
        id: i32,
        subject: &str,
        tag: i32,
        argument: String,
    ) -> Result<T, Error> {
        self.require_broker(id).await?;
        let request =
            DescribeClusterRequest::default().with_unknown_tagged_field(tag, argument.into());
        let response = self.admin.ask(Route::Broker(BrokerId(id)), request).await?;
        ClientError::check(response.error_code)?;
        let field = response.unknown_tagged_fields.get(&tag);
        let report = field.and_then(|json| serde_json::from_slice(json).ok());
        report.ok_or_else(|| {
            Error::NotFound(format!("the release of broker {id} does not report its {subject}"))
        })
    }
}
