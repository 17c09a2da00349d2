//! The inputs and outputs of one step of a group.

use kafka_protocol::error::ResponseError;
use kafka_protocol::protocol::StrBytes;
use ottla_wire::base::Tick;

use crate::group::{Cluster, Effect, EncodedRecord, GroupSettings, MemberMemory};

/// What a group can see and do while it handles a request or a timer.
pub(crate) struct Context<'a> {
    pub(crate) now: Tick,
    pub(crate) cluster: &'a dyn Cluster,
    pub(crate) settings: &'a GroupSettings,
    /// The effects to start once the step's records are committed.
    pub(crate) effects: Vec<Effect>,
    pub(crate) memory: &'a MemberMemory,
    pub(super) records: Vec<EncodedRecord>,
    pub(super) wake: Option<u64>,
}

impl Context<'_> {
    /// Makes the group's timer fire no later than at this monotonic time.
    pub(crate) fn wake_at(&mut self, deadline_ms: u64) {
        self.wake = Some(self.wake.map_or(deadline_ms, |other| other.min(deadline_ms)));
    }
}

/// Why a request was rejected.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Rejection {
    pub(crate) error: ResponseError,
    pub(crate) message: Option<String>,
}

impl Rejection {
    pub(crate) fn new(error: ResponseError, message: impl Into<String>) -> Self {
        /// Messages quote the request, and clients cannot read strings of any length.
        const MAX_MESSAGE_BYTES: usize = 2_000;
        let mut message = message.into();
        message.truncate(message.floor_char_boundary(MAX_MESSAGE_BYTES));
        Self { error, message: Some(message) }
    }

    pub(crate) fn code(&self) -> i16 {
        self.error.code()
    }

    pub(crate) fn text(&self) -> Option<StrBytes> {
        self.message.clone().map(StrBytes::from_string)
    }
}

impl From<ResponseError> for Rejection {
    fn from(error: ResponseError) -> Self {
        Self { error, message: None }
    }
}
