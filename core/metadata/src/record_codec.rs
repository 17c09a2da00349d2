//! Serialization of metadata records, with KRaft's framing.
//!
//! ```text
//! frame version (varint, 1) · record's api key (varint) · record's version (varint) · the record
//! ```
//!
//! The value of one Kafka record may hold several frames: records that were decided together form
//! one log entry and become visible atomically.

use ottla_wire::base::{BrokerId, LeaderEpoch, Offset, ProducerId};
use uuid::Uuid;

use super::acl::{Acl, Operation, PatternType, Permission, ResourceKind};
use super::balancer::MoveMark;
use super::bucket_writer::BucketWriter;
use super::codec::{CodecError, Reader, Writer};
use super::level::{METADATA_LEVEL_FEATURE, MetadataLevel};
use super::log_bound::LogBound;
use super::log_extent::{EpochRange, EpochStart, LogExtent};
use super::mirror::{self, MirrorRecord};
use super::receipt::Receipt;
use super::record::{
    BrokerEndpoint, BrokerRegistrationChangeRecord, ClientQuotaRecord, ConfigRecord, IsrExit,
    MetadataRecord, PartitionChangeRecord, PartitionRecord, RegisterBrokerRecord, Suspect,
    TopicRecord,
};
use super::recovery::{ReplicaRecovery, ReplicaReport};
use super::scram::ScramChange;
use super::tiered::TieredRange;
use super::timeline::Timeline;

const FRAME_VERSION: u32 = 1;

/// The type of the record with a partition's damaged replicas, an Ottla extension.
const DAMAGED_REPLICAS: u32 = 10_500;

/// The type of the record with a tiered range, an Ottla extension.
const TIERED_RANGE: u32 = 10_200;

/// The tagged field of a partition record that holds `isr_exits`, an Ottla extension. Its number is
/// far above Kafka's tags, and readers skip tags they do not know.
const ISR_EXITS_TAG: u32 = 10_000;

/// The tagged field of a partition or partition change record that holds `recovery`, an Ottla
/// extension.
const RECOVERY_TAG: u32 = 10_001;

/// The tagged field of a partition change record that holds `suspect`, an Ottla extension. Empty,
/// it marks a suspect ISR exit.
const SUSPECT_TAG: u32 = 10_002;

/// The tagged field that dates the suspect log. A release that skips it only trusts the log less.
const SUSPECT_AFTER_TAG: u32 = 10_003;

/// The tagged field that holds `log_bounds` in a partition record and `log_bound` in a change, an
/// Ottla extension.
const LOG_BOUND_TAG: u32 = 10_004;

/// The empty tagged field of a producer ids record that retires the ids allocated so far, an Ottla
/// extension.
const RETIRES_TAG: u32 = 10_000;

/// The empty tagged field after [`RETIRES_TAG`] that only rotates the ids, from level 6 on.
const ROTATES_TAG: u32 = 10_001;

/// Encodes `records` as consecutive frames.
#[must_use]
pub fn encode_records(records: &[MetadataRecord]) -> Vec<u8> {
    let mut w = Writer::default();
    for record in records {
        w.varint(FRAME_VERSION);
        encode(record, &mut w);
    }
    w.into_bytes()
}

/// Decodes frames up to the end of `bytes`.
pub fn decode_records(bytes: &[u8]) -> Result<Vec<MetadataRecord>, CodecError> {
    let mut r = Reader::new(bytes);
    let mut out = Vec::new();
    while r.remaining() > 0 {
        let frame = r.varint()?;
        if frame != FRAME_VERSION {
            return Err(CodecError::UnknownFrameVersion(frame));
        }
        let api_key = r.varint()?;
        let version = r.varint()?;
        out.push(decode(api_key, version, &mut r)?);
    }
    Ok(out)
}

fn head(w: &mut Writer, api_key: u32, version: u32) {
    w.varint(api_key);
    w.varint(version);
}

