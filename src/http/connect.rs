//! The connector worker of a broker that serves HTTP. It has no thread until its config topic
//! exists, which the first connector creates.

use std::net::Ipv4Addr;
use std::sync::{Arc, Weak};

use futures_util::future::BoxFuture;
use ottla_broker::node::{ConnectorTask, Node};
use ottla_client::Client;
use ottla_connect::{Creator, Error, Host, SECRET_KEY, TaskStatus, Worker, new_secret_key};
use ottla_http::{Identity, Node as _, Operation, Resource};
use ottla_metadata::{
    CONNECT_CONFIGS, ConfigAlteration, ConfigOperation, ConfigResource, ResourceAlteration,
    ResourceType,
};
use ottla_registry::{Registry, Rights};
use ottla_runtime::Supervisor;
use ottla_wire::base::{Principal, UserGroups};

use super::node::EngineNode;
use crate::Engine;

const GROUP: &str = "__connect";

/// Builds the worker, and starts it once there are connectors.
pub(super) fn worker(engine: &Engine) -> Option<Worker> {
    let (node, client) = (engine.broker_node(), engine.internal_client());
    let mut builder = Worker::builder(&client, GROUP, crate::connect::plugins())
        .set("config.storage.topic", CONNECT_CONFIGS)
        .set("ottla.worker", format!("node-{}", node.broker_id));
    for key in ["ottla.connect.allowed.paths", "ottla.connect.allowed.variables"] {
        builder = builder.set(key, node.settings.get(key).unwrap_or_default());
    }
    let access = EngineNode::new(engine, engine.http.gateway.clone());
    let (access, registry) = (Arc::new(access), engine.internal_registry());
    let host = Arc::new(BrokerHost { node: Arc::downgrade(node), access, registry });
    let report = |error: &dyn std::fmt::Display| tracing::error!(%error, "cannot run connectors");
    let worker = builder.build(host.clone()).inspect_err(|it| report(it)).ok()?;
    let list = worker.task_lister();
    node.connector_tasks.get_or_init(|| Box::new(move || list().into_iter().map(view).collect()));
    let (waiting, mut changes) = (worker.clone(), node.image_changes.subscribe());
    let mut stopping = engine.stopping();
    let start = async move {
        while !host.is_in_use() {
            tokio::select! {
                Ok(()) = changes.changed() => {}
                _ = stopping.changed() => return,
            }
        }
        _ = waiting.activate().inspect_err(|it| report(it));
    };
    node.cores.run_on(0, || drop(actix_rt::spawn(start)));
    Some(worker)
}

fn view((connector, is_sink, status): (String, bool, TaskStatus)) -> ConnectorTask {
    let TaskStatus { id, state, records, skipped, errors, .. } = status;
    let (kind, state) = (if is_sink { "sink" } else { "source" }, format!("{state:?}"));
    ConnectorTask { connector, kind, id, state: state.to_lowercase(), records, skipped, errors }
}

struct BrokerHost {
    /// Weak, so that a stuck task does not keep the log directories locked.
    node: Weak<Node>,
    access: Arc<EngineNode>,
    registry: Registry,
}

/// A record that names no creator gets the rights of an anonymous client.
fn identity(creator: Option<&Creator>) -> Identity {
    let read = |it: &Creator| {
        Some(Principal::parse(&it.principal)?.with_groups(UserGroups::decode(&it.groups)?))
    };
    let principal = creator.and_then(read).filter(|it| !it.is_node());
    Identity {
        principal: principal.unwrap_or_else(|| Principal::user("ANONYMOUS")),
        address: creator.map_or(Ipv4Addr::UNSPECIFIED.into(), |it| it.address),
    }
}

impl Host for BrokerHost {
    fn client(&self, creator: Option<&Creator>, _: bool) -> Client {
        Client::from_config(self.access.client_config(&identity(creator)))
    }

    fn registry(&self, creator: Option<&Creator>) -> Option<Registry> {
        let rights = CreatorRights(Arc::clone(&self.access), identity(creator));
        Some(self.registry.with_rights(Arc::new(rights)))
    }

    fn supervisor(&self) -> Option<Supervisor> {
        self.node.upgrade().map(|node| node.supervisor.clone())
    }

    fn suspension(&self) -> Option<String> {
        self.node.upgrade()?.backup.ownership_doubt()
    }

    fn is_in_use(&self) -> bool {
        self.node.upgrade().is_some_and(|it| it.image.load().topic(CONNECT_CONFIGS).is_some())
    }

    fn secret_key(&self) -> Option<String> {
        let node = self.node.upgrade()?;
        let cluster = ConfigResource { kind: ResourceType::Broker, name: String::new() };
        let stored = node.image.load().config(&cluster).and_then(|it| it.get(SECRET_KEY).cloned());
        stored.or(node.settings.get(SECRET_KEY).map(str::to_owned)).filter(|it| !it.is_empty())
    }

    fn create_secret_key(&self) -> BoxFuture<'_, Result<(), Error>> {
        let set = (SECRET_KEY.to_owned(), ConfigOperation::Set(new_secret_key()));
        let change = ResourceAlteration {
            kind: ResourceType::Broker.code(),
            name: String::new(),
            alteration: Ok(ConfigAlteration::Incremental(vec![set])),
        };
        Box::pin(async move {
            let node = self.node.upgrade().ok_or(ottla_client::Error::Closed)?;
            // The controller refuses to replace the key of a faster node, which then serves.
            node.controller
                .alter_configs(vec![change], false)
                .await
                .map(drop)
                .map_err(Error::retriable)
        })
    }
}

struct CreatorRights(Arc<EngineNode>, Identity);

impl Rights for CreatorRights {
    fn allows(&self, operation: Operation, resource: Resource<'_>) -> bool {
        self.0.allows(&self.1, operation, resource)
    }

    fn denied(&self, operation: Operation, resource: Resource<'_>) {
        self.0.log_denial(&self.1, operation, resource);
    }
}
