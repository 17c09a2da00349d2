//! The schemas of Kafka's internal topics and control records.

use super::schema::Kind::{Bytes, I8, I16, I32, I64, List, Nested, Struct, Text, U16, Uuid};
use super::schema::{Field, Schema, field};

/// The value of `Schema::flexible` for a schema in which no version uses the flexible (KIP-482)
/// encoding.
const NEVER: i16 = i16::MAX;

const fn plain(fields: &'static [Field]) -> Schema {
    Schema { newest: 0, flexible: NEVER, fields }
}

const fn flexible(newest: i16, flexible: i16, fields: &'static [Field]) -> Schema {
    Schema { newest, flexible, fields }
}

/// A record type: the schemas of its key and value.
pub(super) struct RecordKind {
    /// The record type id, which prefixes the key.
    pub(super) id: i16,
    /// The key schema.
    pub(super) key: Schema,
    /// The value schema.
    pub(super) value: Schema,
}

const fn kind(id: i16, key: Schema, value: Schema) -> RecordKind {
    RecordKind { id, key, value }
}

const OFFSET_KEY: Schema =
    plain(&[field("group", Text), field("topic", Text), field("partition", I32)]);

const OFFSET_VALUE: Schema = flexible(
    4,
    4,
    &[
        field("offset", I64),
        field("leaderEpoch", I32).since(3),
        field("metadata", Text),
        field("commitTimestamp", I64),
        field("expireTimestamp", I64).only(1),
        field("topicId", Uuid).since(4).tagged(0),
    ],
);

const SUBSCRIPTION: Schema = Schema {
    newest: 3,
    flexible: NEVER,
    fields: &[
        field("topics", List(&Text)),
        field("userData", Bytes).nullable(),
        field("ownedPartitions", OF_TOPIC).since(1),
        field("generationId", I32).since(2),
        field("rackId", Text).since(3).nullable(),
    ],
};

const ASSIGNMENT: Schema = Schema {
    newest: 3,
    flexible: NEVER,
    fields: &[field("assignedPartitions", OF_TOPIC), field("userData", Bytes).nullable()],
};

const OF_TOPIC: super::schema::Kind =
    List(&Struct(&[field("topic", Text), field("partitions", List(&I32))]));

macro_rules! group_value {
    ($subscription:expr, $assignment:expr) => {
        flexible(
            4,
            4,
            &[
                field("protocolType", Text),
                field("generation", I32),
                field("protocol", Text).nullable(),
                field("leader", Text).nullable(),
                field("currentStateTimestamp", I64).since(2),
                field(
                    "members",
                    List(&Struct(&[
                        field("memberId", Text),
                        field("groupInstanceId", Text).since(3).nullable(),
                        field("clientId", Text),
                        field("clientHost", Text),
                        field("rebalanceTimeout", I32).since(1),
                        field("sessionTimeout", I32),
                        field("subscription", $subscription),
                        field("assignment", $assignment),
                    ])),
                ),
            ],
        )
    };
}

/// The group metadata of a consumer group, whose member metadata uses Kafka's embedded consumer
/// protocol.
pub(super) const CONSUMERS_VALUE: Schema = group_value!(Nested(&SUBSCRIPTION), Nested(&ASSIGNMENT));

const GROUP_ID: &[Field] = &[field("groupId", Text)];
const MEMBER_ID: &[Field] = &[field("groupId", Text), field("memberId", Text)];

const BY_TOPIC_ID: super::schema::Kind = List(&Struct(&[
    field("topicId", Uuid),
    field("partitions", List(&I32)),
    field("assignmentEpochs", List(&I32)).tagged(0),
]));

const CONSUMER_MEMBER: &[Field] = &[
    field("instanceId", Text).nullable(),
    field("rackId", Text).nullable(),
    field("clientId", Text),
    field("clientHost", Text),
    field("subscribedTopicNames", List(&Text)),
    field("subscribedTopicRegex", Text).nullable(),
    field("rebalanceTimeoutMs", I32),
    field("serverAssignor", Text).nullable(),
    field(
        "classicMemberMetadata",
        Struct(&[
            field("sessionTimeoutMs", I32),
            field(
                "supportedProtocols",
                List(&Struct(&[field("name", Text), field("metadata", Bytes)])),
            ),
        ]),
    )
    .nullable()
    .tagged(0),
];

const TARGET_EPOCH: Schema =
    flexible(0, 0, &[field("assignmentEpoch", I32), field("assignmentTimestamp", I64).tagged(0)]);
const TARGET: Schema = flexible(0, 0, &[field("topicPartitions", BY_TOPIC_ID)]);

/// The epoch of a share group or, with the tagged fields, of a streams group.
const GROUP_EPOCH: &[Field] = &[
    field("epoch", I32),
    field("metadataHash", I64),
    field("validatedTopologyEpoch", I32).tagged(0),
    field("lastAssignmentConfigs", PAIRS).nullable().tagged(1),
];

