//! Fetch version 11 on the bare (baseline) server, without sessions.

use std::io;

use bytes::BufMut;

use super::topics::{Topics, UNKNOWN_PARTITION};
use crate::wire::{Fields, Truncated, close_frame, put_length, put_string};

const OFFSET_OUT_OF_RANGE: i16 = 1;
/// No further partition gets records once a response has this size.
const RESPONSE_BYTES: usize = 4 << 20;

/// A fetch that has no response yet.
#[derive(Debug)]
pub(super) struct Fetch {
    correlation: i32,
    /// When the wait for records ends, in nanoseconds of the benchmarks' clock.
    pub(super) deadline: u64,
    topics: Vec<(String, Vec<Position>)>,
}

#[derive(Debug)]
struct Position {
    partition: i32,
    offset: i64,
    max_bytes: u32,
}

impl Fetch {
    pub(super) fn parse(request: &mut Fields<'_>, correlation: i32) -> Result<Self, Truncated> {
        let _replica_id = request.i32()?;
        let wait_ms = u64::try_from(request.i32()?).unwrap_or(0);
        // skip the byte limits, the isolation level and the session
        request.take(17)?;
        let position = |request: &mut Fields<'_>| {
            let (partition, _epoch, offset) = (request.i32()?, request.i32()?, request.i64()?);
            let (_log_start, max_bytes) = (request.i64()?, request.i32()?.unsigned_abs());
            Ok(Position { partition, offset, max_bytes })
        };
        let topics = request.list(|request| Ok((request.string()?, request.list(position)?)))?;
        Ok(Self { correlation, deadline: crate::clock::now() + wait_ms * 1_000_000, topics })
    }

    /// Whether any partition has committed records or an error to report.
    pub(super) fn is_ready(&self, topics: &Topics) -> bool {
        self.topics.iter().any(|(name, positions)| {
            let partitions = topics.all(name);
            positions.iter().any(|position| {
                let found = partitions.get(position.partition as usize);
                found.is_none_or(|it| it.high_watermark(topics.committed) > position.offset)
            })
        })
    }

    /// Writes the whole response.
    pub(super) fn respond(&self, topics: &Topics, out: &mut Vec<u8>) -> io::Result<()> {
        let begin = out.len();
        out.put_i32(0);
        out.put_i32(self.correlation);
        // no throttle time, error or session
        out.put_bytes(0, 10);
        put_length(out, self.topics.len());
        for (name, positions) in &self.topics {
            let partitions = topics.all(name);
            put_string(out, name);
            put_length(out, positions.len());
            for &Position { partition, offset, max_bytes } in positions {
                let found = partitions.get(partition as usize);
                let end = found.map_or(-1, |it| it.high_watermark(topics.committed));
                out.put_i32(partition);
                out.put_i16(match found {
                    Some(found) if found.is_readable(offset) => 0,
                    Some(_) => OFFSET_OUT_OF_RANGE,
                    None => UNKNOWN_PARTITION,
                });
                // the high watermark, the last stable offset and the log start offset
                [end, end, 0].into_iter().for_each(|offset| out.put_i64(offset));
                // no aborted transactions, no preferred replica
                out.put_i64(-1);
                let records = out.len();
                out.put_i32(0);
                if let Some(found) = found.filter(|_| records - begin < RESPONSE_BYTES) {
                    found.read(offset..end, max_bytes.min(RESPONSE_BYTES as u32), out)?;
                }
                close_frame(&mut out[records..], 0);
            }
        }
        close_frame(&mut out[begin..], 0);
        Ok(())
    }
}
