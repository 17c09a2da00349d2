//! The parts of the commands that need an [`Engine`]. The command line itself is in `tools/cli`.

pub(crate) mod allocator;
mod demo;
mod embedded;

use std::sync::Arc;

use futures_util::future::LocalBoxFuture;
use ottla::client::BoxError;
use ottla::{Engine, Listener, Settings};
use ottla_cli::{Library, RunningEngine, StartingEngine};

pub(crate) const LIBRARY: Library = Library {
    start_engine,
    start_disposable_engine,
    bench_engines: &embedded::Engines,
    plugins: ottla::connect::plugins,
    demo: demo::run,
};

fn start_engine(settings: Settings) -> StartingEngine {
    Box::pin(async move {
        let engine = Engine::start(settings).await?;
        Ok(Box::new(Standalone(engine)) as Box<dyn RunningEngine>)
    })
}

fn start_disposable_engine(settings: Settings) -> StartingEngine {
    Box::pin(async move {
        let engine = Engine::start_disposable(settings).await?;
        Ok(Box::new(Standalone(engine)) as Box<dyn RunningEngine>)
    })
}

/// The engine of `ottla start`.
struct Standalone(Engine);

impl RunningEngine for Standalone {
    fn topics(&self) -> Result<Vec<String>, BoxError> {
        Ok(self.0.admin().topics()?)
    }

    fn listeners(&self) -> &[Arc<Listener>] {
        self.0.listeners()
    }

    fn http_url(&self) -> Option<String> {
        self.0.http_url()
    }

    fn lost(&self) -> LocalBoxFuture<'_, ()> {
        Box::pin(self.0.lost())
    }

    fn why_lost(&self) -> Option<Arc<str>> {
        self.0.why_lost()
    }

    fn stop(self: Box<Self>) -> LocalBoxFuture<'static, ()> {
        Box::pin(self.0.stop())
    }
}