fn encode(record: &MetadataRecord, w: &mut Writer) {
    match record {
        MetadataRecord::UnregisterBroker { broker_id, broker_epoch } => {
            head(w, 1, 0);
            w.i32(broker_id.0);
            w.i64(*broker_epoch);
            w.no_tagged();
        }
        MetadataRecord::RegisterBroker(r) => encode_register_broker(r, w),
        MetadataRecord::Topic(r) => {
            head(w, 2, 0);
            w.string(&r.name);
            w.uuid(r.topic_id);
            w.no_tagged();
        }
        MetadataRecord::Partition(r) => encode_partition(r, w),
        MetadataRecord::Config(r) => {
            head(w, 4, 0);
            w.i8(r.resource_type);
            w.string(&r.resource_name);
            w.string(&r.name);
            w.nullable_string(r.value.as_deref());
            w.no_tagged();
        }
        MetadataRecord::PartitionChange(r) => encode_partition_change(r, w),
        MetadataRecord::MoveMark(mark) => {
            head(w, MoveMark::API_KEY, 0);
            mark.encode(w);
        }
        MetadataRecord::TieredRange { topic_id, partition, range } => {
            head(w, TIERED_RANGE, 0);
            w.uuid(*topic_id);
            w.i32(*partition);
            w.i64(range.start.0);
            w.i64(range.end.0);
            w.no_tagged();
        }
        MetadataRecord::DamagedReplicas { topic_id, partition, replicas } => {
            head(w, DAMAGED_REPLICAS, 0);
            w.uuid(*topic_id);
            w.i32(*partition);
            brokers(w, replicas);
            w.no_tagged();
        }
        MetadataRecord::RemoveTopic { topic_id } => {
            head(w, 9, 0);
            w.uuid(*topic_id);
            w.no_tagged();
        }
        MetadataRecord::Scram(change) => {
            head(w, if change.credential.is_some() { 11 } else { 22 }, 0);
            change.encode(w);
        }
        MetadataRecord::FeatureLevel { name, level } => {
            // Version 1 has the layout of version 0. It stops the first release, which ignores
            // levels, from misreading the records that follow.
            head(w, 12, u32::from(name == METADATA_LEVEL_FEATURE));
            w.string(name);
            w.i16(*level);
            w.no_tagged();
        }
        MetadataRecord::Timeline(timeline) => encode_timeline(timeline, w),
        MetadataRecord::BucketWriter(writer) => encode_bucket_writer(writer, w),
        MetadataRecord::ClientQuota(r) => encode_client_quota(r, w),
        MetadataRecord::ProducerIds { broker_id, broker_epoch, next_producer_id } => {
            head(w, 15, 0);
            w.i32(broker_id.0);
            w.i64(*broker_epoch);
            w.i64(next_producer_id.0);
            w.no_tagged();
        }
        MetadataRecord::RotateProducerIds { below } => {
            encode_replaced_ids(*below, &[RETIRES_TAG, ROTATES_TAG], w);
        }
        MetadataRecord::RetireProducerIds { below } => {
            encode_replaced_ids(*below, &[RETIRES_TAG], w)
        }
        MetadataRecord::BrokerRegistrationChange(r) => encode_registration_change(r, w),
        MetadataRecord::Acl { id, acl } => encode_acl(*id, acl, w),
        MetadataRecord::RemoveAcl { id } => {
            head(w, 19, 0);
            w.uuid(*id);
            w.no_tagged();
        }
        MetadataRecord::Mirror(r) => {
            head(w, r.record_type(), 0);
            r.encode(w);
        }
        MetadataRecord::Receipt(receipt) => {
            head(w, Receipt::API_KEY, 0);
            receipt.encode(w);
        }
        MetadataRecord::NoOp => {
            head(w, 20, 0);
            w.no_tagged();
        }
    }
}

fn decode(api_key: u32, version: u32, r: &mut Reader<'_>) -> Result<MetadataRecord, CodecError> {
    let highest = match api_key {
        0 => 4,
        3 | 5 => 2,
        TIERED_RANGE | DAMAGED_REPLICAS | MoveMark::API_KEY => 0,
        17 => 3,
        Timeline::API_KEY | BucketWriter::API_KEY | Receipt::API_KEY => 0,
        12 => 1,
        11 | 22 => 0,
        1 | 2 | 4 | 9 | 14 | 15 | 18 | 19 | 20 => 0,
        _ if mirror::RECORD_TYPES.contains(&api_key) => 0,
        _ => return Err(CodecError::UnknownRecord(api_key)),
    };
    if version > highest {
        return Err(CodecError::UnknownVersion { api_key, version });
    }
    let record = match api_key {
        0 => decode_register_broker(version, r)?,
        3 => decode_partition(version, r)?,
        5 => decode_partition_change(r)?,
        11 | 22 => MetadataRecord::Scram(ScramChange::decode(r, api_key == 11)?),
        14 => decode_client_quota(r)?,
        15 => decode_producer_ids(r)?,
        17 => decode_registration_change(r)?,
        _ if mirror::RECORD_TYPES.contains(&api_key) => {
            MetadataRecord::Mirror(MirrorRecord::decode(api_key, r)?)
        }
        _ => {
            let record = decode_flat(api_key, r)?;
            r.no_tagged()?;
            record
        }
    };
    Ok(record)
}