const SHARE_MEMBER: &[Field] = &[
    field("rackId", Text).nullable(),
    field("clientId", Text),
    field("clientHost", Text),
    field("subscribedTopicNames", List(&Text)),
];

const SHARE_CURRENT: &[Field] = &[
    field("memberEpoch", I32),
    field("previousMemberEpoch", I32),
    field("state", I8),
    field("assignedPartitions", BY_TOPIC_ID),
];

const BY_NAMED_TOPIC: super::schema::Kind = List(&Struct(&[
    field("topicId", Uuid),
    field("topicName", Text),
    field("partitions", List(&I32)),
]));

const SHARE_PARTITIONS: &[Field] = &[
    field("initializingTopics", BY_NAMED_TOPIC),
    field("initializedTopics", BY_NAMED_TOPIC),
    field("deletingTopics", List(&Struct(&[field("topicId", Uuid), field("topicName", Text)]))),
];

const PAIRS: super::schema::Kind = List(&Struct(&[field("key", Text), field("value", Text)]));

const STREAMS_MEMBER: &[Field] = &[
    field("instanceId", Text).nullable(),
    field("rackId", Text).nullable(),
    field("clientId", Text),
    field("clientHost", Text),
    field("rebalanceTimeoutMs", I32),
    field("topologyEpoch", I32),
    field("processId", Text),
    field("userEndpoint", Struct(&[field("host", Text), field("port", U16)])).nullable(),
    field("clientTags", PAIRS),
];

const TASKS: super::schema::Kind = List(&Struct(&[
    field("subtopologyId", Text),
    field("partitions", List(&I32)),
    field("assignmentEpochs", List(&I32)).nullable().tagged(0),
]));

const STREAMS_TARGET: &[Field] =
    &[field("activeTasks", TASKS), field("standbyTasks", TASKS), field("warmupTasks", TASKS)];

const STREAMS_CURRENT: &[Field] = &[
    field("memberEpoch", I32),
    field("previousMemberEpoch", I32),
    field("state", I8),
    field("activeTasks", TASKS),
    field("standbyTasks", TASKS),
    field("warmupTasks", TASKS),
    field("activeTasksPendingRevocation", TASKS),
    field("standbyTasksPendingRevocation", TASKS),
    field("warmupTasksPendingRevocation", TASKS),
];

const INTERNAL_TOPICS: super::schema::Kind = List(&Struct(&[
    field("name", Text),
    field("partitions", I32),
    field("replicationFactor", I16),
    field("topicConfigs", PAIRS),
]));

const SUBTOPOLOGIES: super::schema::Kind = List(&Struct(&[
    field("subtopologyId", Text),
    field("sourceTopics", List(&Text)),
    field("sourceTopicRegex", List(&Text)),
    field("stateChangelogTopics", INTERNAL_TOPICS),
    field("repartitionSinkTopics", List(&Text)),
    field("repartitionSourceTopics", INTERNAL_TOPICS),
    field(
        "copartitionGroups",
        List(&Struct(&[
            field("sourceTopics", List(&I16)),
            field("sourceTopicRegex", List(&I16)),
            field("repartitionSourceTopics", List(&I16)),
        ])),
    ),
]));

const TOPOLOGY: &[Field] = &[field("epoch", I32), field("subtopologies", SUBTOPOLOGIES)];

/// The record types of `__consumer_offsets`.
pub(super) const OFFSETS: &[RecordKind] = &[
    kind(0, OFFSET_KEY, OFFSET_VALUE),
    kind(1, OFFSET_KEY, OFFSET_VALUE),
    kind(GROUP_METADATA, plain(&[field("group", Text)]), group_value!(Bytes, Bytes)),
    kind(
        3,
        plain(GROUP_ID),
        flexible(0, 0, &[field("epoch", I32), field("metadataHash", I64).tagged(0)]),
    ),
    kind(5, plain(MEMBER_ID), flexible(0, 0, CONSUMER_MEMBER)),
    kind(6, plain(GROUP_ID), TARGET_EPOCH),
    kind(7, plain(MEMBER_ID), TARGET),
    kind(
        8,
        plain(MEMBER_ID),
        flexible(
            0,
            0,
            &[
                field("memberEpoch", I32),
                field("previousMemberEpoch", I32),
                field("state", I8),
                field("assignedPartitions", BY_TOPIC_ID),
                field("partitionsPendingRevocation", BY_TOPIC_ID),
            ],
        ),
    ),
    kind(10, plain(MEMBER_ID), flexible(0, 0, SHARE_MEMBER)),
    kind(11, plain(GROUP_ID), flexible(0, 0, GROUP_EPOCH)),
    kind(12, plain(GROUP_ID), TARGET_EPOCH),
    kind(13, plain(MEMBER_ID), TARGET),
    kind(14, plain(MEMBER_ID), flexible(0, 0, SHARE_CURRENT)),
    kind(15, plain(GROUP_ID), flexible(0, 0, SHARE_PARTITIONS)),
    kind(
        16,
        plain(&[field("groupId", Text), field("regularExpression", Text)]),
        flexible(
            0,
            0,
            &[field("topics", List(&Text)), field("version", I64), field("timestamp", I64)],
        ),
    ),
    kind(17, plain(GROUP_ID), flexible(0, 0, GROUP_EPOCH)),
    kind(19, plain(MEMBER_ID), flexible(0, 0, STREAMS_MEMBER)),
    kind(20, plain(GROUP_ID), TARGET_EPOCH),
    kind(21, plain(MEMBER_ID), flexible(0, 0, STREAMS_TARGET)),
    kind(22, plain(MEMBER_ID), flexible(0, 0, STREAMS_CURRENT)),
    kind(23, plain(GROUP_ID), flexible(0, 0, TOPOLOGY)),
];

