//! Encodes a fetch response as segments: encoded fields interleaved with ranges of log files.

use bytes::{BufMut, Bytes};
use ottla_log::follower::{Fetched, LogCommand};
use ottla_log::partition::{AbortedTxn, TopicRef};
use ottla_log::storage::{Expired, LogSlice};
use ottla_wire::base::fields::put_varint;
use ottla_wire::base::{BrokerId, LeaderEpoch, Offset};
use ottla_wire::dropped_jobs;

use super::super::Segment;
use crate::protocol::SHORT_RESPONSE_BYTES;

/// A complete fetch response.
#[derive(Debug, Default)]
pub(super) struct FetchResponseData {
    pub(super) throttle_time_ms: i32,
    pub(super) error: i16,
    pub(super) session_id: i32,
    pub(super) partitions: Vec<PartitionResponse>,
    pub(super) nodes: Vec<NodeEndpoint>,
    /// This broker's time, for a follower. Such a response has no `nodes`.
    pub(super) wall_ms: Option<i64>,
}

/// One partition of a response.
#[derive(Debug, Default)]
pub(super) struct PartitionResponse {
    pub(super) topic: Option<TopicRef>,
    pub(super) index: i32,
    pub(super) error: i16,
    pub(super) high_watermark: Offset,
    pub(super) last_stable_offset: Offset,
    pub(super) log_start: Offset,
    pub(super) diverging: Option<(LeaderEpoch, Offset)>,
    pub(super) leader: Option<(BrokerId, LeaderEpoch)>,
    /// Set only for replicas, because not every client skips unknown tagged fields.
    pub(super) expired: Option<Expired>,
    /// Set only for followers.
    pub(super) late_writes_start: Option<Offset>,
    /// Set only for replicas, and for clients that ask.
    pub(super) dropped_end: Offset,
    /// The preferred read replica, which is closer to the consumer.
    pub(super) preferred: Option<BrokerId>,
    /// The aborted transactions among the records; null unless the fetch is `read_committed`.
    pub(super) aborted: Option<Vec<AbortedTxn>>,
    pub(super) records: Option<LogSlice>,
    /// The converted records that versions 0 to 3 get instead.
    pub(super) messages: Option<Bytes>,
}

/// The endpoint of a broker that the response redirects the client to.
#[derive(Debug)]
pub(super) struct NodeEndpoint {
    pub(super) id: BrokerId,
    pub(super) host: String,
    pub(super) port: u16,
    pub(super) rack: Option<String>,
}

/// A response or a tagged field, as far as it is written.
pub(in crate::requests) struct Out {
    version: i16,
    /// All fields.
    pub(in crate::requests) bytes: Vec<u8>,
    /// The records, each with its position among the fields.
    segments: Vec<(usize, Segment)>,
    is_copied: bool,
}

impl FetchResponseData {
    /// Encodes the response, including its length prefix.
    pub(super) fn encode(&self, version: i16, correlation_id: i32) -> Vec<Segment> {
        let records: usize = self.partitions.iter().map(PartitionResponse::record_bytes).sum();
        // The outbox would join the segments of a short response anyway.
        let is_copied = records <= SHORT_RESPONSE_BYTES;
        let capacity = 64 + 64 * self.partitions.len() + if is_copied { records } else { 0 };
        let mut out = Out { is_copied, ..Out::response(version, capacity) };
        out.bytes.put_i32(correlation_id);
        out.no_tags();
        if version >= 1 {
            out.bytes.put_i32(self.throttle_time_ms);
        }
        if version >= 7 {
            out.bytes.put_i16(self.error);
            out.bytes.put_i32(self.session_id);
        }
        self.topics(&mut out);
        match self.wall_ms.filter(|_| version >= 12) {
            Some(wall_ms) => {
                out.varint(1);
                out.tag(Fetched::CLOCK_TAG.into(), &wall_ms.to_be_bytes());
            }
            None => self.node_endpoints(&mut out),
        }
        out.finish()
    }

    /// Encodes the topics. Consecutive partitions of one topic share an entry.
    fn topics(&self, out: &mut Out) {
        let runs = self.partitions.chunk_by(|one, next| one.topic == next.topic);
        out.array(runs.clone().count());
        for run in runs {
            match run.first().and_then(|first| first.topic.as_ref()) {
                Some(TopicRef::Id(id)) => out.bytes.put_slice(id.as_bytes()),
                Some(TopicRef::Name(name)) => out.string(name),
                None => out.string(""),
            }
            out.array(run.len());
            for partition in run {
                partition.encode(out);
            }
            out.no_tags();
        }
    }

    fn node_endpoints(&self, out: &mut Out) {
        if self.nodes.is_empty() || out.version < 16 {
            return out.no_tags();
        }
        let mut tag = Out::new(out.version);
        tag.array(self.nodes.len());
        for node in &self.nodes {
            tag.bytes.put_i32(node.id.0);
            tag.string(&node.host);
            tag.bytes.put_i32(node.port.into());
            match &node.rack {
                Some(rack) => tag.string(rack),
                None => tag.varint(0),
            }
            tag.no_tags();
        }
        out.varint(1);
        out.tag(0, &tag.bytes);
    }
}

impl PartitionResponse {
    /// The size of the records, in whichever format they are sent.
    pub(super) fn record_bytes(&self) -> usize {
        let stored = self.records.as_ref().map_or(0, |slice| slice.length as usize);
        stored + self.messages.as_ref().map_or(0, Bytes::len)
    }

