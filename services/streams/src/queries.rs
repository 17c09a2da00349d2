//! Routes the host application's queries to the task actors that have the state.

use std::marker::PhantomData;
use std::ops::RangeBounds;
use std::sync::Arc;
use std::time::Duration;

use actix::Addr;
use ottla_client::machine::partition_for_key;
use ottla_client::{Codec, Encode};
use ottla_runtime::ask;
use ottla_streams_core::fault::Flow;
use ottla_streams_core::query::{self, Query, WindowQueries};
use ottla_streams_core::store::Pair;

use crate::instance::Instance;
use crate::placement::KeyCheck;
use crate::task::{ReadStore, TaskActor, Unit};
use crate::{Owner, StreamsError, TaskId, TaskPhase, Windowed, WindowedTable};

/// How long a query waits for a task that is being assigned or restored.
const PATIENCE: Duration = Duration::from_secs(15);

/// How long a query waits to learn the partitioner. Queries also work without a broker.
const SAMPLE_TIMEOUT: Duration = Duration::from_secs(1);

fn checked<T>(result: Flow<T>) -> Result<T, StreamsError> {
    result.map_err(|fault| StreamsError::Query(fault.to_string()))
}

#[derive(Clone)]
struct Router {
    instance: Arc<Instance>,
    name: Option<String>,
    allows_stale: bool,
}

impl std::fmt::Debug for Router {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.name.fmt(f)
    }
}

impl Router {
    /// The index of the store, and who holds each of its partitions.
    fn units(&self) -> Result<(usize, Vec<Unit>), StreamsError> {
        let plan = &self.instance.plan;
        let store = checked(query::store_index(plan, self.name.as_deref()))?;
        let Some(part) = plan.subtopologies.iter().position(|it| it.stores.contains(&store)) else {
            return Ok((store, vec![Unit::Global(store)]));
        };
        let partitions = 0..self.instance.board.lock().setup.tasks[part];
        Ok((store, partitions.map(|it| Unit::Task(TaskId::new(part, it))).collect()))
    }

    fn key_check(&self, store: usize) -> Option<Arc<KeyCheck>> {
        self.instance.board.lock().setup.placement.of_store(&self.instance.plan, store)
    }

    /// Who holds a key, by the partitioner that the input has shown.
    fn unit_of(&self, key: &[u8], store: usize, units: &[Unit]) -> Result<Unit, StreamsError> {
        let partition = match self.key_check(store) {
            Some(check) => check.monitor.lock().partition_of(key),
            None => Some(partition_for_key(key, units.len() as i32)),
        };
        partition.and_then(|it| units.get(it as usize).copied()).ok_or_else(|| {
            let reason = "the input has a custom partitioner, so any instance may have the key; \
                          ask each of them, or call repartition_inputs() on the topology";
            StreamsError::Query(reason.to_owned())
        })
    }

    fn is_remote(&self, unit: Unit) -> bool {
        matches!(self.actor(unit), Err(StreamsError::NotLocal(_)))
    }

    fn owner(&self, key: &[u8]) -> Result<Option<Owner>, StreamsError> {
        let Instance { id, config, board, .. } = &*self.instance;
        let (store, units) = self.units()?;
        let unit = match self.unit_of(key, store, &units) {
            Err(_) if board.lock().owners.values().all(|owner| owner.is_local) => units[0],
            unit => unit?,
        };
        Ok(match unit {
            Unit::Task(task) => board.lock().owners.get(&task).cloned(),
            Unit::Global(_) => Some(Owner {
                instance: id.clone(),
                endpoint: config.endpoint.clone(),
                is_local: true,
            }),
        })
    }

    /// The actor that can answer now, if there is one.
    fn actor(&self, unit: Unit) -> Result<Option<Addr<TaskActor>>, StreamsError> {
        self.instance.check_running()?;
        let board = self.instance.board.lock();
        let mut copies = board.workers.iter().filter_map(|worker| worker.tasks.get(&unit));
        let found = copies.find(|(_, it)| self.allows_stale || it.phase == TaskPhase::Running);
        let owner = if let Unit::Task(task) = unit { board.owners.get(&task) } else { None };
        match (found, owner) {
            (None, Some(owner)) if !owner.is_local => Err(StreamsError::NotLocal(owner.clone())),
            _ => Ok(found.map(|(actor, _)| actor.clone())),
        }
    }

    async fn read(
        &self,
        unit: Unit,
        store: usize,
        query: &Query,
    ) -> Result<Vec<Pair>, StreamsError> {
        let answer = async {
            loop {
                let published = self.instance.published.notified();
                let read =
                    ReadStore { store, query: query.clone(), allows_stale: self.allows_stale };
                if let Some(actor) = self.actor(unit)?
                    && let Ok(Some(found)) = ask(&actor, read).await
                {
                    return checked(found);
                }
                published.await;
            }
        };
        let answer = tokio::time::timeout(PATIENCE, answer).await;
        answer.unwrap_or(Err(StreamsError::Unavailable(unit.task_id())))
    }

