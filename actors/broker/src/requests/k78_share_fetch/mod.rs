//! ShareFetch (key 78), versions 1–2: acknowledges records, and acquires more (KIP-932).
//!
//! | version | added |
//! |---|---|
//! | 2 | a strict record limit (KIP-1206); renewal (KIP-1222) |
//!
//! The response leaves as soon as it has a record, whatever `min_bytes` says, because locks run.
//! For the same reason `max_records` is exact in both acquire modes.

mod encode;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::{ShareFetchRequest, ShareFetchResponse};
use ottla_coordinator::group::ClientLibrary;
use ottla_coordinator::share_partition::{Budget, FetchStyle, OPEN_EPOCH, PartitionId, SessionEnd};
use ottla_runtime::{monotonic_ms, timeout};

use super::Request;
use super::k01_fetch::{LOW_MEMORY_WAIT_MS, MAX_WAIT_MS, PARTITION_BYTES, aligned_deadline_ms};
use super::share_session::{Confirmations, Named, Turn, identify, resolve};
use crate::share::{Delivery, DemandHandle, DemandParameters};

/// How long a partition that is reading may hold up the others.
const READ_PATIENCE: Duration = Duration::from_millis(50);

/// An empty fetch ends up to a tenth early.
const WAIT_STEPS: u64 = 10;

/// The acquire mode in which a client wants at most `max_records` from all brokers together.
const RECORD_LIMIT: i8 = 1;

/// An admitted request.
struct Fetch {
    turn: Turn,
    id: u64,
    /// The demand of the session's previous fetch, if that was empty.
    paused: Option<DemandHandle>,
    /// The partitions to acquire from.
    partitions: Vec<PartitionId>,
    /// The partitions that are in the response in any case, such as those new in the session.
    listed: Vec<PartitionId>,
    confirmations: Confirmations,
    budget: Budget,
    wait_ms: u64,
}

/// Applies the acknowledgements at once, and acquires when the memory budget allows.
pub(crate) fn handle(mut request: Request) {
    let Ok(body) = request.decode::<ShareFetchRequest>() else { return };
    let wait_ms = u64::try_from(body.max_wait_ms).unwrap_or(0).min(MAX_WAIT_MS);
    match admit(&request, body, wait_ms) {
        Ok(fetch) => {
            let bytes = PARTITION_BYTES * (fetch.partitions.len() + fetch.confirmations.len());
            request.with_memory(bytes, move |request| {
                ottla_runtime::spawn(serve(request, fetch));
            });
        }
        Err(error) => drop(ottla_runtime::spawn(refuse(request, error, wait_ms))),
    }
}

async fn refuse(request: Request, error: ResponseError, wait_ms: u64) {
    // Clients ask for a session again without a pause.
    if error == ResponseError::ShareSessionLimitReached {
        let pause = Duration::from_millis(wait_ms.min(LOW_MEMORY_WAIT_MS));
        timeout(pause, request.reply.hung_up()).await;
    }
    request.respond(&ShareFetchResponse::default().with_error_code(error.code()));
}

fn admit(request: &Request, body: ShareFetchRequest, wait_ms: u64) -> Result<Fetch, ResponseError> {
    let key = identify(request, body.group_id.as_ref(), body.member_id.as_ref())?;
    let mut named = Named::new();
    for topic in body.topics {
        for it in topic.partitions {
            let id = (topic.topic_id, it.partition_index);
            named.entry(id).or_default().extend(it.acknowledgement_batches);
        }
    }
    let listed = named.keys().copied().collect();
    named.retain(|_, batches| !batches.is_empty());
    let limits = [body.max_wait_ms, body.min_bytes, body.max_bytes, body.max_records];
    if body.is_renew_ack && limits != [0; 4]
        || body.share_session_epoch == OPEN_EPOCH && !named.is_empty()
        || !(0..=RECORD_LIMIT).contains(&body.share_acquire_mode)
    {
        return Err(ResponseError::InvalidRequest);
    }
    let (shares, turn) =
        (&request.node.shares, Turn::begin(request, key, body.share_session_epoch)?);
    let forgotten = body.forgotten_topics_data.iter();
    let forgotten: BTreeSet<_> =
        forgotten.flat_map(|it| it.partitions.iter().map(|index| (it.topic_id, *index))).collect();
    let update = shares.sessions().update(&turn.key, listed, &forgotten)?;
    update.added.iter().for_each(|id| shares.join(&turn.share_key(*id)));
    let takes_none = body.max_records <= 0 || body.max_bytes <= 0 || request.exceeds_fetch_quota();
    let max_bytes = request.node.settings.fetch_max_bytes.min(request.max_fetch_bytes());
    let budget = Budget {
        records: if takes_none { 0 } else { body.max_records.into() },
        bytes: body.max_bytes.min(max_bytes).try_into().unwrap_or(0),
        is_empty: true,
    };
    let style = fetch_style(request, body.share_acquire_mode);
    let wait_ms = turn.member.on_fetch(monotonic_ms(), style, if takes_none { 0 } else { wait_ms });
    let confirmations = turn.acknowledge(request, &named, body.is_renew_ack);
    Ok(Fetch {
        turn,
        id: update.fetch_id,
        paused: update.paused,
        partitions: update.partitions,
        listed: update.added,
        confirmations,
        budget,
        wait_ms,
    })
}

