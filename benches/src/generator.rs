//! The bench actor that drives one connection, whatever its protocol.

use actix::prelude::*;
use futures_util::FutureExt;
use futures_util::future::LocalBoxFuture;

use crate::error::BenchError;
use crate::fleet::{Connect, StartLoad};

type Step<T> = LocalBoxFuture<'static, Result<T, BenchError>>;

const REPEATED: BenchError = BenchError::Closed { what: "bench actor" };

/// Connects on [`Connect`], and runs its load on [`StartLoad`].
pub(crate) struct Generator {
    connect: Option<Step<Step<()>>>,
    load: Option<Step<()>>,
}

impl Generator {
    /// `connect` opens the connection, and returns the future that runs the load on it.
    pub(crate) fn new<L>(connect: impl Future<Output = Result<L, BenchError>> + 'static) -> Self
    where
        L: Future<Output = Result<(), BenchError>> + 'static,
    {
        let connect = async { connect.await.map(FutureExt::boxed_local) };
        Self { connect: Some(Box::pin(connect)), load: None }
    }
}

impl Actor for Generator {
    type Context = Context<Self>;
}

impl Handler<Connect> for Generator {
    type Result = ResponseActFuture<Self, Result<(), BenchError>>;

    fn handle(&mut self, _: Connect, _: &mut Self::Context) -> Self::Result {
        let connect = self.connect.take();
        let connected = async { connect.ok_or(REPEATED)?.await };
        Box::pin(connected.into_actor(self).map(|load, actor, _| {
            actor.load = Some(load?);
            Ok(())
        }))
    }
}

impl Handler<StartLoad> for Generator {
    type Result = ResponseFuture<Result<(), BenchError>>;

    fn handle(&mut self, _: StartLoad, _: &mut Self::Context) -> Self::Result {
        let load = self.load.take();
        Box::pin(async { load.ok_or(REPEATED)?.await })
    }
}
