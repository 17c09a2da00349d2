//! Turns the age of a connector's offsets into explicit marks, once. No other code tests that age.
//!
//! | Offsets | Mark | Effect |
//! |---|---|---|
//! | Of a source of 0.1.1 | Its offset `keys` | A unique index that allows nulls is a key |
//! | Of a sink before 0.3 | A row among them, with its topics | Their encodings are guessed |
//!
//! The marks are no settings, because they describe the data that was written: they end with a
//! reset of the offsets, and a standalone worker stores no settings. Each is committed no later
//! than the first offset of this release, and 0.4.0 reads both.

use ottla_connect::SourceContext;
use serde_json::{Value, json};

fn keys_partition(prefix: &str) -> Value {
    json!({ "server": prefix, "part": "keys" })
}

/// Whether a source has the mark, or gets it at its next start. `offset` looks up a source
/// partition.
pub(crate) fn has_nullable_keys<'a>(
    prefix: &str,
    offset: impl Fn(&Value) -> Option<&'a Value>,
) -> bool {
    let is_old = |it: &Value| it.get("system").is_some() && it.get("has_streamed").is_none();
    offset(&keys_partition(prefix)).is_some()
        || offset(&json!({ "server": prefix })).is_some_and(is_old)
}

/// Like [`has_nullable_keys`], and sets the mark, which outlasts the old position.
pub(crate) fn mark_nullable_keys(context: &mut SourceContext, prefix: &str) -> bool {
    let is_marked = has_nullable_keys(prefix, |it| context.offset(it));
    if is_marked {
        context.set_offset(&keys_partition(prefix), json!({ "nullable": true }));
    }
    is_marked
}

/// At the first start, lists under the empty topic those that an earlier release has written. A
/// tolerant sink (`$2`) of 0.2.0, which has feeds, may have skipped what it could not read. A feed
/// of events that began with an empty table shows that 0.1.1, which guessed, has not written it.
pub(crate) const NOTE_INHERITED: &str = "
    INSERT INTO {offsets} (connector, topic, partition, owner)
    SELECT $1::text, '', -2, json_agg(DISTINCT split_part(topic, '@', 1)) FROM {offsets} o
    WHERE connector = $1 AND partition >= 0 AND next_offset > 0
        AND NOT ($2 AND EXISTS (SELECT FROM {offsets} WHERE connector = $1 AND partition = -1))
        AND NOT EXISTS (
            SELECT FROM {offsets} feed WHERE feed.connector = $1
                AND split_part(feed.topic, ' <- ', 2) = split_part(o.topic, '@', 1)
                AND CASE WHEN feed.partition = -1 THEN feed.owner::jsonb END
                    @> '{\"was_empty\": true, \"origin\": [], \"cutoff\": {\"generation\": 0}}')
    HAVING NOT EXISTS (SELECT FROM {offsets} WHERE connector = $1 AND (topic, partition) = ('', -2))
    ON CONFLICT DO NOTHING";
