//! Handles the coordinator's responses.

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::{JoinGroupResponse, SyncGroupResponse};
use ottla_wire::base::Tick;

use super::{Membership, Output, Outputs, Stage, count, is_denial};
use crate::machine::Metadata;
use crate::machine::assignor::protocol;

impl Membership {
    /// Handles a JoinGroup response; `None` if there was no response.
    pub(crate) fn on_joined(
        &mut self,
        now: Tick,
        id: u64,
        response: Option<&JoinGroupResponse>,
        out: &mut Outputs,
    ) {
        if self.stage != Stage::Joining(id) {
            return;
        }
        let Some(response) = response else { return self.retry_join(now, true, out) };
        if let Some(error) = ResponseError::try_from_code(response.error_code) {
            if error == ResponseError::MemberIdRequired {
                // Rejoin immediately with the assigned member id (KIP-394).
                self.member_id = response.member_id.as_str().to_owned();
                return self.join(out);
            }
            return self.on_error(now, error, out);
        }
        let name = response.protocol_name.as_ref().map_or("", |name| name.as_str());
        let Some(assignor) = self.assignors.iter().find(|it| it.name() == name).cloned() else {
            return self.fail(ResponseError::InconsistentGroupProtocol, out);
        };
        self.member_id = response.member_id.as_str().to_owned();
        self.generation = response.generation_id;
        self.heartbeat_at = now.monotonic_ms.saturating_add(self.config.heartbeat_interval_ms);
        self.assignor = Some(assignor.clone());
        self.is_leader = response.leader.as_str() == self.member_id;
        self.counts.clear();
        self.led.clear();
        if !self.is_leader {
            return self.sync(assignor.name().to_owned(), Vec::new(), out);
        }
        let members = response.members.iter().filter_map(|member| {
            // A member whose subscription cannot be decoded gets no partitions.
            let instance = member.group_instance_id.as_ref().map(|id| id.as_str().to_owned());
            assignor.decode(member.member_id.as_str().to_owned(), instance, &member.metadata).ok()
        });
        let members: Vec<_> = members.collect();
        let topics = members.iter().flat_map(|member| member.topics.iter().cloned()).collect();
        self.stage = Stage::Choosing { members, skips_assignment: response.skip_assignment };
        out.push(Output::NeedTopics(topics));
    }

    /// Computes the assignment as group leader, once the metadata of the group's topics has
    /// arrived. A static leader that has restarted assigns nothing, but watches the topics all the
    /// same (KIP-814).
    pub(crate) fn on_topics(&mut self, metadata: &Metadata, out: &mut Outputs) {
        let (Stage::Choosing { members, skips_assignment }, Some(assignor)) =
            (&self.stage, &self.assignor)
        else {
            return;
        };
        let topics = members.iter().flat_map(|member| member.topics.iter().cloned()).collect();
        let counts = count(metadata, &topics);
        self.led = topics;
        let assignments =
            if *skips_assignment { Vec::new() } else { assignor.assign(&counts, members) };
        self.counts = counts;
        self.sync(assignor.name().to_owned(), assignments, out);
    }

    fn sync(
        &mut self,
        assignor: String,
        assignments: Vec<(String, bytes::Bytes)>,
        out: &mut Outputs,
    ) {
        let id = self.id();
        self.stage = Stage::Syncing(id);
        out.push(Output::Sync { id, assignor, assignments });
    }

    /// Handles a SyncGroup response; `None` if there was no response.
    pub(crate) fn on_synced(
        &mut self,
        now: Tick,
        id: u64,
        response: Option<&SyncGroupResponse>,
        out: &mut Outputs,
    ) {
        if self.stage != Stage::Syncing(id) {
            return;
        }
        let Some(response) = response else { return self.retry_join(now, true, out) };
        if let Some(error) = ResponseError::try_from_code(response.error_code) {
            return self.on_error(now, error, out);
        }
        let Ok(assigned) = protocol::decode_member_assignment(&response.assignment) else {
            return self.fail(ResponseError::InconsistentGroupProtocol, out);
        };
        if let Some(assignor) = &self.assignor {
            assignor.on_assignment(&assigned, self.generation);
        }
        // Accept the assignment without checking it against the current subscription: the group
        // leader may have computed it from an older one.
        self.stage = Stage::Synced(assigned.partitions.into_iter().collect());
        self.heartbeat_at = now.monotonic_ms.saturating_add(self.config.heartbeat_interval_ms);
    }