fn decode_flat(api_key: u32, r: &mut Reader<'_>) -> Result<MetadataRecord, CodecError> {
    Ok(match api_key {
        1 => MetadataRecord::UnregisterBroker {
            broker_id: BrokerId(r.i32()?),
            broker_epoch: r.i64()?,
        },
        2 => {
            let name = r.string()?.into();
            MetadataRecord::Topic(TopicRecord { name, topic_id: r.uuid()? })
        }
        4 => MetadataRecord::Config(ConfigRecord {
            resource_type: r.i8()?,
            resource_name: r.string()?,
            name: r.string()?,
            value: r.nullable_string()?,
        }),
        TIERED_RANGE => MetadataRecord::TieredRange {
            topic_id: r.uuid()?,
            partition: r.i32()?,
            range: TieredRange { start: Offset(r.i64()?), end: Offset(r.i64()?) },
        },
        DAMAGED_REPLICAS => MetadataRecord::DamagedReplicas {
            topic_id: r.uuid()?,
            partition: r.i32()?,
            replicas: read_brokers(r)?,
        },
        MoveMark::API_KEY => MetadataRecord::MoveMark(MoveMark::decode(r)?),
        9 => MetadataRecord::RemoveTopic { topic_id: r.uuid()? },
        12 => {
            let (name, level) = (r.string()?, r.i16()?);
            if name == METADATA_LEVEL_FEATURE && level > MetadataLevel::LATEST.0 {
                return Err(CodecError::UnsupportedLevel(MetadataLevel(level)));
            }
            MetadataRecord::FeatureLevel { name, level }
        }
        18 => MetadataRecord::Acl { id: r.uuid()?, acl: decode_acl(r)?.into() },
        19 => MetadataRecord::RemoveAcl { id: r.uuid()? },
        Timeline::API_KEY => MetadataRecord::Timeline(Timeline::decode(r)?),
        BucketWriter::API_KEY => MetadataRecord::BucketWriter(BucketWriter::decode(r)?.into()),
        Receipt::API_KEY => MetadataRecord::Receipt(Receipt::decode(r)?),
        _ => MetadataRecord::NoOp,
    })
}

fn encode_bucket_writer(writer: &BucketWriter, w: &mut Writer) {
    head(w, BucketWriter::API_KEY, 0);
    writer.encode(w);
}

fn encode_timeline(timeline: &Timeline, w: &mut Writer) {
    head(w, Timeline::API_KEY, 0);
    timeline.encode(w);
}

fn encode_acl(id: Uuid, acl: &Acl, w: &mut Writer) {
    head(w, 18, 0);
    w.uuid(id);
    w.i8(acl.kind.code());
    w.string(&acl.name);
    w.i8(acl.pattern.code());
    w.string(&acl.principal);
    w.string(&acl.host);
    w.i8(acl.operation.code());
    w.i8(acl.permission.code());
    w.no_tagged();
}

fn decode_acl(r: &mut Reader<'_>) -> Result<Acl, CodecError> {
    fn term<T>(r: &mut Reader<'_>, read: fn(i8) -> Option<T>) -> Result<T, CodecError> {
        let code = r.i8()?;
        read(code).ok_or(CodecError::UnknownAclCode(code))
    }
    Ok(Acl {
        kind: term(r, ResourceKind::from_code)?,
        name: r.string()?,
        pattern: term(r, PatternType::from_code)?,
        principal: r.string()?,
        host: r.string()?,
        operation: term(r, Operation::from_code)?,
        permission: term(r, Permission::from_code)?,
    })
}

fn encode_replaced_ids(below: ProducerId, tags: &[u32], w: &mut Writer) {
    head(w, 15, 0);
    w.i32(-1);
    w.i64(-1);
    w.i64(below.0);
    w.tagged(tags.iter().map(|tag| (*tag, Writer::default())).collect::<Vec<_>>());
}

