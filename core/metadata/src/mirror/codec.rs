//! The bytes of the mirror records. Their type numbers are far above Kafka's.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use super::{
    AbortedTransaction, Adoption, BackupSource, ClientSettings, CutOver, Mirror, MirrorOptions,
    MirrorRecord, MirrorState, MirroredTopic, NameFilter, QueueSettings, TopicState,
};
use crate::codec::{CodecError, Reader, Writer};
use crate::reports::ReportedPoint;

const MIRROR: u32 = 10_100;
const REMOVE: u32 = 10_101;
const TOPIC: u32 = 10_102;
const DELETED_TOPIC_IDS: u32 = 10_103;
/// The fields of `TOPIC` and a [`BackupSource`], from metadata level 8 on.
const RECOVERED_TOPIC: u32 = 10_104;
/// The fields of `TOPIC` and an [`Adoption`], from metadata level 8 on.
const ADOPTED_TOPIC: u32 = 10_110;
const QUEUE: u32 = 10_111;

/// The type numbers of all mirror records.
pub(crate) const RECORD_TYPES: RangeInclusive<u32> = MIRROR..=QUEUE;

impl MirrorRecord {
    pub(crate) fn record_type(&self) -> u32 {
        match self {
            Self::Mirror(_) => MIRROR,
            Self::Remove(_) => REMOVE,
            Self::Topic(topic) if topic.backup.is_some() => RECOVERED_TOPIC,
            Self::Topic(topic) if topic.adoption.is_some() => ADOPTED_TOPIC,
            Self::Topic(_) => TOPIC,
            Self::Queue(_) => QUEUE,
            Self::DeletedTopicIds(_) => DELETED_TOPIC_IDS,
        }
    }

    pub(crate) fn encode(&self, w: &mut Writer) {
        match self {
            Self::Mirror(mirror) => write_mirror(w, mirror),
            Self::Remove(name) => w.string(name),
            Self::Topic(topic) => write_topic(w, topic),
            Self::Queue(settings) => settings.encode(w),
            Self::DeletedTopicIds(ids) => w.list(ids, |w, id| w.uuid(*id)),
        }
        w.no_tagged();
    }

    pub(crate) fn decode(record_type: u32, r: &mut Reader<'_>) -> Result<Self, CodecError> {
        let record = match record_type {
            MIRROR => Self::Mirror(read_mirror(r)?.into()),
            REMOVE => Self::Remove(r.string()?),
            TOPIC => Self::Topic(read_topic(r)?.into()),
            RECOVERED_TOPIC => {
                let topic = read_topic(r)?;
                Self::Topic(MirroredTopic { backup: Some(read_backup(r)?), ..topic }.into())
            }
            ADOPTED_TOPIC => {
                let topic = read_topic(r)?;
                Self::Topic(MirroredTopic { adoption: Some(Adoption::decode(r)?), ..topic }.into())
            }
            QUEUE => Self::Queue(QueueSettings::decode(r)?.into()),
            DELETED_TOPIC_IDS => Self::DeletedTopicIds(r.list(Reader::uuid)?),
            _ => return Err(CodecError::UnknownRecord(record_type)),
        };
        r.no_tagged()?;
        Ok(record)
    }
}

fn write_mirror(w: &mut Writer, mirror: &Mirror) {
    w.string(&mirror.name);
    w.uuid(mirror.id);
    w.string(&mirror.source_cluster_id);
    let options = &mirror.options;
    w.string(&options.from);
    write_filter(w, &options.topics);
    write_filter(w, &options.groups);
    w.bool(options.acls);
    w.i64(options.throttle.unwrap_or(0).cast_signed());
    w.i16(options.replication_factor.unwrap_or(0));
    write_settings(w, &mirror.client_settings.0);
    w.i8(match mirror.state {
        MirrorState::Running => 0,
        MirrorState::Paused => 1,
        MirrorState::Promoted => 2,
    });
}

