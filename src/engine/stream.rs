//! Records as a stream, for programs that pull them instead of having them pushed to an actor.

use futures_util::stream::{self, BoxStream, StreamExt, TryStreamExt};
use ottla_wire::base::Offset;

use super::subscribe::{Start, await_earliest, long_poll, recover};
use super::{EngineError, Partition, Record};

impl Partition {
    /// Streams the records starting at an offset, including future ones. It buffers only the rest
    /// of one read and commits nothing: poll at your own pace, and call
    /// [`Group::commit`](super::Group::commit) when you choose.
    ///
    /// Offset 0 stands for the earliest record. The stream ends after a permanent error: its next
    /// records or the topic were deleted, [jobs were dropped](EngineError::JobsDropped) ahead of
    /// it, or the engine stopped.
    ///
    /// ```
    /// # use ottla::{Batch, Engine, Offset};
    /// use futures_util::TryStreamExt;
    ///
    /// # fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # actix::System::new().block_on(async {
    /// # let engine = Engine::ephemeral().without_listener().start().await?;
    /// let orders = engine.topic("orders").partition(0);
    /// let mut records = orders.stream(Offset(0));
    /// orders.append(Batch::value("one espresso")).await?;
    /// let record = records.try_next().await?.expect("it ends only behind an error");
    /// assert_eq!(record.value.as_deref(), Some(&b"one espresso"[..]));
    /// engine.stop().await;
    /// assert!(records.try_next().await.is_err());
    /// # Ok(())
    /// # })
    /// # }
    /// ```
    pub fn stream(&self, from: Offset) -> BoxStream<'static, Result<Record, EngineError>> {
        let read = |(partition, from, accepted_end): (Self, Offset, Offset)| async move {
            let (records, next) = match long_poll(&partition, from, accepted_end).await {
                Ok(read) => (read.records, read.next_offset),
                Err(error) => recover(&partition, error).await.map(|()| (Vec::new(), from))?,
            };
            let state = (partition, next, accepted_end);
            Ok::<_, EngineError>(Some((stream::iter(records).map(Ok), state)))
        };
        let Self { topic, index } = self.clone();
        let begun = stream::once(async move {
            topic.ensure_exists().await?;
            let partition = topic.pinned().partition(index);
            let Start { offset, accepted_end } = match from {
                Offset::ZERO => await_earliest(&partition).await?,
                offset if topic.accepts_dropped_jobs => {
                    Start { offset, ..await_earliest(&partition).await? }
                }
                offset => Start { offset, accepted_end: Offset::ZERO },
            };
            Ok::<_, EngineError>(stream::try_unfold((partition, offset, accepted_end), read))
        });
        begun.try_flatten().try_flatten().boxed()
    }
}
