//! The leader's appends: admission, the verification of transactional batches, and the replies.
//!
//! A transactional batch waits here, not in its connection, while its coordinator is asked. Later
//! batches of the same producer queue behind it, so their order is kept and other producers are
//! not delayed.

use actix::{AsyncContext, Context, Handler, Message};
use kafka_protocol::error::ResponseError;
use ottla_log::partition::{
    AppendEffect, PartitionError, PendingAck, Ticket, Verification, Write, Writers,
    is_transient_verdict,
};
use ottla_log::storage::{AppendContext, AppendOrigin, WrittenBatch};
use ottla_metadata::BucketFence;
use ottla_runtime::{ReplyPort, monotonic_ms, tell};
use ottla_wire::base::{Bug, LeaderEpoch};

use super::messages::Append;
use super::{ParkedAck, PartitionActor, Refusable, deadline};
use crate::storage::events::{LogAppended, LogAppendedTogether, LogFlushed};
use crate::storage::replies::AppendRejected;
use crate::storage::{AckPort, AppendLog};

/// Sent by a transaction verifier to the partition actor: the coordinator's answer.
#[derive(Message)]
#[rtype(result = "()")]
pub(super) struct TransactionVerified {
    ticket: Ticket,
    verdict: Result<(), ResponseError>,
}

impl Handler<Append> for PartitionActor {
    type Result = ();

    fn handle(&mut self, msg: Append, ctx: &mut Context<Self>) {
        if self.cell.gate.is_closed() {
            return self.wait_at_gate(ctx, move |actor, ctx| actor.handle(msg, ctx));
        }
        // Groups keep working, so that consumers can drain a cluster that has been replaced.
        if msg.origin != AppendOrigin::Coordinator
            && let Some(fence) = self.cell.gate.fence()
        {
            return msg.reply.send(Err(fenced(fence)));
        }
        match (self.machine.writers(), msg.origin) {
            (Writers::All, _) | (Writers::Markers, AppendOrigin::Coordinator) => {}
            (Writers::Mirror | Writers::Markers, _) => return msg.reply.send(Err(not_promoted())),
        }
        // A redrive makes room: it releases dead letters, and the jobs that they name.
        if msg.origin != AppendOrigin::Coordinator
            && let Some(kept) = self.cell.waiting_jobs().filter(|kept| kept.is_full())
            && !msg.conditions.verifier.as_ref().is_some_and(|it| it.is_redrive())
        {
            return msg.reply.send(Err(kept.refusal()));
        }
        if self.schema_checks.holds_appends() && msg.origin != AppendOrigin::Coordinator {
            return self.hold_for_schema_check(msg, ctx);
        }
        self.append(msg, ctx);
    }
}

impl PartitionActor {
    #[inline]
    pub(super) fn append(&mut self, msg: Append, ctx: &mut Context<Self>) {
        let leader_epoch = match self.admit(&msg) {
            Ok(epoch) => epoch,
            Err(refusal) => return msg.refuse(refusal),
        };
        let Some(write) = transactional_write(&msg) else {
            let context = AppendContext::new(leader_epoch, msg.origin);
            return self.append_to_log(msg, context);
        };
        let mut out = Vec::new();
        self.verifications.on_write(write, msg, &mut out);
        self.apply_verifications(out, ctx);
    }
}

impl Handler<TransactionVerified> for PartitionActor {
    type Result = ();

    fn handle(&mut self, msg: TransactionVerified, ctx: &mut Context<Self>) {
        if self.cell.gate.is_closed() {
            return self.wait_at_gate(ctx, move |actor, ctx| actor.handle(msg, ctx));
        }
        let mut out = Vec::new();
        self.verifications.on_verdict(msg.ticket, msg.verdict, &mut out);
        self.apply_verifications(out, ctx);
    }
}

impl PartitionActor {
    /// Checks that an append may start, and returns its leader epoch.
    pub(super) fn admit(&self, msg: &Append) -> Result<LeaderEpoch, PartitionError> {
        if msg.origin == AppendOrigin::Client {
            self.machine.admit_client()?;
        }
        let epoch = self.machine.admit(msg.acks)?;
        // A mirror may have adopted the topic while the append waited for a check.
        if msg.conditions.leader_epoch.is_some_and(|required| required != epoch)
            || self.machine.is_mirrored()
        {
            return Err(PartitionError::LEADER_UNKNOWN);
        }
        self.log().map(|()| epoch)
    }

    fn append_to_log(&mut self, msg: Append, context: AppendContext) {
        let Append { records, mut acks, timeout_ms, origin, conditions, reply } = msg;
        let (expected_offset, bumps_epoch) = (conditions.expected_offset, conditions.bumps_epoch);
        if origin == AppendOrigin::Coordinator
            && let Some(marker) = records.header().filter(|header| header.is_control())
        {
            self.verifications.on_marker(marker.producer_id, marker.producer_epoch, bumps_epoch);
            if Bug::MarkerCountedAtAppend.is_planted() {
                acks = 1;
            }
        }
        // Only acks=all waits, so no other append needs the time.
        let deadline_ms = match acks {
            -1 => monotonic_ms().saturating_add(u64::from(timeout_ms)),
            _ => 0,
        };
        let ack = AckPort { acks, deadline_ms, leader_epoch: context.leader_epoch, reply };
        let first_sequence = conditions.is_new_producer.then_some(0).or(context.first_sequence);
        let mirrored_end = self.machine.mirrored_end();
        let context =
            AppendContext { expected_offset, bumps_epoch, first_sequence, mirrored_end, ..context };
        let has_readers = std::mem::take(&mut self.has_woken_readers);
        self.tell_log(move |log| AppendLog { log, records, context, has_readers, ack });
    }