    fn encode(&self, out: &mut Out) {
        out.bytes.put_i32(self.index);
        out.bytes.put_i16(self.error);
        out.bytes.put_i64(self.high_watermark.0);
        if out.version < super::BATCHES {
            return out.messages(self.messages.as_ref());
        }
        out.bytes.put_i64(self.last_stable_offset.0);
        if out.version >= 5 {
            out.bytes.put_i64(self.log_start.0);
        }
        match &self.aborted {
            Some(aborted) => {
                out.array(aborted.len());
                for txn in aborted {
                    out.bytes.put_i64(txn.producer_id.0);
                    out.bytes.put_i64(txn.first_offset.0);
                    out.no_tags();
                }
            }
            None => out.null_array(),
        }
        if out.version >= 11 {
            out.bytes.put_i32(self.preferred.map_or(-1, |id| id.0));
        }
        out.records(self.records.as_slice());
        self.tags(out);
    }

    fn tags(&self, out: &mut Out) {
        if out.version < 12 {
            return;
        }
        let present = [
            self.diverging.is_some(),
            self.leader.is_some(),
            self.expired.is_some(),
            self.late_writes_start.is_some(),
            self.dropped_end > Offset::ZERO,
        ];
        out.varint(present.into_iter().map(usize::from).sum());
        if let Some((epoch, end)) = self.diverging {
            let mut tag = Out::new(out.version);
            tag.bytes.put_i32(epoch.0);
            tag.bytes.put_i64(end.0);
            tag.no_tags();
            out.tag(0, &tag.bytes);
        }
        if let Some((leader, epoch)) = self.leader {
            let mut tag = Out::new(out.version);
            tag.bytes.put_i32(leader.0);
            tag.bytes.put_i32(epoch.0);
            tag.no_tags();
            out.tag(1, &tag.bytes);
        }
        if let Some(expired) = self.expired {
            out.tag(Expired::TAG.into(), &expired.encode());
        }
        if let Some(start) = self.late_writes_start {
            out.tag(LogCommand::LATE_WRITES_TAG.into(), &start.0.to_be_bytes());
        }
        if self.dropped_end > Offset::ZERO {
            out.tag(dropped_jobs::TAG.into(), &self.dropped_end.0.to_be_bytes());
        }
    }
}

impl Out {
    fn new(version: i16) -> Self {
        Self { version, bytes: Vec::new(), segments: Vec::new(), is_copied: false }
    }

    /// Starts a response with room for its length prefix.
    pub(in crate::requests) fn response(version: i16, capacity: usize) -> Self {
        let mut bytes = Vec::with_capacity(capacity);
        bytes.put_i32(0);
        Self { bytes, ..Self::new(version) }
    }

    fn flexible(&self) -> bool {
        self.version >= 12
    }

    pub(in crate::requests) fn varint(&mut self, value: usize) {
        put_varint(&mut self.bytes, u32::try_from(value).unwrap_or(u32::MAX));
    }

    pub(in crate::requests) fn array(&mut self, len: usize) {
        if self.flexible() {
            self.varint(len + 1);
        } else {
            self.bytes.put_i32(i32::try_from(len).unwrap_or(i32::MAX));
        }
    }

    fn null_array(&mut self) {
        if self.flexible() { self.varint(0) } else { self.bytes.put_i32(-1) }
    }

    pub(in crate::requests) fn string(&mut self, text: &str) {
        if self.flexible() {
            self.varint(text.len() + 1);
        } else {
            self.bytes.put_i16(i16::try_from(text.len()).unwrap_or(i16::MAX));
        }
        self.bytes.put_slice(text.as_bytes());
    }

    pub(in crate::requests) fn no_tags(&mut self) {
        if self.flexible() {
            self.bytes.put_u8(0);
        }
    }

    fn tag(&mut self, number: usize, content: &[u8]) {
        self.varint(number);
        self.varint(content.len());
        self.bytes.put_slice(content);
    }

    fn records(&mut self, records: &[LogSlice]) {
        self.array(records.iter().map(|slice| slice.length as usize).sum());
        for slice in records {
            if self.is_copied && self.copy(slice) {
                continue;
            }
            let held = slice.held().map(Segment::Bytes);
            self.segment(held.unwrap_or_else(|| Segment::File(slice.clone())));
        }
    }

    /// Returns false if the file cannot be read. Sending the range then closes the connection.
    fn copy(&mut self, slice: &LogSlice) -> bool {
        let start = self.bytes.len();
        self.bytes.resize(start + slice.length as usize, 0);
        slice
            .read_into(&mut self.bytes[start..])
            .inspect_err(|_| self.bytes.truncate(start))
            .is_ok()
    }

    fn messages(&mut self, messages: Option<&Bytes>) {
        self.array(messages.map_or(0, Bytes::len));
        if let Some(messages) = messages {
            self.segment(Segment::Bytes(messages.clone()));
        }
    }

    /// Adds a segment behind the fields written so far.
    pub(in crate::requests) fn segment(&mut self, segment: Segment) {
        self.segments.push((self.bytes.len(), segment));
    }

    /// Ends what [`Self::response`] has started.
    pub(in crate::requests) fn finish(mut self) -> Vec<Segment> {
        let records: usize = self.segments.iter().map(|(_, segment)| segment.len()).sum();
        let length = i32::try_from(records + self.bytes.len() - 4).unwrap_or(i32::MAX);
        self.bytes.as_mut_slice().put_i32(length);
        let mut fields = Bytes::from(self.bytes);
        let mut segments = Vec::with_capacity(2 * self.segments.len() + 1);
        let mut taken = 0;
        for (position, segment) in self.segments {
            if position > taken {
                segments.push(Segment::Bytes(fields.split_to(position - taken)));
                taken = position;
            }
            segments.push(segment);
        }
        segments.push(Segment::Bytes(fields));
        segments
    }
}

#[cfg(test)]
#[path = "encode_tests.rs"]
mod tests;