fn decode_producer_ids(r: &mut Reader<'_>) -> Result<MetadataRecord, CodecError> {
    let (broker_id, broker_epoch) = (BrokerId(r.i32()?), r.i64()?);
    let next_producer_id = ProducerId(r.i64()?);
    let mut record = MetadataRecord::ProducerIds { broker_id, broker_epoch, next_producer_id };
    r.tagged(|tag, _| {
        match tag {
            RETIRES_TAG => record = MetadataRecord::RetireProducerIds { below: next_producer_id },
            ROTATES_TAG => record = MetadataRecord::RotateProducerIds { below: next_producer_id },
            _ => {}
        }
        Ok(())
    })?;
    Ok(record)
}

fn brokers(w: &mut Writer, ids: &[BrokerId]) {
    w.list(ids, |w, id| w.i32(id.0));
}

fn read_brokers(r: &mut Reader<'_>) -> Result<Vec<BrokerId>, CodecError> {
    r.list(|r| r.i32().map(BrokerId))
}

fn uuids(w: &mut Writer, ids: &[Uuid]) {
    w.list(ids, |w, id| w.uuid(*id));
}

fn isr_exits(w: &mut Writer, exits: &[IsrExit]) {
    w.list(exits, |w, exit| {
        w.i32(exit.replica.0);
        w.i32(exit.partition_epoch);
        w.uuid(exit.directory);
        let fields = exit.suspect_after.map(|after| suspect_fields(Writer::default(), after));
        w.tagged(fields.unwrap_or_default());
    });
}

fn suspect_fields(mark: Writer, after: i32) -> Vec<(u32, Writer)> {
    let date = (after != Suspect::UNDATED).then(|| (SUSPECT_AFTER_TAG, field(|w| w.i32(after))));
    [(SUSPECT_TAG, mark)].into_iter().chain(date).collect()
}

fn read_isr_exits(r: &mut Reader<'_>) -> Result<Vec<IsrExit>, CodecError> {
    r.list(|r| {
        let mut exit = IsrExit {
            replica: BrokerId(r.i32()?),
            partition_epoch: r.i32()?,
            directory: r.uuid()?,
            suspect_after: None,
        };
        r.tagged(|tag, r| {
            match tag {
                SUSPECT_TAG => exit.suspect_after = Some(Suspect::UNDATED),
                SUSPECT_AFTER_TAG => exit.suspect_after = Some(r.i32()?),
                _ => {}
            }
            Ok(())
        })?;
        Ok(exit)
    })
}

fn log_bound(w: &mut Writer, bound: &LogBound) {
    w.i32(bound.replica.0);
    w.i64(bound.broker_epoch);
    w.i32(bound.last_epoch.0);
    w.i64(bound.end.0);
    w.no_tagged();
}

fn read_log_bound(r: &mut Reader<'_>) -> Result<LogBound, CodecError> {
    let bound = LogBound {
        replica: BrokerId(r.i32()?),
        broker_epoch: r.i64()?,
        last_epoch: LeaderEpoch(r.i32()?),
        end: Offset(r.i64()?),
    };
    r.no_tagged()?;
    Ok(bound)
}

/// The tag of a replica report's pending batches.
const PENDING_TAG: u32 = 0;
/// The tag of an empty field that sets a replica report's `may_lack_aborts`.
const LACKS_ABORTS_TAG: u32 = 1;

fn log_extent(w: &mut Writer, log: &LogExtent) {
    w.i64(log.start.0);
    w.i64(log.end.0);
    w.i64(log.high_watermark.0);
    w.list(&log.epochs, |w, entry| {
        w.i32(entry.epoch.0);
        w.i64(entry.start.0);
    });
}

fn read_log_extent(r: &mut Reader<'_>) -> Result<LogExtent, CodecError> {
    Ok(LogExtent {
        start: Offset(r.i64()?),
        end: Offset(r.i64()?),
        high_watermark: Offset(r.i64()?),
        epochs: r
            .list(|r| Ok(EpochStart { epoch: LeaderEpoch(r.i32()?), start: Offset(r.i64()?) }))?,
        ..LogExtent::default()
    })
}

