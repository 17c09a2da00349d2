//! The bytes of an adoption, which follow those of its topic in a record.

use ottla_wire::base::Offset;

use super::{AbortedTransaction, Adoption, Fork};
use crate::codec::{CodecError, Reader, Writer};

impl Adoption {
    pub(in crate::mirror) fn encode(&self, w: &mut Writer) {
        w.list(&self.forks, write_fork);
        w.varint(u32::try_from(self.source_partitions).unwrap_or(u32::MAX));
        w.string(&self.saved_as);
        w.list(&self.local_groups, |w, id| w.string(id));
        w.bool(self.is_replaced);
        w.bool(self.is_truncating);
    }

    pub(in crate::mirror) fn decode(r: &mut Reader<'_>) -> Result<Self, CodecError> {
        Ok(Self {
            forks: r.list(read_fork)?,
            source_partitions: r.varint()? as usize,
            saved_as: r.string()?,
            local_groups: r.list(Reader::string)?,
            is_replaced: r.bool()?,
            is_truncating: r.bool()?,
        })
    }
}

fn write_fork(w: &mut Writer, fork: &Fork) {
    w.i64(fork.common_end.0);
    w.i64(fork.settled_end.0);
    w.i64(fork.restart_at.unwrap_or(Offset::NONE).0);
    w.list(&fork.aborted, |w, transaction| {
        w.i32(transaction.partition);
        w.i64(transaction.producer_id);
        w.i64(transaction.first_offset);
    });
}

fn read_fork(r: &mut Reader<'_>) -> Result<Fork, CodecError> {
    Ok(Fork {
        common_end: Offset(r.i64()?),
        settled_end: Offset(r.i64()?),
        restart_at: Some(Offset(r.i64()?)).filter(|it| *it != Offset::NONE),
        aborted: r.list(|r| {
            Ok(AbortedTransaction {
                partition: r.i32()?,
                producer_id: r.i64()?,
                first_offset: r.i64()?,
            })
        })?,
    })
}
