//! Starts the brokers of an archive, on request after killing them while they migrate it.

use std::path::Path;
use std::time::Duration;

use ottla_integration::cluster::free_ports;
use ottla_integration::{ChildProcess, OttlaCluster, OttlaOptions, OttlaProcess, wait_for};
use ottla_metadata::MetadataLevel;

use crate::features::metadata_level;

const LIMIT: Duration = Duration::from_secs(120);

/// What precedes the start whose result is checked.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Start {
    Plain,
    /// Kills at each step, until the metadata level is the latest.
    AfterKills,
}

impl Start {
    pub(super) fn broker(self, options: OttlaOptions, data: &Path) -> OttlaProcess {
        let options = with_sasl_listener(options.data_dir(data));
        self.kill_repeatedly(std::slice::from_ref(&options), data);
        options.start()
    }

    /// Starts the nodes whose data is in `node-1` to `node-3` of `dir`.
    pub(super) fn cluster(self, options: &OttlaOptions, dir: &Path) -> OttlaCluster {
        let nodes = Vec::from_iter(voters(options, dir).into_iter().map(with_sasl_listener));
        self.kill_repeatedly(&nodes, &dir.join("node-1"));
        OttlaCluster::start_voters(&nodes)
    }

    fn kill_repeatedly(self, nodes: &[OttlaOptions], first_data: &Path) {
        if self == Self::Plain {
            return;
        }
        // Every start writes some metadata, so each gets one write more than the one before it.
        for allowed_writes in 1.. {
            let metadata = first_data.join("__cluster_metadata-0");
            let (mut bytes, mut writes) = (log_bytes(&metadata), 0);
            let is_migrated = run_until(nodes, |port| {
                let before = std::mem::replace(&mut bytes, log_bytes(&metadata));
                writes += u32::from(bytes != before);
                if writes == allowed_writes {
                    return Some(false);
                }
                let level = metadata_level(&format!("127.0.0.1:{}", port?));
                (level == MetadataLevel::LATEST.to_string()).then_some(true)
            });
            if is_migrated {
                break;
            }
        }
    }
}

/// Adds a listener if the options name SASL mechanisms.
fn with_sasl_listener(node: OttlaOptions) -> OttlaOptions {
    if node.get("sasl.enabled.mechanisms").is_none() {
        return node;
    }
    let listener = |protocol: &str| format!("{protocol}://127.0.0.1:{}", free_ports(1)[0]);
    let others = node.get("listeners").map_or_else(|| listener("PLAINTEXT"), str::to_owned);
    node.set("listeners", format!("{others},{}", listener("SASL_PLAINTEXT")))
}

/// The options of the three voters whose data is in `dir`.
pub(super) fn voters(options: &OttlaOptions, dir: &Path) -> Vec<OttlaOptions> {
    let data = |id: u32| dir.join(format!("node-{id}"));
    OttlaCluster::as_voters(&[1, 2, 3].map(|id| options.clone().data_dir(data(id))))
}

/// Runs the nodes until `check` has a result, and kills them. It gets the first node's port once
/// that node is ready.
fn run_until<T>(nodes: &[OttlaOptions], mut check: impl FnMut(Option<u16>) -> Option<T>) -> T {
    let dirs = Vec::from_iter(nodes.iter().map(|_| tempfile::tempdir().expect("a directory")));
    let mut children =
        Vec::from_iter(nodes.iter().zip(&dirs).map(|(it, dir)| it.spawn(dir.path())));
    let result = wait_for("the next step of the migration", LIMIT, || {
        children.iter_mut().for_each(|it| assert_eq!(it.exit_status(), None));
        check(OttlaOptions::ready_port(dirs[0].path()))
    });
    children.iter_mut().for_each(ChildProcess::kill);
    result
}

/// The size of the segments of a log.
fn log_bytes(dir: &Path) -> u64 {
    let files = std::fs::read_dir(dir).into_iter().flatten().flatten();
    let segments = files.filter(|it| it.path().extension().is_some_and(|it| it == "log"));
    segments.filter_map(|it| Some(it.metadata().ok()?.len())).sum()
}
