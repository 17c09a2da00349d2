//! The fields of each API in the versions that `kafka-protocol` lacks.

use super::rewrite::Field::{
    self, ConfigSource, Fixed, Only, Records, Since, Structs, Text, Values,
};
use crate::codec::ApiKey;

#[derive(Debug)]
pub(super) struct Layout {
    /// The oldest version that `kafka-protocol` has.
    pub(super) base: i16,
    pub(super) is_base_flexible: bool,
    pub(super) request: &'static [Field],
    /// `None` if the handler encodes the response itself.
    pub(super) response: Option<&'static [Field]>,
}

#[inline]
pub(super) fn of(key: ApiKey, version: i16) -> Option<&'static Layout> {
    Some(match key {
        ApiKey::Produce if version < PRODUCE.base => &PRODUCE,
        ApiKey::Fetch if version < FETCH.base => &FETCH,
        ApiKey::ListOffsets if version < LIST_OFFSETS.base => &LIST_OFFSETS,
        ApiKey::OffsetCommit if version < OFFSET_COMMIT.base => &OFFSET_COMMIT,
        ApiKey::OffsetFetch if version < OFFSET_FETCH.base => &OFFSET_FETCH,
        ApiKey::CreateTopics if version < CREATE_TOPICS.base => &CREATE_TOPICS,
        ApiKey::DeleteTopics if version < DELETE_TOPICS.base => &DELETE_TOPICS,
        ApiKey::OffsetForLeaderEpoch if version < OFFSET_FOR_LEADER_EPOCH.base => {
            &OFFSET_FOR_LEADER_EPOCH
        }
        ApiKey::WriteTxnMarkers if version < WRITE_TXN_MARKERS.base => &WRITE_TXN_MARKERS,
        ApiKey::DescribeAcls if version < DESCRIBE_ACLS.base => &DESCRIBE_ACLS,
        ApiKey::CreateAcls if version < CREATE_ACLS.base => &CREATE_ACLS,
        ApiKey::DeleteAcls if version < DELETE_ACLS.base => &DELETE_ACLS,
        ApiKey::DescribeConfigs if version < DESCRIBE_CONFIGS.base => &DESCRIBE_CONFIGS,
        ApiKey::AlterReplicaLogDirs if version < ALTER_REPLICA_LOG_DIRS.base => {
            &ALTER_REPLICA_LOG_DIRS
        }
        ApiKey::DescribeLogDirs if version < DESCRIBE_LOG_DIRS.base => &DESCRIBE_LOG_DIRS,
        _ => return None,
    })
}

const INT8: Field = Fixed(1);
const INT16: Field = Fixed(2);
const INT32: Field = Fixed(4);
const INT64: Field = Fixed(8);

/// Topics, each with partition indexes.
const PARTITIONS: Field = Structs(&[Text, Values(&INT32)]);
/// Topics, each with partition indexes and their error codes.
const PARTITION_ERRORS: Field = Structs(&[Text, Structs(&[INT32, INT16])]);

/// Version 1 added the throttle time, 2 the log append time, 3 the transactional id.
static PRODUCE: Layout = Layout {
    base: 3,
    is_base_flexible: false,
    request: &[
        Since(3, &Text, &[0xff; 2]),
        INT16,
        INT32,
        Structs(&[Text, Structs(&[INT32, Records])]),
    ],
    response: Some(&[
        Structs(&[Text, Structs(&[INT32, INT16, INT64, Since(2, &INT64, &[])])]),
        Since(1, &INT32, &[]),
    ]),
};

/// Version 3 added the size limit of the response, 4 the isolation level.
static FETCH: Layout = Layout {
    base: 4,
    is_base_flexible: false,
    request: &[
        INT32,
        INT32,
        INT32,
        Since(3, &INT32, &[0x7f, 0xff, 0xff, 0xff]),
        Since(4, &INT8, &[0]),
        Structs(&[Text, Structs(&[INT32, INT64, INT32])]),
    ],
    response: None,
};

/// Version 0 asks for a number of offsets in each partition.
static LIST_OFFSETS: Layout = Layout {
    base: 1,
    is_base_flexible: false,
    request: &[INT32, Structs(&[Text, Structs(&[INT32, INT64, Only(0, 4)])])],
    response: None,
};

/// Version 1 added the generation, the member id and a commit time, which version 2 replaced by a
/// retention time.
static OFFSET_COMMIT: Layout = Layout {
    base: 2,
    is_base_flexible: false,
    request: &[
        Text,
        Since(1, &INT32, &[0xff; 4]),
        Since(1, &Text, &[0; 2]),
        Since(2, &INT64, &[0xff; 8]),
        Structs(&[Text, Structs(&[INT32, INT64, Only(1, 8), Text])]),
    ],
    response: Some(&[PARTITION_ERRORS]),
};

