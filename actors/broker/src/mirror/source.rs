//! A mirror fetcher's connections to the source, and the request versions that it uses there.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;

use kafka_protocol::messages::{
    FetchRequest, FetchResponse, ListOffsetsRequest, ListOffsetsResponse, MetadataRequest,
    MetadataResponse,
};
use kafka_protocol::protocol::Request;
use ottla_client::staggered::first_success;
use ottla_client::{ClientConfig, Connection, Transport};
use ottla_log::mirror::SourceBroker;
use ottla_metadata::mirror::Mirror;
use ottla_wire::base::host_and_port;
use tokio::sync::OnceCell;

/// The first version of Fetch that returns batches of format 2 unconverted, the first with the last
/// fetched epoch, and the first with topic ids instead of names.
const FETCH_UNCONVERTED: i16 = 4;
const FETCH_WITH_EPOCH: i16 = 12;
const FETCH_BY_ID: i16 = 13;

/// The first version of Metadata that can be told not to create topics, the first whose leader
/// epochs are right during a reassignment (KAFKA-9212), and the last that is used.
const METADATA_READ_ONLY: i16 = 4;
const METADATA_WITH_EPOCHS: i16 = 9;
const METADATA_LAST: i16 = 12;

/// What a connection carries. A Metadata request must not wait behind a fetch.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Lane {
    Metadata,
    Records,
}

/// The source of one mirror. Errors are sentences for the mirror's status.
pub(super) struct Source {
    mirror: Arc<Mirror>,
    transport: Arc<dyn Transport>,
    config: OnceCell<ClientConfig>,
    /// The connection to each address.
    connections: RefCell<BTreeMap<(Lane, String), Rc<Connection>>>,
    /// Counts the addresses that have been asked for metadata, so that they take turns.
    turn: Cell<usize>,
}

impl Source {
    pub(super) fn new(mirror: Arc<Mirror>, transport: Arc<dyn Transport>) -> Rc<Self> {
        Rc::new(Self {
            mirror,
            transport,
            config: OnceCell::new(),
            connections: RefCell::default(),
            turn: Cell::new(0),
        })
    }

    /// A new source, if `mirror` has other addresses or credentials by now.
    pub(super) fn replacement(&self, mirror: &Arc<Mirror>) -> Option<Rc<Self>> {
        let is_changed = mirror.options.from != self.mirror.options.from
            || mirror.client_settings != self.mirror.client_settings;
        is_changed.then(|| Self::new(Arc::clone(mirror), Arc::clone(&self.transport)))
    }

    async fn config(&self) -> Result<&ClientConfig, String> {
        let build =
            || ottla_mirror::source::client_config(&self.mirror, Arc::clone(&self.transport));
        self.config.get_or_try_init(build).await
    }

    /// Returns the connection to an address, or opens one. A closed one for records fails one
    /// request, so that the logs are compared again after every restart of a source broker.
    async fn connection(
        &self,
        lane: Lane,
        host: &str,
        port: u16,
    ) -> Result<Rc<Connection>, String> {
        let key = (lane, host_and_port(host, port));
        self.connections
            .borrow_mut()
            .retain(|(lane, _), it| *lane == Lane::Records || !it.is_closed());
        if let Some(open) = self.connections.borrow().get(&key) {
            return Ok(Rc::clone(open));
        }
        let ClientConfig { transport, client_id, request_timeout, connect_timeout, .. } =
            self.config().await?;
        let opening = Connection::connect(&**transport, host, port, client_id, *request_timeout);
        let opened = tokio::time::timeout(*connect_timeout, opening).await;
        let timed_out = |_| format!("cannot connect to {}: timed out", host_and_port(host, port));
        let opened = Rc::new(opened.map_err(timed_out)?.map_err(|error| error.to_string())?);
        self.connections.borrow_mut().insert(key, Rc::clone(&opened));
        Ok(opened)
    }

    async fn call<R: Request>(
        &self,
        connection: &Rc<Connection>,
        version: i16,
        request: &R,
    ) -> Result<R::Response, String> {
        let timeout = self.config().await?.request_timeout;
        connection.call(version, request, timeout).await.map_err(|error| {
            self.connections.borrow_mut().retain(|_, it| !Rc::ptr_eq(it, connection));
            error.to_string()
        })
    }

    /// Asks the next of the bootstrap servers and the `known` brokers that can be reached.
    pub(super) async fn metadata(
        &self,
        known: Vec<SourceBroker>,
        request: &MetadataRequest,
    ) -> Result<MetadataResponse, String> {
        let bootstrap = self.config().await?.bootstrap.iter().filter_map(|address| {
            let (host, port) = address.rsplit_once(':')?;
            Some((host.trim_matches(['[', ']']), port.parse::<u16>().ok()?))
        });
        let mut addresses: Vec<_> =
            bootstrap.chain(known.iter().map(|it| (&*it.host, it.port))).collect();
        let turn = self.turn.replace(self.turn.get() + 1);
        let first = turn.checked_rem(addresses.len()).unwrap_or(0);
        addresses.rotate_left(first);
        let attempts =
            addresses.into_iter().map(|(host, port)| self.connection(Lane::Metadata, host, port));
        let connection =
            first_success(attempts).await.ok_or("the mirror has no address of its source")??;
        let version = version::<MetadataRequest>(&connection, METADATA_READ_ONLY, METADATA_LAST)?;
        let mut response = self.call(&connection, version, request).await?;
        if version < METADATA_WITH_EPOCHS {
            let partitions = response.topics.iter_mut().flat_map(|it| &mut it.partitions);
            partitions.for_each(|it| it.leader_epoch = -1);
        }
        Ok(response)
    }

    pub(super) async fn fetch(
        &self,
        broker: &SourceBroker,
        mut request: FetchRequest,
    ) -> Result<FetchResponse, String> {
        let connection = self.connection(Lane::Records, &broker.host, broker.port).await?;
        let has_ids = request.topics.iter().all(|it| !it.topic_id.is_nil());
        let last = if has_ids { FETCH_BY_ID } else { FETCH_BY_ID - 1 };
        let version = version::<FetchRequest>(&connection, FETCH_UNCONVERTED, last)?;
        if version < FETCH_WITH_EPOCH {
            let partitions = request.topics.iter_mut().flat_map(|it| &mut it.partitions);
            partitions.for_each(|it| it.last_fetched_epoch = -1);
        }
        self.call(&connection, version, &request).await
    }

    pub(super) async fn list_offsets(
        &self,
        broker: &SourceBroker,
        request: &ListOffsetsRequest,
    ) -> Result<ListOffsetsResponse, String> {
        let connection = self.connection(Lane::Records, &broker.host, broker.port).await?;
        self.call(&connection, version::<ListOffsetsRequest>(&connection, 1, 7)?, request).await
    }
}

fn version<R: Request>(connection: &Connection, first: i16, last: i16) -> Result<i16, String> {
    connection.version_within::<R>(first, last).map_err(|error| error.to_string())
}