const SHARE_KEY: Schema =
    plain(&[field("groupId", Text), field("topicId", Uuid), field("partition", I32)]);

const STATE_BATCHES: super::schema::Kind = List(&Struct(&[
    field("firstOffset", I64),
    field("lastOffset", I64),
    field("deliveryState", I8),
    field("deliveryCount", I16),
]));

const SHARE_SNAPSHOT: &[Field] = &[
    field("snapshotEpoch", I32),
    field("stateEpoch", I32),
    field("leaderEpoch", I32),
    field("startOffset", I64),
    field("deliveryCompleteCount", I32).tagged(0),
    field("createTimestamp", I64),
    field("writeTimestamp", I64),
    field("stateBatches", STATE_BATCHES),
];

const SHARE_UPDATE: &[Field] = &[
    field("snapshotEpoch", I32),
    field("leaderEpoch", I32),
    field("startOffset", I64),
    field("deliveryCompleteCount", I32).tagged(0),
    field("stateBatches", STATE_BATCHES),
];

/// The record types of `__share_group_state`.
pub(super) const SHARE_STATE: &[RecordKind] = &[
    kind(0, SHARE_KEY, flexible(0, 0, SHARE_SNAPSHOT)),
    kind(1, SHARE_KEY, flexible(0, 0, SHARE_UPDATE)),
];

/// The record type id of a classic group's metadata.
pub(super) const GROUP_METADATA: i16 = 2;

/// The record types of `__transaction_state`.
pub(super) const TRANSACTIONS: &[RecordKind] = &[kind(
    0,
    plain(&[field("transactionalId", Text)]),
    flexible(
        1,
        1,
        &[
            field("producerId", I64),
            field("previousProducerId", I64).since(1).tagged(0),
            field("nextProducerId", I64).since(1).tagged(1),
            field("producerEpoch", I16),
            field("nextProducerEpoch", I16).since(1).tagged(3),
            field("transactionTimeoutMs", I32),
            field("transactionStatus", I8),
            field(
                "transactionPartitions",
                List(&Struct(&[field("topic", Text), field("partitionIds", List(&I32))])),
            )
            .nullable(),
            field("transactionLastUpdateTimestampMs", I64),
            field("transactionStartTimestampMs", I64),
            field("clientTransactionVersion", I16).since(1).tagged(2),
        ],
    ),
)];

/// The control record for a leader change in the metadata log.
pub const LEADER_CHANGE: Schema = flexible(
    1,
    0,
    &[
        field("version", I16),
        field("leaderId", I32),
        field("voters", List(&VOTER)),
        field("grantingVoters", List(&VOTER)),
    ],
);

const VOTER: super::schema::Kind =
    Struct(&[field("voterId", I32), field("voterDirectoryId", Uuid).since(1)]);

/// The control record that starts a snapshot.
pub const SNAPSHOT_HEADER: Schema =
    flexible(0, 0, &[field("version", I16), field("lastContainedLogTimestamp", I64)]);

/// The control record that ends a snapshot.
pub const SNAPSHOT_FOOTER: Schema = flexible(0, 0, &[field("version", I16)]);

/// The control record for the KRaft version in use.
pub const KRAFT_VERSION: Schema =
    flexible(0, 0, &[field("version", I16), field("kRaftVersion", I16)]);

/// The control record for the voter set.
pub const KRAFT_VOTERS: Schema = flexible(
    0,
    0,
    &[
        field("version", I16),
        field(
            "voters",
            List(&Struct(&[
                field("voterId", I32),
                field("voterDirectoryId", Uuid),
                field(
                    "endpoints",
                    List(&Struct(&[field("name", Text), field("host", Text), field("port", U16)])),
                ),
                field(
                    "kRaftVersionFeature",
                    Struct(&[field("minSupportedVersion", I16), field("maxSupportedVersion", I16)]),
                ),
            ])),
        ),
    ],
);