    fn apply_verifications(&mut self, out: Vec<Verification<Append>>, ctx: &mut Context<Self>) {
        for output in out {
            match output {
                Verification::Ask(ticket) => self.ask_coordinator(ticket, ctx),
                Verification::Admit(msg) => self.append_verified(msg),
                Verification::Reject(msg, error) => msg.reply.send(Err(unverified(error))),
            }
        }
    }

    fn ask_coordinator(&self, ticket: Ticket, ctx: &mut Context<Self>) {
        let me = ctx.address();
        let reply =
            ReplyPort::new(move |verdict| tell(&me, TransactionVerified { ticket, verdict }));
        let first = self.verifications.first_held(ticket);
        let verifier = first.and_then(|msg| msg.conditions.verifier.as_ref());
        let verifier = verifier.expect("a question is asked for a held append with a verifier");
        let partition = &self.cell.spec.load().partition;
        verifier.verify(partition, ticket.producer_id, ticket.producer_epoch, reply);
    }

    fn append_verified(&mut self, msg: Append) {
        // The partition may have changed while the append was held.
        let leader_epoch = match self.admit(&msg) {
            Ok(epoch) => epoch,
            Err(refusal) => return msg.refuse(refusal),
        };
        let first_sequence = match msg.conditions.bumps_epoch {
            true => Some(0),
            false => transactional_write(&msg).and_then(|write| {
                self.verifications.first_sequence(write.producer_id, write.producer_epoch)
            }),
        };
        let context = AppendContext::new(leader_epoch, msg.origin);
        self.append_to_log(msg, AppendContext { is_verified: true, first_sequence, ..context });
    }

    /// Forgets what coordinators have confirmed, and rejects the appends that wait for one.
    pub(super) fn reset_verifications(&mut self) {
        let mut held = Vec::new();
        self.verifications.reset(&mut held);
        held.into_iter().for_each(|msg| msg.refuse(PartitionError::LEADER_UNKNOWN));
    }
}

/// The producer of an append that needs verification. The log rejects any other transactional
/// batch of a client.
fn transactional_write(msg: &Append) -> Option<Write> {
    msg.conditions.verifier.as_ref()?;
    let header = msg.records.header()?;
    let is_data = header.is_transactional() && header.has_producer_id() && !header.is_control();
    is_data.then_some(Write {
        producer_id: header.producer_id,
        producer_epoch: header.producer_epoch,
        sequence: header.base_sequence,
    })
}

/// The reply to an append to a mirrored topic. Producers retry until it is promoted.
fn not_promoted() -> AppendRejected {
    let message = "the topic is a read-only mirror until `ottla mirror promote` or `failover`";
    AppendRejected { message: Some(message.to_owned()), ..PartitionError::NotEnoughReplicas.into() }
}

/// The reply of a cluster that does not own its bucket. Producers retry it, so they keep their
/// records until a takeover, or until their address leads to the owner.
fn fenced(fence: BucketFence) -> AppendRejected {
    AppendRejected { message: Some(fence.message()), ..PartitionError::NotEnoughReplicas.into() }
}

/// The reply to an append whose verification failed. As in Kafka, a transient failure is reported
/// as NOT_ENOUGH_REPLICAS, which every producer retries without refreshing its metadata.
fn unverified(error: ResponseError) -> AppendRejected {
    let (code, message) = match is_transient_verdict(error) {
        true => (ResponseError::NotEnoughReplicas, "cannot verify the transaction yet"),
        false => (error, "the transaction coordinator rejected the write"),
    };
    let message = Some(format!("{message}: {error}"));
    AppendRejected { code, message, ..PartitionError::Busy.into() }
}

impl Handler<LogAppended> for PartitionActor {
    type Result = ();

    fn handle(&mut self, msg: LogAppended, ctx: &mut Context<Self>) {
        self.driver.arm(ctx, msg.batch.as_ref().and_then(WrittenBatch::copy_expiry_ms), deadline);
        self.appended(msg);
        self.run(ctx);
    }
}

impl Handler<LogAppendedTogether> for PartitionActor {
    type Result = ();

    fn handle(&mut self, msg: LogAppendedTogether, ctx: &mut Context<Self>) {
        for appended in msg.0 {
            self.appended(appended);
            // A fetch that is still short of `min_bytes` must watch again before the next append.
            self.apply_outputs();
        }
        self.run(ctx);
    }
}

impl Handler<LogFlushed> for PartitionActor {
    type Result = ();

    fn handle(&mut self, LogFlushed { epoch, upto }: LogFlushed, ctx: &mut Context<Self>) {
        self.machine.on_flushed(epoch, upto, &mut self.out);
        self.run(ctx);
    }
}

impl PartitionActor {
    fn appended(&mut self, LogAppended { result, ack, batch }: LogAppended) {
        let info = match result {
            Ok(info) => info,
            Err(refused) => return ack.reply.send(Err(refused)),
        };
        self.cell.traffic.appended(&info);
        self.cell.tail.note_append(&info);
        let effect =
            AppendEffect { log_end: info.log_end, log_start: info.log_start, bytes: info.bytes };
        let AckPort { acks, deadline_ms, leader_epoch, reply } = ack;
        let (parked, due) = if acks == -1 {
            let required = info.last_offset.plus(1);
            let port = ParkedAck::Append { reply, info, leader_epoch };
            (Some(PendingAck { required, deadline_ms, port }), None)
        } else {
            (None, Some(reply))
        };
        self.machine.on_transaction_change(info.log_end, info.transactions);
        self.machine.on_appended(effect, parked, &mut self.out);
        self.publish(batch.map(|batch| (leader_epoch, batch)));
        if let Some(reply) = due {
            reply.send(Ok(info));
        }
    }
}
