//! S3 and compatible stores, through `object_store`. Requests run on a thread of their own, so that
//! signing and encrypting megabytes never delays a core.

mod environment;
mod http;
mod writer;

use std::ops::Range;
use std::sync::Arc;
use std::{fmt, io};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::{StreamExt, TryStreamExt, stream};
use object_store::aws::AmazonS3;
use object_store::list::{PaginatedListOptions, PaginatedListStore};
use object_store::path::Path;
use object_store::{GetOptions, ObjectStore, PutPayload, RetryConfig};
use ottla_client::HttpProgress;
use ottla_config::Settings;
use tokio::sync::{mpsc, oneshot};
use tokio::task::{LocalSet, spawn_local};

use self::environment::Environment;
use self::http::{Clients, Failure};
use self::writer::Writer;
use crate::{Progress, Store, StoreError, StoreFuture};

const MAX_QUEUED: usize = 64;

type Job = BoxFuture<'static, ()>;

pub(crate) struct S3Store {
    client: Arc<AmazonS3>,
    writer: Arc<Writer>,
    clients: Clients,
    /// Empty, or with a slash at its end.
    prefix: String,
    jobs: mpsc::Sender<Job>,
}

impl fmt::Debug for S3Store {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // The client would show its access key.
        f.debug_struct("S3Store").finish_non_exhaustive()
    }
}

impl S3Store {
    pub(crate) fn open(
        bucket: &str,
        prefix: &str,
        settings: Option<&Settings>,
    ) -> Result<Self, String> {
        let environment = Environment::of_process();
        let clients = Clients::new(environment.get("AWS_CA_BUNDLE"));
        let builder = environment
            .builder(settings)?
            .with_bucket_name(bucket)
            .with_retry(RetryConfig { max_retries: 0, ..RetryConfig::default() })
            .with_http_connector(clients.clone());
        let invalid = |error| format!("an AWS_* variable is invalid: {error}");
        let client = Arc::new(builder.clone().build().map_err(invalid)?);
        let writer = Arc::new(Writer::new(Arc::clone(&client), builder).map_err(invalid)?);
        let jobs = start_thread().map_err(|error| format!("cannot start a thread: {error}"))?;
        let prefix = if prefix.is_empty() { String::new() } else { format!("{prefix}/") };
        Ok(Self { client, writer, clients, prefix, jobs })
    }

    fn path(&self, key: &str) -> object_store::Result<Path> {
        Ok(Path::parse(format!("{}{key}", self.prefix))?)
    }

    /// Runs `request` on the store's thread until it ends or its result is no longer awaited.
    fn run<T: Send + 'static>(
        &self,
        request: impl Future<Output = object_store::Result<T>> + Send + 'static,
    ) -> StoreFuture<T> {
        let (mut reply, response) = oneshot::channel();
        let job: Job = Box::pin(async move {
            tokio::select! {
                result = request => drop(reply.send(result.map_err(store_error))),
                () = reply.closed() => {}
            }
        });
        let jobs = self.jobs.clone();
        Box::pin(async move {
            // A job that is not run drops its reply port.
            drop(jobs.send(job).await);
            response.await.map_err(|_| StoreError::Unavailable("the request failed".to_owned()))?
        })
    }
}

impl Store for S3Store {
    fn advice_on_silence(&self) -> Option<String> {
        self.clients.proxy_advice()
    }

    fn create(&self, key: &str, parts: Vec<Bytes>) -> StoreFuture<()> {
        self.create_with_progress(key, parts, Progress::default())
    }

    fn create_with_progress(
        &self,
        key: &str,
        parts: Vec<Bytes>,
        progress: Progress,
    ) -> StoreFuture<()> {
        let writer = Arc::clone(&self.writer);
        let path = self.path(key);
        self.run(async move { writer.create(&path?, PutPayload::from_iter(parts), progress).await })
    }

    fn get(&self, key: &str, range: Option<Range<u64>>) -> StoreFuture<Bytes> {
        self.get_with_progress(key, range, Progress::default())
    }

    fn get_with_progress(
        &self,
        key: &str,
        range: Option<Range<u64>>,
        progress: Progress,
    ) -> StoreFuture<Bytes> {
        let client = Arc::clone(&self.client);
        let path = self.path(key);
        let mut options = GetOptions::default().with_range(range);
        options.extensions.insert(HttpProgress(progress));
        self.run(async move { client.get_opts(&path?, options).await?.bytes().await })
    }

    fn list(&self, folder: &str, after: &str, limit: usize) -> StoreFuture<Vec<String>> {
        let client = Arc::clone(&self.client);
        let prefix = self.prefix.clone();
        let folder = format!("{prefix}{folder}/");
        let mut options = PaginatedListOptions {
            offset: (!after.is_empty()).then(|| format!("{prefix}{after}")),
            ..PaginatedListOptions::default()
        };
        self.run(async move {
            let mut keys: Vec<String> = Vec::new();
            // A page may be short although more keys follow.
            loop {
                options.max_keys = Some(limit - keys.len());
                let page = client.list_paginated(Some(&folder), options.clone()).await?;
                for object in page.result.objects {
                    let path: &str = object.location.as_ref();
                    keys.extend(path.strip_prefix(&prefix).map(str::to_owned));
                }
                options.page_token = page.page_token;
                if options.page_token.is_none() || keys.len() >= limit {
                    return Ok(keys);
                }
            }
        })
    }

    fn delete(&self, keys: Vec<String>) -> StoreFuture<()> {
        let paths: Vec<_> = keys.iter().map(|key| self.path(key)).collect();
        let deletions = self.client.delete_stream(stream::iter(paths).boxed());
        self.run(deletions.map_ok(drop).try_collect::<()>())
    }
}

/// Starts the thread, which exits when the last sender is dropped.
#[expect(clippy::disallowed_methods, reason = "a simulation has a store of its own")]
fn start_thread() -> io::Result<mpsc::Sender<Job>> {
    let (sender, mut jobs) = mpsc::channel::<Job>(MAX_QUEUED);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    std::thread::Builder::new().name("ottla-s3".to_owned()).spawn(move || {
        LocalSet::new().block_on(&runtime, async {
            while let Some(job) = jobs.recv().await {
                spawn_local(job);
            }
        });
    })?;
    Ok(sender)
}

fn store_error(error: object_store::Error) -> StoreError {
    let own = Failure::cause_of(&error).map(|it| it.error.clone());
    own.unwrap_or_else(|| StoreError::Unavailable(error.to_string()))
}