static OFFSET_FETCH: Layout = Layout {
    base: 1,
    is_base_flexible: false,
    request: &[Text, PARTITIONS],
    response: Some(&[Structs(&[Text, Structs(&[INT32, INT64, Text, INT16])])]),
};

/// Version 1 added validation without creation and error messages, 2 the throttle time.
static CREATE_TOPICS: Layout = Layout {
    base: 2,
    is_base_flexible: false,
    request: &[
        Structs(&[Text, INT32, INT16, Structs(&[INT32, Values(&INT32)]), Structs(&[Text, Text])]),
        INT32,
        Since(1, &INT8, &[0]),
    ],
    response: Some(&[Since(2, &INT32, &[]), Structs(&[Text, INT16, Since(1, &Text, &[])])]),
};

/// Version 1 added the throttle time.
static DELETE_TOPICS: Layout = Layout {
    base: 1,
    is_base_flexible: false,
    request: &[Values(&Text), INT32],
    response: Some(&[Since(1, &INT32, &[]), Structs(&[Text, INT16])]),
};

/// Version 1 added the epoch in the response, 2 the current leader epoch and the throttle time.
static OFFSET_FOR_LEADER_EPOCH: Layout = Layout {
    base: 2,
    is_base_flexible: false,
    request: &[Structs(&[Text, Structs(&[INT32, Since(2, &INT32, &[0xff; 4]), INT32])])],
    response: Some(&[
        Since(2, &INT32, &[]),
        Structs(&[Text, Structs(&[INT16, INT32, Since(1, &INT32, &[]), INT64])]),
    ]),
};

/// Version 1 is flexible.
static WRITE_TXN_MARKERS: Layout = Layout {
    base: 1,
    is_base_flexible: true,
    request: &[Structs(&[INT64, INT16, INT8, PARTITIONS, INT32])],
    response: Some(&[Structs(&[INT64, PARTITION_ERRORS])]),
};

/// Version 1 of the ACL requests added the pattern type; before, all patterns were literal.
const PATTERN_TYPE: Field = Since(1, &INT8, &[3]);
const ACL: &[Field] = &[INT8, Text, PATTERN_TYPE, Text, Text, INT8, INT8];

static DESCRIBE_ACLS: Layout = Layout {
    base: 1,
    is_base_flexible: false,
    request: ACL,
    response: Some(&[
        INT32,
        INT16,
        Text,
        Structs(&[INT8, Text, PATTERN_TYPE, Structs(&[Text, Text, INT8, INT8])]),
    ]),
};

static CREATE_ACLS: Layout = Layout {
    base: 1,
    is_base_flexible: false,
    request: &[Structs(ACL)],
    response: Some(&[INT32, Structs(&[INT16, Text])]),
};

static DELETE_ACLS: Layout = Layout {
    base: 1,
    is_base_flexible: false,
    request: &[Structs(ACL)],
    response: Some(&[INT32, Structs(&[INT16, Text, DELETED_ACLS])]),
};

const DELETED_ACLS: Field =
    Structs(&[INT16, Text, INT8, Text, PATTERN_TYPE, Text, Text, INT8, INT8]);

/// Version 1 added the source and the synonyms of each setting.
static DESCRIBE_CONFIGS: Layout = Layout {
    base: 1,
    is_base_flexible: false,
    request: &[Structs(&[INT8, Text, Values(&Text)]), Since(1, &INT8, &[0])],
    response: Some(&[INT32, Structs(&[INT16, Text, INT8, Text, CONFIGS])]),
};

const CONFIGS: Field =
    Structs(&[Text, Text, INT8, ConfigSource, INT8, Since(1, &Structs(&[Text, Text, INT8]), &[])]);

static ALTER_REPLICA_LOG_DIRS: Layout = Layout {
    base: 1,
    is_base_flexible: false,
    request: &[Structs(&[Text, PARTITIONS])],
    response: Some(&[INT32, PARTITION_ERRORS]),
};

static DESCRIBE_LOG_DIRS: Layout = Layout {
    base: 1,
    is_base_flexible: false,
    request: &[PARTITIONS],
    response: Some(&[
        INT32,
        Structs(&[INT16, Text, Structs(&[Text, Structs(&[INT32, INT64, INT64, INT8])])]),
    ]),
};