fn fetch_style(request: &Request, acquire_mode: i8) -> FetchStyle {
    match request.session.software.get().map(|it| ClientLibrary::named(&it.name)) {
        Some(ClientLibrary::FranzGo) => FetchStyle::Prefetching,
        Some(ClientLibrary::Java) if acquire_mode == RECORD_LIMIT => FetchStyle::RoundRobin,
        _ if request.session.is_librdkafka() => FetchStyle::RoundRobin,
        _ => FetchStyle::Parallel,
    }
}

async fn serve(mut request: Request, mut fetch: Fetch) {
    if request.reply.is_rationed() {
        fetch.wait_ms = fetch.wait_ms.min(LOW_MEMORY_WAIT_MS);
    }
    let mut refusals = BTreeMap::new();
    fetch.listed.extend(fetch.confirmations.iter().map(|(id, _)| *id));
    let mut withheld_ms = fetch.turn.member.withheld_wait_ms(monotonic_ms());
    if withheld_ms.is_some() {
        // This request may acknowledge the records for which others are withheld.
        confirm(&mut fetch.confirmations, &mut refusals).await;
        withheld_ms = fetch.turn.member.withheld_wait_ms(monotonic_ms());
    }
    let mut deliveries = if let Some(wait_ms) = withheld_ms {
        timeout(Duration::from_millis(wait_ms.min(fetch.wait_ms)), request.reply.hung_up()).await;
        BTreeMap::new()
    } else {
        acquire(&request, &mut fetch).await
    };
    let Fetch { turn, listed, mut confirmations, .. } = fetch;
    let shares = &request.node.shares;
    // Another connection may have closed the session before all claims had arrived.
    if !deliveries.is_empty()
        && shares.sessions().member(&turn.key).is_none_or(|it| it.holder != turn.member.holder)
    {
        shares.release(&turn.key.group, turn.member.holder, SessionEnd::Interrupted);
        deliveries.clear();
    }
    if deliveries.values().any(|it| it.has_backlog) && turn.member.on_backlog(monotonic_ms()) {
        shares.announce_backlog(&turn.key);
    }
    if deliveries.values().any(|it| !it.records.is_empty()) {
        shares.announce_exclusive_delivery(&turn.key.group, &turn.member);
    }
    for id in listed {
        deliveries.entry(id).or_default();
    }
    confirm(&mut confirmations, &mut refusals).await;
    encode::respond(request, &turn, &deliveries, &refusals);
}

async fn confirm(all: &mut Confirmations, refusals: &mut BTreeMap<PartitionId, ResponseError>) {
    for (id, confirmation) in all.drain(..) {
        refusals.extend(confirmation.await.err().map(|error| (id, error)));
    }
}

async fn acquire(request: &Request, fetch: &mut Fetch) -> BTreeMap<PartitionId, Delivery> {
    let Some((first, others)) = fetch.partitions.split_first() else { return BTreeMap::new() };
    let parameters = DemandParameters {
        now_ms: monotonic_ms(),
        metadata_offset: request.node.image.load().offset(),
        budget: fetch.budget,
        quota_bytes: request.max_fetch_bytes().try_into().unwrap_or(0),
    };
    let deadline_ms = aligned_deadline_ms(parameters.now_ms, fetch.wait_ms, WAIT_STEPS);
    let demand = match fetch.paused.take() {
        Some(demand) if may_resume(request, fetch) && demand.resume(parameters) => demand,
        outdated => {
            drop(outdated);
            let demand = DemandHandle::new(Arc::clone(&fetch.turn.member), parameters);
            // The partitions take turns to choose first, or the fastest would starve the others.
            claim(request, &fetch.turn, &demand, std::slice::from_ref(first));
            if !others.is_empty() {
                timeout(READ_PATIENCE, demand.tried()).await;
                claim(request, &fetch.turn, &demand, others);
            }
            demand
        }
    };
    if let left_ms @ 1.. = deadline_ms.saturating_sub(monotonic_ms()) {
        let end = async {
            tokio::select! {
                biased;
                () = demand.due() => {}
                () = request.reply.hung_up() => {}
            }
        };
        timeout(Duration::from_millis(left_ms), end).await;
    }
    if demand.pause() {
        request.node.shares.sessions().pause(&fetch.turn.key, fetch.id, demand);
        return BTreeMap::new();
    }
    timeout(READ_PATIENCE, demand.tried()).await;
    demand.close()
}

/// Whether the client may still read its topics, and waits long enough for a read in progress,
/// which only a new claim would report.
fn may_resume(request: &Request, fetch: &Fetch) -> bool {
    let image = request.node.image.load();
    let mut topics = fetch.partitions.chunk_by(|one, next| one.0 == next.0);
    Duration::from_millis(fetch.wait_ms) > READ_PATIENCE
        && topics.all(|topic| resolve(request, &image, topic[0]).is_ok())
}

fn claim(request: &Request, turn: &Turn, demand: &DemandHandle, partitions: &[PartitionId]) {
    let image = request.node.image.load();
    for id in partitions {
        let (shares, key) = (&request.node.shares, turn.share_key(*id));
        match resolve(request, &image, *id) {
            Ok(partition) if demand.is_open() => shares.fetch(&key, &partition, demand.claim(*id)),
            Ok(partition) => shares.prepare(&key, &partition),
            Err(error) => demand.claim(*id).fail(error),
        }
    }
}
