//! `ottla.topic-ids`: the topic that each recovery point belongs to. Kafka's file has only its
//! name, which a later topic may have taken by the time of a crash.
//!
//! An id can excuse a missing log, so it counts only for the recovery point that it was written
//! with. The format is that of a checkpoint file. Each id has a checksum that covers that point.
//!
//! ```text
//! orders 0 kteH49QzS3qKPk6pUjnFVA:3735928559
//! ```

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use ottla_wire::base::{Offset, TopicId, TopicPartition};
use ottla_wire::record::crc32c;

use super::{Checkpoint, base64_uuid, checkpoint, layout, parse_base64_uuid};
use crate::storage::{Disk, StorageError};

const FILE: &str = "ottla.topic-ids";

pub(in crate::storage) type TopicIds = BTreeMap<TopicPartition, TopicId>;
type RecoveryPoints = BTreeMap<TopicPartition, Offset>;

fn checksum(id: TopicId, recovery_point: Offset) -> u32 {
    crc32c(&[id.as_bytes().as_slice(), &recovery_point.0.to_be_bytes()].concat())
}

/// Whether the recovery points were last written without the ids, as by an earlier release. This
/// release writes them first, while the temporary file of the ids exists.
fn is_outdated(disk: &dyn Disk, dir: &Path) -> bool {
    let modified_ms = |path: PathBuf| disk.stat(&path).ok().flatten().map(|it| it.modified_ms);
    let is_interrupted = modified_ms(layout::temp_path(&dir.join(FILE))).is_some();
    let points = dir.join(Checkpoint::RecoveryPoint.file_name());
    !is_interrupted && modified_ms(points) > modified_ms(dir.join(FILE))
}

/// Reads the topic ids that were written for `points`. A file that cannot be read has none.
pub(in crate::storage) fn read(disk: &dyn Disk, dir: &Path, points: &RecoveryPoints) -> TopicIds {
    if is_outdated(disk, dir) {
        return TopicIds::new();
    }
    let entries = checkpoint::read_entries(disk, &dir.join(FILE), |text| {
        let (id, sum) = text.split_once(':')?;
        Some((parse_base64_uuid(id)?, sum.parse::<u32>().ok()?))
    });
    let current = entries.unwrap_or_default().into_iter().filter_map(|(partition, (id, sum))| {
        (checksum(id, *points.get(&partition)?) == sum).then_some((partition, id))
    });
    current.collect()
}

/// Writes the recovery points, and then their topic ids.
pub(super) fn write_with_points(
    disk: &dyn Disk,
    dir: &Path,
    ids: &TopicIds,
    points: &RecoveryPoints,
) -> Result<(), StorageError> {
    let path = dir.join(FILE);
    layout::write_new(disk, &layout::temp_path(&path), &[])?;
    checkpoint::write(disk, dir, Checkpoint::RecoveryPoint, points)?;
    let entries = ids.iter().filter_map(|(partition, id)| {
        let sum = checksum(*id, *points.get(partition)?);
        Some((partition, format!("{}:{sum}", base64_uuid(*id))))
    });
    let text = checkpoint::encode(Vec::from_iter(entries).into_iter());
    layout::write_atomically(disk, &path, text.as_bytes())
}