    async fn read_key(&self, key: &[u8], query: &Query) -> Result<Vec<Pair>, StreamsError> {
        let (store, units) = self.units()?;
        let expected = self.unit_of(key, store, &units);
        let mut answer = match &expected {
            Ok(unit) => self.read(*unit, store, query).await,
            Err(error) => Err(error.clone()),
        };
        if answer.as_ref().is_ok_and(|found| !found.is_empty()) {
            return answer;
        }
        // An instance that has seen few keys may not know the partitioner yet.
        let Instance { client, plan, .. } = &*self.instance;
        let has_remote_tasks = units.iter().any(|unit| self.is_remote(*unit));
        if let Some(check) = self.key_check(store)
            && has_remote_tasks
            && check.monitor.lock().is_ambiguous()
        {
            _ = tokio::time::timeout(SAMPLE_TIMEOUT, check.sample(client, plan, &|_| true)).await;
            answer = self.read(self.unit_of(key, store, &units)?, store, query).await;
        }
        // A custom partitioner, or a processor, may have put the key elsewhere.
        for unit in units {
            let is_candidate = match &expected {
                Ok(expected) => unit != *expected && matches!(self.actor(unit), Ok(Some(_))),
                Err(_) => !self.is_remote(unit),
            };
            if is_candidate {
                let found = self.read(unit, store, query).await?;
                if !found.is_empty() {
                    return Ok(found);
                }
            }
        }
        if expected.is_err() && !has_remote_tasks { Ok(Vec::new()) } else { answer }
    }

    async fn read_all(&self, query: &Query, limit: usize) -> Result<Vec<Pair>, StreamsError> {
        let ((store, units), mut all) = (self.units()?, Vec::new());
        for unit in units {
            match self.read(unit, store, query).await {
                Err(StreamsError::NotLocal(_)) => {}
                found => all.extend(found?),
            }
            query.sort(&mut all);
            all.truncate(limit);
        }
        Ok(all)
    }
}

/// Reads the committed rows of a table on this instance. A query waits up to 15 s for a task that
/// is being assigned or restored.
#[derive(Debug)]
pub struct TableView<K, V>(Router, PhantomData<fn() -> (K, V)>);

impl<K, V> Clone for TableView<K, V> {
    fn clone(&self) -> Self {
        Self(self.0.clone(), PhantomData)
    }
}

impl<K: Codec, V: Codec> TableView<K, V> {
    pub(crate) fn new(instance: Arc<Instance>, name: Option<&str>) -> Self {
        Self(Router { instance, name: name.map(str::to_owned), allows_stale: false }, PhantomData)
    }

    /// Also reads from standby copies and from tasks that are restoring, which may be behind.
    #[must_use]
    pub fn allow_stale(mut self) -> Self {
        self.0.allows_stale = true;
        self
    }

    /// Reads the value of a key.
    ///
    /// # Errors
    /// [`StreamsError::NotLocal`] names the instance to ask instead.
    pub async fn get(&self, key: impl Encode<K>) -> Result<Option<V>, StreamsError> {
        let key = checked(query::key(&key))?;
        let found = self.0.read_key(&key, &Query::row(&key)).await?;
        Ok(checked(query::rows::<K, V>(&found))?.pop().map(|(_, value)| value))
    }

    /// Reads the first `limit` rows that this instance has in a range. Numbers are ordered by
    /// value, and other keys by their encoding.
    ///
    /// # Errors
    /// One of its tasks is unavailable.
    pub async fn range(
        &self,
        keys: impl RangeBounds<K>,
        limit: usize,
    ) -> Result<Vec<(K, V)>, StreamsError> {
        let query = checked(Query::rows(&keys, limit))?;
        checked(query::rows(&self.0.read_all(&query, limit).await?))
    }

    /// The instance that has a key; `None` during a rebalance.
    ///
    /// # Errors
    /// The key is null, the table has no store, or a custom partitioner has placed the key.
    pub fn owner(&self, key: impl Encode<K>) -> Result<Option<Owner>, StreamsError> {
        self.0.owner(&checked(query::key(&key))?)
    }
}

/// Reads the committed windows, open and retained, of an aggregate, like a [`TableView`].
#[derive(Debug)]
pub struct WindowView<K, A>(TableView<K, A>, WindowQueries);

impl<K, A> Clone for WindowView<K, A> {
    fn clone(&self) -> Self {
        Self(self.0.clone(), self.1.clone())
    }
}

impl<K: Codec, A: Codec> WindowView<K, A> {
    pub(crate) fn new<V>(instance: Arc<Instance>, table: &WindowedTable<K, V, A>) -> Self {
        let queries = WindowQueries::of(table);
        Self(TableView::new(instance, Some(&queries.store)), queries)
    }

    /// As [`TableView::allow_stale`].
    #[must_use]
    pub fn allow_stale(self) -> Self {
        Self(self.0.allow_stale(), self.1)
    }

    /// Reads the windows of a key that start in a range of milliseconds, oldest first.
    ///
    /// # Errors
    /// As [`TableView::get`].
    pub async fn fetch(
        &self,
        key: impl Encode<K>,
        starts: impl RangeBounds<i64>,
    ) -> Result<Vec<(Windowed<K>, A)>, StreamsError> {
        let (Self(TableView(router, _), queries), key) = (self, checked(query::key(&key))?);
        checked(queries.decode(router.read_key(&key, &queries.by_key(&key, &starts)).await?))
    }

    /// Reads the oldest `limit` windows of all keys on this instance that start in a range.
    ///
    /// # Errors
    /// As [`TableView::range`].
    pub async fn fetch_all(
        &self,
        starts: impl RangeBounds<i64>,
        limit: usize,
    ) -> Result<Vec<(Windowed<K>, A)>, StreamsError> {
        let Self(TableView(router, _), queries) = self;
        checked(queries.decode(router.read_all(&queries.all(&starts, limit), limit).await?))
    }

    /// As [`TableView::owner`].
    ///
    /// # Errors
    /// The key is null.
    pub fn owner(&self, key: impl Encode<K>) -> Result<Option<Owner>, StreamsError> {
        self.0.owner(key)
    }
}