fn pending_fields(log: &LogExtent) -> Vec<(u32, Writer)> {
    let range = |w: &mut Writer, range: &EpochRange| {
        w.i32(range.epoch.0);
        w.i64(range.start.0);
        w.i64(range.end.0);
    };
    let pending =
        (!log.pending.is_empty()).then(|| (PENDING_TAG, field(|w| w.list(&log.pending, range))));
    let lacks_aborts = log.may_lack_aborts.then(|| (LACKS_ABORTS_TAG, Writer::default()));
    pending.into_iter().chain(lacks_aborts).collect()
}

fn read_pending(r: &mut Reader<'_>) -> Result<Vec<EpochRange>, CodecError> {
    r.list(|r| {
        let epoch = LeaderEpoch(r.i32()?);
        Ok(EpochRange { epoch, start: Offset(r.i64()?), end: Offset(r.i64()?) })
    })
}

fn recovery_field(recovery: &ReplicaRecovery) -> (u32, Writer) {
    let mut w = Writer::default();
    brokers(&mut w, &recovery.awaited);
    brokers(&mut w, &recovery.expected);
    w.list(&recovery.reports, |w, ReplicaReport { replica, log }| {
        w.i32(replica.0);
        w.bool(log.is_some());
        if let Some(log) = log {
            log_extent(w, log);
        }
        w.tagged(log.as_ref().map(pending_fields).unwrap_or_default());
    });
    w.no_tagged();
    (RECOVERY_TAG, w)
}

fn read_recovery(r: &mut Reader<'_>) -> Result<ReplicaRecovery, CodecError> {
    let (awaited, expected) = (read_brokers(r)?, read_brokers(r)?);
    let reports = r.list(|r| {
        let replica = BrokerId(r.i32()?);
        let mut log = if r.bool()? { Some(read_log_extent(r)?) } else { None };
        r.tagged(|tag, r| {
            match (tag, &mut log) {
                (PENDING_TAG, Some(log)) => log.pending = read_pending(r)?,
                (LACKS_ABORTS_TAG, Some(log)) => log.may_lack_aborts = true,
                _ => {}
            }
            Ok(())
        })?;
        Ok(ReplicaReport { replica, log })
    })?;
    r.no_tagged()?;
    Ok(ReplicaRecovery { awaited, expected, reports })
}

fn field(write: impl FnOnce(&mut Writer)) -> Writer {
    let mut w = Writer::default();
    write(&mut w);
    w
}

fn encode_register_broker(r: &RegisterBrokerRecord, w: &mut Writer) {
    head(w, 0, 3);
    w.i32(r.broker_id.0);
    w.bool(false);
    w.uuid(r.incarnation_id);
    w.i64(r.broker_epoch);
    w.list(&r.endpoints, |w, e| {
        w.string(&e.name);
        w.string(&e.host);
        w.u16(e.port);
        w.i16(e.security_protocol);
        w.no_tagged();
    });
    w.list(&r.features, |w, (name, min, max)| {
        w.string(name);
        w.i16(*min);
        w.i16(*max);
        w.no_tagged();
    });
    w.nullable_string(r.rack.as_deref());
    w.bool(r.fenced);
    w.bool(r.in_controlled_shutdown);
    let mut tags = Vec::new();
    if !r.log_dirs.is_empty() {
        tags.push((0, field(|w| uuids(w, &r.log_dirs))));
    }
    w.tagged(tags);
}

fn decode_register_broker(version: u32, r: &mut Reader<'_>) -> Result<MetadataRecord, CodecError> {
    let broker_id = BrokerId(r.i32()?);
    if version >= 2 {
        r.bool()?;
    }
    let incarnation_id = r.uuid()?;
    let broker_epoch = r.i64()?;
    let endpoints = r.list(|r| {
        let endpoint = BrokerEndpoint {
            name: r.string()?,
            host: r.string()?,
            port: r.u16()?,
            security_protocol: r.i16()?,
        };
        r.no_tagged()?;
        Ok(endpoint)
    })?;
    let features = r.list(|r| {
        let feature = (r.string()?, r.i16()?, r.i16()?);
        r.no_tagged()?;
        Ok(feature)
    })?;
    let rack = r.nullable_string()?;
    let fenced = r.bool()?;
    let in_controlled_shutdown = if version >= 1 { r.bool()? } else { false };
    let mut log_dirs = Vec::new();
    r.tagged(|tag, r| {
        if tag == 0 {
            log_dirs = r.list(Reader::uuid)?;
        }
        Ok(())
    })?;
    Ok(MetadataRecord::RegisterBroker(RegisterBrokerRecord {
        broker_id,
        incarnation_id,
        broker_epoch,
        endpoints,
        features,
        rack,
        fenced,
        in_controlled_shutdown,
        log_dirs,
    }))
}