fn read_mirror(r: &mut Reader<'_>) -> Result<Mirror, CodecError> {
    Ok(Mirror {
        name: r.string()?,
        id: r.uuid()?,
        source_cluster_id: r.string()?,
        options: MirrorOptions {
            from: r.string()?,
            topics: read_filter(r)?,
            groups: read_filter(r)?,
            acls: r.bool()?,
            throttle: Some(r.i64()?.cast_unsigned()).filter(|rate| *rate != 0),
            replication_factor: Some(r.i16()?).filter(|factor| *factor != 0),
        },
        client_settings: ClientSettings(read_settings(r)?),
        state: match r.i8()? {
            0 => MirrorState::Running,
            1 => MirrorState::Paused,
            2 => MirrorState::Promoted,
            code => return Err(CodecError::UnknownMirrorState(code)),
        },
    })
}

fn write_topic(w: &mut Writer, topic: &MirroredTopic) {
    w.uuid(topic.id);
    w.string(&topic.name);
    w.string(&topic.mirror);
    w.uuid(topic.source_id);
    w.i8(match topic.state {
        TopicState::Mirroring => 0,
        TopicState::Stopped => 1,
        TopicState::Promoting => 2,
        TopicState::Promoted => 3,
    });
    w.i64(topic.since_ms);
    w.nullable_string(topic.reason.as_deref());
    write_settings(w, &topic.source_settings);
    w.bool(topic.cut_over.is_some());
    if let Some(cut_over) = &topic.cut_over {
        w.list(&cut_over.end_offsets, |w, offset| w.i64(*offset));
        w.list(&cut_over.aborted, |w, transaction| {
            w.i32(transaction.partition);
            w.i64(transaction.producer_id);
            w.i64(transaction.first_offset);
        });
    }
    if let Some(backup) = &topic.backup {
        w.string(&backup.topic);
        w.i64(backup.point.sequence.cast_signed());
        w.i64(backup.point.time_ms);
        w.i32(backup.point.timeline.cast_signed());
        w.i64(backup.bytes.cast_signed());
    } else if let Some(adoption) = &topic.adoption {
        adoption.encode(w);
    }
}

fn read_backup(r: &mut Reader<'_>) -> Result<BackupSource, CodecError> {
    Ok(BackupSource {
        topic: r.string()?,
        point: ReportedPoint {
            sequence: r.i64()?.cast_unsigned(),
            time_ms: r.i64()?,
            timeline: r.i32()?.cast_unsigned(),
        },
        bytes: r.i64()?.cast_unsigned(),
    })
}

fn read_topic(r: &mut Reader<'_>) -> Result<MirroredTopic, CodecError> {
    Ok(MirroredTopic {
        id: r.uuid()?,
        name: r.string()?.into(),
        mirror: r.string()?,
        source_id: r.uuid()?,
        state: match r.i8()? {
            0 => TopicState::Mirroring,
            1 => TopicState::Stopped,
            2 => TopicState::Promoting,
            3 => TopicState::Promoted,
            code => return Err(CodecError::UnknownMirrorState(code)),
        },
        since_ms: r.i64()?,
        reason: r.nullable_string()?,
        source_settings: read_settings(r)?,
        cut_over: if r.bool()? { Some(read_cut_over(r)?) } else { None },
        backup: None,
        adoption: None,
    })
}

fn read_cut_over(r: &mut Reader<'_>) -> Result<CutOver, CodecError> {
    let end_offsets = r.list(Reader::i64)?;
    let aborted = r.list(|r| {
        Ok(AbortedTransaction {
            partition: r.i32()?,
            producer_id: r.i64()?,
            first_offset: r.i64()?,
        })
    })?;
    Ok(CutOver { end_offsets, aborted })
}

fn write_filter(w: &mut Writer, filter: &NameFilter) {
    w.list(&filter.include, |w, pattern| w.string(pattern));
    w.list(&filter.exclude, |w, pattern| w.string(pattern));
}

fn read_filter(r: &mut Reader<'_>) -> Result<NameFilter, CodecError> {
    Ok(NameFilter { include: r.list(Reader::string)?, exclude: r.list(Reader::string)? })
}

pub(super) fn write_settings(w: &mut Writer, settings: &BTreeMap<String, String>) {
    w.list(&Vec::from_iter(settings), |w, (key, value)| {
        w.string(key);
        w.string(value);
    });
}

pub(super) fn read_settings(r: &mut Reader<'_>) -> Result<BTreeMap<String, String>, CodecError> {
    Ok(r.list(|r| Ok((r.string()?, r.string()?)))?.into_iter().collect())
}