    /// Handles the response to a Heartbeat sent in `generation`; `None` if there was no response.
    pub(crate) fn on_heartbeat(
        &mut self,
        now: Tick,
        generation: i32,
        code: Option<i16>,
        out: &mut Outputs,
    ) {
        self.heartbeat_in_flight = false;
        if generation != self.generation || !self.should_heartbeat() {
            return;
        }
        let later = now.monotonic_ms.saturating_add(self.config.retry_backoff_ms);
        let Some(code) = code else {
            self.heartbeat_at = later;
            out.push(Output::CoordinatorLost);
            return;
        };
        use ResponseError as E;
        match ResponseError::try_from_code(code) {
            None => {}
            Some(E::RebalanceInProgress) => self.rejoin = true,
            Some(error @ (E::CoordinatorNotAvailable | E::NotCoordinator)) => {
                self.heartbeat_at = later;
                self.on_member_error(error, out);
            }
            Some(E::CoordinatorLoadInProgress) => self.heartbeat_at = later,
            Some(error) => self.on_member_error(error, out),
        }
    }

    /// Handles a membership error from any coordinator request.
    pub(crate) fn on_member_error(&mut self, error: ResponseError, out: &mut Outputs) {
        use ResponseError as E;
        match error {
            // The error may concern an earlier epoch, so the next heartbeat decides.
            _ if !self.is_classic() => self.report_soon(),
            E::UnknownMemberId => self.reset_member(),
            E::IllegalGeneration => self.reset_generation(),
            E::RebalanceInProgress => self.rejoin = true,
            E::CoordinatorNotAvailable | E::NotCoordinator => out.push(Output::CoordinatorLost),
            E::FencedInstanceId | E::GroupAuthorizationFailed => self.fail(error, out),
            _ => {}
        }
    }

    /// Handles a JoinGroup or SyncGroup request that has failed with a non-retriable error.
    pub(crate) fn on_fatal_error(&mut self, now: Tick, error: ResponseError, out: &mut Outputs) {
        if is_denial(error) {
            self.retry_at = now.monotonic_ms.saturating_add(self.config.retry_backoff_ms);
        }
        self.fail(error, out);
    }

    fn on_error(&mut self, now: Tick, error: ResponseError, out: &mut Outputs) {
        use ResponseError as E;
        match error {
            E::UnknownMemberId | E::IllegalGeneration => {
                self.on_member_error(error, out);
                self.stage = Stage::Idle;
                self.retry_at = now.monotonic_ms;
            }
            E::CoordinatorLoadInProgress => self.retry_join(now, false, out),
            E::CoordinatorNotAvailable | E::NotCoordinator => self.retry_join(now, true, out),
            E::RebalanceInProgress => {
                self.retry_join(now, false, out);
                // Rejoin without a backoff: the group's membership changed, and its next generation
                // is already forming.
                self.retry_at = now.monotonic_ms;
            }
            E::UnknownServerError => self.retry_join(now, false, out),
            _ => self.on_fatal_error(now, error, out),
        }
    }

    /// Rejoins after the retry backoff.
    fn retry_join(&mut self, now: Tick, lost: bool, out: &mut Outputs) {
        self.stage = Stage::Idle;
        self.rejoin = true;
        self.retry_at = now.monotonic_ms.saturating_add(self.config.retry_backoff_ms);
        if lost {
            out.push(Output::CoordinatorLost);
        }
    }

    fn fail(&mut self, error: ResponseError, out: &mut Outputs) {
        out.push(Output::Fatal(error));
        if is_denial(error) {
            return self.reset_generation();
        }
        self.failed = true;
        // Drop the generation and any rebalance in progress: the coordinator would no longer accept
        // this member's requests.
        self.stage = Stage::Idle;
        self.generation = -1;
        self.is_leader = false;
        self.lost = !self.owned.is_empty();
    }
}
