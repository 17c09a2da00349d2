//! The schemas of Kafka's control records. Those of its internal topics are the coordinators'.

use ottla_coordinator::group::layouts::GROUP_VALUE;
pub(super) use ottla_coordinator::group::layouts::{GROUP_KEY, RECORD_TYPES as OFFSETS};
pub(super) use ottla_coordinator::share_state::RECORD_TYPES as SHARE_STATE;
pub(super) use ottla_coordinator::transaction::RECORD_TYPES as TRANSACTIONS;
use ottla_wire::messages::consumer_protocol::{Assignment, Subscription};
use ottla_wire::messages::schema::Kind::{self, I16, I32, I64, List, Struct, Text, U16, Uuid};
use ottla_wire::messages::schema::{FieldSchema, Schema, field};

/// The metadata of a classic group whose members use Kafka's consumer protocol.
pub(super) const CONSUMERS_VALUE: Schema = Schema {
    embedded: &[("subscription", Subscription::SCHEMA), ("assignment", Assignment::SCHEMA)],
    ..GROUP_VALUE
};

const fn flexible(newest: i16, fields: &'static [FieldSchema]) -> Schema {
    Schema { newest, ..Schema::flexible(Struct(fields)) }
}

/// The control record for a leader change in the metadata log.
pub const LEADER_CHANGE: Schema = flexible(
    1,
    &[
        field("version", I16),
        field("leader_id", I32),
        field("voters", List(&VOTER)),
        field("granting_voters", List(&VOTER)),
    ],
);

const VOTER: Kind = Struct(&[
    field("voter_id", I32),
    FieldSchema { since: 1, ..field("voter_directory_id", Uuid) },
]);

/// The control record that starts a snapshot.
pub const SNAPSHOT_HEADER: Schema =
    flexible(0, &[field("version", I16), field("last_contained_log_timestamp", I64)]);

/// The control record that ends a snapshot.
pub const SNAPSHOT_FOOTER: Schema = flexible(0, &[field("version", I16)]);

/// The control record for the KRaft version in use.
pub const KRAFT_VERSION: Schema =
    flexible(0, &[field("version", I16), field("k_raft_version", I16)]);

/// The control record for the voter set.
pub const KRAFT_VOTERS: Schema = flexible(
    0,
    &[
        field("version", I16),
        field(
            "voters",
            List(&Struct(&[
                field("voter_id", I32),
                field("voter_directory_id", Uuid),
                field(
                    "endpoints",
                    List(&Struct(&[field("name", Text), field("host", Text), field("port", U16)])),
                ),
                field(
                    "k_raft_version_feature",
                    Struct(&[
                        field("min_supported_version", I16),
                        field("max_supported_version", I16),
                    ]),
                ),
            ])),
        ),
    ],
);
