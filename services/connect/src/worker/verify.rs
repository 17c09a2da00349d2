//! Has a source compare its data with a copy. It runs in the worker, which knows the passwords.

use std::sync::Arc;
use std::time::Duration;

use ottla_client::task::StopSignal;
use serde_json::Value as Json;

use super::handle::Reply;
use super::shared::Shared;
use super::tables::Stored;
use super::{Creator, Worker};
use crate::source::offsets;
use crate::status::Monitor;
use crate::{Error, Pipeline, Result, Verification};

impl Worker {
    /// The longest time that [`Self::verify`] takes.
    #[doc(hidden)]
    pub const VERIFY_TIMEOUT: Duration = Duration::from_secs(24 * 3600);

    /// Compares `tables` of the source `name` with its topics, or with what `sink` has written.
    /// Topics are read with the rights of `caller`. Dropping the future ends the comparison.
    #[doc(hidden)]
    pub async fn verify(
        &self,
        name: &str,
        sink: Option<&str>,
        tables: Vec<String>,
        caller: Creator,
    ) -> Reply<Json> {
        let _permit = self.verification_permit()?;
        let source = self.change(name).await?.1;
        let sink = match sink {
            Some(name) => Some(self.change(name).await?.1),
            None => None,
        };
        let compare = async move |shared: Arc<Shared>, stop: StopSignal| -> Result<Json> {
            let open = |stored: &Stored| -> Result<_> {
                let (plugin, mut task) = shared.task(stored, Monitor::default(), stop.clone())?;
                task.client = shared.host.client(Some(&caller), true);
                task.registry = shared.host.registry(Some(&caller));
                Ok((plugin, Pipeline::new(task)?))
            };
            let (plugin, source) = open(&source)?;
            let verify = plugin
                .verify
                .ok_or_else(|| Error::fatal("name the source first, then the sink"))?;
            let sink = sink.as_ref().map(open).transpose()?.map(|(_, pipeline)| pipeline);
            let mut config = source.config().clone();
            config.secrets.extend(sink.iter().flat_map(|it| it.config().secrets.clone()));
            let offsets = offsets::read(&shared.client, &shared.storage, config.name()).await?;
            let report = verify(Verification { source, offsets, sink, tables }).await;
            report.map_err(|error| Error::fatal(config.scrub(&error)))
        };
        Ok(self.on_thread_for(Self::VERIFY_TIMEOUT, compare).await??)
    }
}
