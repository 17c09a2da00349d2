//! The cluster's place in the history of its bucket. As in PostgreSQL, a restore starts a timeline.

use ottla_wire::base::ProducerId;
use uuid::Uuid;

use super::codec::{CodecError, Reader, Writer};
use super::image::MetadataImage;

/// Which history in the bucket is this cluster's. The default is a cluster that has not used one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Timeline {
    /// Nil until the running cluster chooses it, so that two restores of one point differ.
    pub id: Uuid,
    /// The sequence number of the restore point that the cluster started from; 0 if none.
    pub restored_point: u64,
    /// The timeline that was writing to the bucket at the restore. Only that one may be replaced.
    pub supersedes: Uuid,
    /// Whether the cluster was restored as a drill. A promotion does not change this.
    pub began_as_drill: bool,
    /// Lower producer ids are from before the restore.
    pub first_producer_id: ProducerId,
}

impl Timeline {
    /// The record's type.
    pub(super) const API_KEY: u32 = 10_300;

    /// Whether the cluster is still a drill. Only its promotion gives a drill's timeline an id.
    #[must_use]
    pub fn is_drill(&self) -> bool {
        self.began_as_drill && self.id.is_nil()
    }

    pub(super) fn encode(&self, w: &mut Writer) {
        w.uuid(self.id);
        w.i64(self.restored_point.cast_signed());
        w.uuid(self.supersedes);
        w.bool(self.began_as_drill);
        w.i64(self.first_producer_id.0);
        w.no_tagged();
    }

    /// Reads the fields before the tagged ones.
    pub(super) fn decode(r: &mut Reader<'_>) -> Result<Self, CodecError> {
        Ok(Self {
            id: r.uuid()?,
            restored_point: r.i64()?.cast_unsigned(),
            supersedes: r.uuid()?,
            began_as_drill: r.bool()?,
            first_producer_id: ProducerId(r.i64()?),
        })
    }
}

impl MetadataImage {
    /// The cluster's timeline.
    #[must_use]
    pub fn timeline(&self) -> Timeline {
        self.timeline
    }
}