/// The record version to write: the ELR field requires version 2.
fn version_with(elr: &[BrokerId]) -> u32 {
    if elr.is_empty() { 1 } else { 2 }
}

fn encode_partition(r: &PartitionRecord, w: &mut Writer) {
    head(w, 3, version_with(&r.elr));
    w.i32(r.partition_id);
    w.uuid(r.topic_id);
    brokers(w, &r.replicas);
    brokers(w, &r.isr);
    brokers(w, &r.removing_replicas);
    brokers(w, &r.adding_replicas);
    w.i32(r.leader.0);
    w.i32(r.leader_epoch.0);
    w.i32(r.partition_epoch);
    uuids(w, &r.directories);
    let mut tags = Vec::new();
    if r.leader_recovery_state != 0 {
        tags.push((0, field(|w| w.i8(r.leader_recovery_state))));
    }
    if !r.elr.is_empty() {
        tags.push((1, field(|w| brokers(w, &r.elr))));
    }
    if !r.isr_exits.is_empty() {
        tags.push((ISR_EXITS_TAG, field(|w| isr_exits(w, &r.isr_exits))));
    }
    tags.extend(r.recovery.as_ref().map(recovery_field));
    if !r.log_bounds.is_empty() {
        tags.push((LOG_BOUND_TAG, field(|w| w.list(&r.log_bounds, log_bound))));
    }
    w.tagged(tags);
}

fn decode_partition(version: u32, r: &mut Reader<'_>) -> Result<MetadataRecord, CodecError> {
    let mut record = PartitionRecord {
        partition_id: r.i32()?,
        topic_id: r.uuid()?,
        replicas: read_brokers(r)?,
        isr: read_brokers(r)?,
        elr: Vec::new(),
        isr_exits: Vec::new(),
        log_bounds: Vec::new(),
        recovery: None,
        removing_replicas: read_brokers(r)?,
        adding_replicas: read_brokers(r)?,
        leader: BrokerId(r.i32()?),
        leader_recovery_state: 0,
        leader_epoch: LeaderEpoch(r.i32()?),
        partition_epoch: r.i32()?,
        directories: if version >= 1 { r.list(Reader::uuid)? } else { Vec::new() },
    };
    r.tagged(|tag, r| {
        match tag {
            0 => record.leader_recovery_state = r.i8()?,
            1 => record.elr = r.nullable_array(|r| r.i32().map(BrokerId))?.unwrap_or_default(),
            LOG_BOUND_TAG => record.log_bounds = r.list(read_log_bound)?,
            ISR_EXITS_TAG => record.isr_exits = read_isr_exits(r)?,
            RECOVERY_TAG => record.recovery = Some(read_recovery(r)?),
            _ => {}
        }
        Ok(())
    })?;
    Ok(MetadataRecord::Partition(record))
}

fn encode_partition_change(r: &PartitionChangeRecord, w: &mut Writer) {
    let elr = if r.isr.is_some() { r.elr.as_slice() } else { &[] };
    head(w, 5, version_with(elr));
    w.i32(r.partition_id);
    w.uuid(r.topic_id);
    let mut tags = Vec::new();
    let mut put = |tag, ids: Option<&[BrokerId]>| {
        if let Some(ids) = ids {
            tags.push((tag, field(|w| brokers(w, ids))));
        }
    };
    put(0, r.isr.as_deref());
    put(2, r.replicas.as_deref());
    put(3, r.removing_replicas.as_deref());
    put(4, r.adding_replicas.as_deref());
    put(6, Some(elr).filter(|ids| !ids.is_empty()));
    if let Some(leader) = r.leader {
        tags.push((1, field(|w| w.i32(leader.0))));
    }
    if let Some(state) = r.leader_recovery_state {
        tags.push((5, field(|w| w.i8(state))));
    }
    if let Some(dirs) = &r.directories {
        tags.push((8, field(|w| uuids(w, dirs))));
    }
    tags.extend(r.recovery.as_ref().map(recovery_field));
    if let Some(Suspect { replica, after }) = r.suspect {
        tags.extend(suspect_fields(field(|w| w.i32(replica.0)), after));
    }
    tags.extend(r.log_bound.map(|bound| (LOG_BOUND_TAG, field(|w| log_bound(w, &bound)))));
    tags.sort_by_key(|(tag, _)| *tag);
    w.tagged(tags);
}

