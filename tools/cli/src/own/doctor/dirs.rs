//! Checks data directories. The broker need not be running.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::path::PathBuf;

use ottla_inspect::doctor::{Section, check_free_space};
use ottla_log::storage::check::{CheckReport, Severity, check_dir_with, segment_bytes};
use ottla_log::storage::{Disk, FreeSpaceConfig, RealDisk};
use ottla_tools::kit::{Progress, absolute};
use ottla_wire::base::TopicPartition;

/// Checks each directory, and that they all belong to the same node. `node` is the configured node
/// id, and `rules` are the broker's free space limits.
pub(super) fn check(dirs: &[PathBuf], node: Option<i32>, rules: FreeSpaceConfig) -> Vec<Section> {
    let mut sections = Vec::new();
    let total = dirs.iter().map(|dir| segment_bytes(&RealDisk, dir)).sum();
    let progress = RefCell::new(Progress::of_bytes(Some(total)));
    let read = |bytes| {
        if let Some(progress) = progress.borrow_mut().as_mut() {
            progress.add(bytes);
        }
    };
    let mut owner: Option<(String, i32)> = None;
    let mut homes: BTreeMap<TopicPartition, &PathBuf> = BTreeMap::new();
    for dir in dirs {
        let mut section = Section::new(dir.display().to_string());
        if !dir.exists() {
            section.summary = "not found".to_owned();
            let advice = "a broker would create it empty; unless it is meant to be new, check the \
                          path, the mount and the working directory";
            let place = absolute(dir).display().to_string();
            section.add(Severity::Warning, place, "does not exist", advice);
            sections.push(section);
            continue;
        }
        let checked = check_dir_with(&RealDisk, dir, &read);
        section.summary = summary(&checked);
        // Report free space first: a full disk causes many of the other findings.
        if let Some(space) = RealDisk.space(dir) {
            section.summary.push_str(&format!("; {space}"));
            if let Some((severity, what, advice)) = check_free_space(space, rules) {
                section.add(severity, dir.display().to_string(), what, advice);
            }
        }
        for finding in &checked.findings {
            let (what, advice) = (finding.kind.to_string(), finding.kind.advice());
            section.add(finding.severity, finding.path.display().to_string(), what, advice);
        }
        if let Some(meta) = &checked.meta {
            let wanted = owner
                .get_or_insert_with(|| (meta.cluster_id.clone(), node.unwrap_or(meta.node_id)));
            if *wanted != (meta.cluster_id.clone(), meta.node_id) {
                let place = dir.join("meta.properties").display().to_string();
                let (cluster, node) = wanted;
                let what = format!(
                    "belongs to node {} of cluster {}, not to node {node} of cluster {cluster}",
                    meta.node_id, meta.cluster_id
                );
                let advice = "the log directory or node.id is wrong: the broker will not start";
                section.add(Severity::Error, place, what, advice);
            }
        }
        for partition in &checked.partitions {
            if let Some(other) = homes.insert(partition.clone(), dir) {
                let place = dir.join(partition.dir_name()).display().to_string();
                let what = format!("the partition is also in {}", other.display());
                let advice = "find out which copy is current and move the other one out of the \
                     log directories";
                section.add(Severity::Error, place, what, advice);
            }
        }
        sections.push(section);
    }
    sections
}

fn summary(checked: &CheckReport) -> String {
    let whose = match &checked.meta {
        Some(meta) if meta.cluster_id.is_empty() => format!("Kafka's broker {}, ", meta.node_id),
        Some(meta) => format!("node {} of cluster {}, ", meta.node_id, meta.cluster_id),
        None => String::new(),
    };
    format!(
        "{whose}{} partitions, {} segments, {} batches, {} bytes",
        checked.partitions.len(),
        checked.segments,
        checked.batches,
        checked.bytes
    )
}

#[cfg(test)]
mod tests {
    use ottla_log::storage::DiskSpace;

    use super::*;

    fn meta(node: i32) -> String {
        format!("cluster.id=c\nnode.id={node}\nversion=1\n")
    }

    #[test]
    fn directories_must_belong_together() {
        let root = tempfile::tempdir().expect("a directory");
        let dirs = [root.path().join("a"), root.path().join("b"), root.path().join("none")];
        for (node, dir) in dirs.iter().take(2).enumerate() {
            std::fs::create_dir_all(dir.join("t-0")).expect("a directory");
            let node = i32::try_from(node).expect("small");
            std::fs::write(dir.join("meta.properties"), meta(node)).expect("a file");
        }
        let sections = check(&dirs, None, FreeSpaceConfig::default());
        let errors: Vec<&str> = sections
            .iter()
            .flat_map(|section| &section.findings)
            .filter(|line| line.severity == Severity::Error)
            .map(|line| line.what.as_str())
            .collect();
        assert_eq!(errors.len(), 2, "{errors:?}");
        assert!(errors[0].starts_with("belongs to node 1 of cluster c, not to node 0"));
        assert!(errors[1].starts_with("the partition is also in "));
        assert_eq!(sections[2].findings[0].severity, Severity::Warning);
    }

    #[test]
    fn the_expected_directory_owner_comes_from_the_settings() {
        let root = tempfile::tempdir().expect("a directory");
        std::fs::write(root.path().join("meta.properties"), meta(1)).expect("a file");
        let findings = |node| {
            let sections = check(&[root.path().to_owned()], Some(node), FreeSpaceConfig::default());
            // The free space is that of the machine that runs the test.
            let found = sections[0].findings.iter().filter(|it| !it.what.contains("nearly full"));
            found.map(|line| line.severity).collect::<Vec<_>>()
        };
        assert_eq!(findings(2), [Severity::Error]);
        assert_eq!(findings(1), []);
    }

    #[test]
    fn a_disk_is_full_when_the_broker_says_so() {
        let rules = FreeSpaceConfig { min_free: 64 << 20, reserve: 0 };
        let of = |free| {
            let found = check_free_space(DiskSpace { free, total: 10 << 30 }, rules);
            found.map(|(severity, what, _)| (severity, what))
        };
        assert_eq!(of(1 << 30), None);
        let nearly = "disk nearly full, 104.9 MB of 10.7 GB free".to_owned();
        assert_eq!(of(100 << 20), Some((Severity::Warning, nearly)));
        let full = "disk full, 66.1 MB of 10.7 GB free: writes are rejected".to_owned();
        assert_eq!(of(63 << 20), Some((Severity::Error, full)));
    }
}
