//! Holds the appends of a topic with schema validation while they are checked off the core.
//!
//! Every way of writing ends in an `Append`, so none avoids the check. One check runs at a time,
//! for all appends that have queued up, which keeps their order. Their memory permits bound the
//! queue.

use std::sync::Arc;

use actix::{AsyncContext, Context, Handler, Message};
use ottla_log::partition::PartitionError;
use ottla_runtime::{ReplyPort, monotonic_ms, tell};
use ottla_wire::base::LogLimit;

use super::messages::Append;
use super::{PartitionActor, Refusable};
use crate::storage::replies::AppendRejected;
use crate::validation::{Refusal, Rules, Validation, Verdict};

const LOG_INTERVAL_MS: u64 = 60_000;

pub(super) struct SchemaChecks {
    /// Whether the topic has rules, so that other topics need not load their spec for each append.
    pub(super) is_on: bool,
    validation: Arc<Validation>,
    /// The appends that are being checked, followed by those that wait.
    held: Vec<Append>,
    warnings: LogLimit<LOG_INTERVAL_MS>,
}

impl SchemaChecks {
    pub(super) fn new(validation: Arc<Validation>, is_on: bool) -> Self {
        Self { is_on, validation, held: Vec::new(), warnings: LogLimit::default() }
    }

    pub(super) fn holds_appends(&self) -> bool {
        self.is_on || !self.held.is_empty()
    }
}

/// Sent by a check to the partition actor: the verdicts for the first held appends, or `None` if
/// the check has died.
#[derive(Message)]
#[rtype(result = "()")]
struct SchemasChecked(Option<Vec<Verdict>>);

impl PartitionActor {
    pub(super) fn hold_for_schema_check(&mut self, msg: Append, ctx: &mut Context<Self>) {
        if let Err(refusal) = self.admit(&msg) {
            return msg.refuse(refusal);
        }
        self.schema_checks.held.push(msg);
        if self.schema_checks.held.len() == 1 {
            self.start_schema_check(ctx);
        }
    }

    fn start_schema_check(&self, ctx: &Context<Self>) {
        let (me, spec) = (ctx.address(), self.cell.spec.load());
        let reply = ReplyPort::new(move |verdicts| tell(&me, SchemasChecked(verdicts)));
        let batches = self.schema_checks.held.iter().map(|it| it.records.clone());
        let Some(schemas) = spec.schemas else {
            return reply.send(Some(batches.map(Ok).collect()));
        };
        let (topic, format) = (spec.partition.topic.clone(), Arc::clone(&spec.records.validation));
        let (validation, batches) = (Arc::clone(&self.schema_checks.validation), batches.collect());
        // The task is not in the actor's context, which migrates between threads.
        ottla_runtime::spawn(async move {
            reply.send(Some(validation.judge(&Rules { topic, schemas, format }, batches).await));
        });
    }

    fn reject(&mut self, msg: Append, Refusal { code, message, records, .. }: Refusal) {
        // Several clients do not show the reason.
        if self.schema_checks.warnings.allows(monotonic_ms()) {
            let partition = &self.cell.spec.load().partition;
            tracing::warn!(%partition, reason = message, "schema validation rejected a batch");
        }
        let (message, record_errors) = (Some(message), records);
        msg.reply.send(Err(AppendRejected {
            code,
            message,
            record_errors,
            ..PartitionError::Busy.into()
        }));
    }
}

impl Handler<SchemasChecked> for PartitionActor {
    type Result = ();

    fn handle(&mut self, SchemasChecked(verdicts): SchemasChecked, ctx: &mut Context<Self>) {
        let mut held = std::mem::take(&mut self.schema_checks.held).into_iter();
        let Some(verdicts) = verdicts else {
            return held.for_each(|msg| msg.refuse(PartitionError::Busy));
        };
        for (verdict, msg) in verdicts.into_iter().zip(&mut held) {
            match verdict {
                Ok(records) => self.append(Append { records, ..msg }, ctx),
                Err(refusal) => self.reject(msg, refusal),
            }
        }
        self.schema_checks.held.extend(held);
        if !self.schema_checks.held.is_empty() {
            self.start_schema_check(ctx);
        }
    }
}