fn decode_partition_change(r: &mut Reader<'_>) -> Result<MetadataRecord, CodecError> {
    let partition_id = r.i32()?;
    let mut record = PartitionChangeRecord::new(r.uuid()?, partition_id);
    r.tagged(|tag, r| {
        match tag {
            0 => record.isr = r.nullable_array(|r| r.i32().map(BrokerId))?,
            1 => record.leader = Some(BrokerId(r.i32()?)).filter(|id| id.0 != -2),
            2 => record.replicas = r.nullable_array(|r| r.i32().map(BrokerId))?,
            3 => record.removing_replicas = r.nullable_array(|r| r.i32().map(BrokerId))?,
            4 => record.adding_replicas = r.nullable_array(|r| r.i32().map(BrokerId))?,
            5 => record.leader_recovery_state = Some(r.i8()?).filter(|state| *state != -1),
            6 => record.elr = r.nullable_array(|r| r.i32().map(BrokerId))?.unwrap_or_default(),
            8 => record.directories = r.nullable_array(Reader::uuid)?,
            LOG_BOUND_TAG => record.log_bound = Some(read_log_bound(r)?),
            SUSPECT_TAG => {
                let replica = BrokerId(r.i32()?);
                record.suspect = Some(Suspect { replica, after: Suspect::UNDATED });
            }
            SUSPECT_AFTER_TAG => {
                let after = r.i32()?;
                record.suspect = record.suspect.map(|it| Suspect { after, ..it });
            }
            RECOVERY_TAG => record.recovery = Some(read_recovery(r)?),
            _ => {}
        }
        Ok(())
    })?;
    Ok(MetadataRecord::PartitionChange(record))
}

fn encode_client_quota(r: &ClientQuotaRecord, w: &mut Writer) {
    head(w, 14, 0);
    w.list(&r.entity, |w, (kind, name)| {
        w.string(kind);
        w.nullable_string(name.as_deref());
        w.no_tagged();
    });
    w.string(&r.key);
    w.f64(r.value);
    w.bool(r.remove);
    w.no_tagged();
}

fn decode_client_quota(r: &mut Reader<'_>) -> Result<MetadataRecord, CodecError> {
    let entity = r.list(|r| {
        let pair = (r.string()?, r.nullable_string()?);
        r.no_tagged()?;
        Ok(pair)
    })?;
    let record = ClientQuotaRecord { entity, key: r.string()?, value: r.f64()?, remove: r.bool()? };
    r.no_tagged()?;
    Ok(MetadataRecord::ClientQuota(record))
}

fn encode_registration_change(r: &BrokerRegistrationChangeRecord, w: &mut Writer) {
    head(w, 17, 2);
    w.i32(r.broker_id.0);
    w.i64(r.broker_epoch);
    let mut tags = Vec::new();
    if let Some(fenced) = r.fenced {
        tags.push((0, field(|w| w.i8(if fenced { 1 } else { -1 }))));
    }
    if r.in_controlled_shutdown {
        tags.push((1, field(|w| w.i8(1))));
    }
    if let Some(dirs) = &r.log_dirs {
        tags.push((2, field(|w| uuids(w, dirs))));
    }
    w.tagged(tags);
}

fn decode_registration_change(r: &mut Reader<'_>) -> Result<MetadataRecord, CodecError> {
    let mut record = BrokerRegistrationChangeRecord {
        broker_id: BrokerId(r.i32()?),
        broker_epoch: r.i64()?,
        fenced: None,
        in_controlled_shutdown: false,
        log_dirs: None,
    };
    r.tagged(|tag, r| {
        match tag {
            0 => {
                record.fenced = match r.i8()? {
                    0 => None,
                    n => Some(n > 0),
                }
            }
            1 => record.in_controlled_shutdown = r.i8()? == 1,
            // An empty list is Kafka's default and means no change.
            2 => record.log_dirs = Some(r.list(Reader::uuid)?).filter(|dirs| !dirs.is_empty()),
            _ => {}
        }
        Ok(())
    })?;
    Ok(MetadataRecord::BrokerRegistrationChange(record))
}
