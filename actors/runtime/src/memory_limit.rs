//! The memory limit of this process, which the default budgets follow.

use std::fs;
use std::path::Path;
use std::sync::LazyLock;

use rustix::process::{Resource, getrlimit};

/// The lowest of the cgroups' limits and `RLIMIT_DATA`, in bytes, at first use.
static LIMIT: LazyLock<Option<usize>> = LazyLock::new(|| {
    let own = fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
    let cgroup = cgroup_limit(&own, |path| fs::read_to_string(path).ok());
    cgroup.into_iter().chain(getrlimit(Resource::Data).current).min()?.try_into().ok()
});

/// Lowers a budget of `bytes` to the memory limit of the process divided by `divisor`.
#[must_use]
pub fn fit_memory_limit(bytes: usize, divisor: usize) -> usize {
    LIMIT.map_or(bytes, |limit| bytes.min(limit / divisor))
}

/// The lowest limit of the cgroups in `own`, the text of `/proc/self/cgroup`, and their ancestors.
fn cgroup_limit(own: &str, read: impl Fn(&Path) -> Option<String>) -> Option<u64> {
    let limits = own.lines().filter_map(|line| {
        let (controllers, group) = line.split_once(':')?.1.split_once(":/")?;
        let (root, file) = match controllers {
            "" => ("/sys/fs/cgroup", "memory.max"),
            "memory" => ("/sys/fs/cgroup/memory", "memory.limit_in_bytes"),
            _ => return None,
        };
        let files = Path::new(group).ancestors().map(|it| Path::new(root).join(it).join(file));
        files.filter_map(|file| read(&file)?.trim().parse::<u64>().ok()).min()
    });
    limits.min()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lowest_limit_counts_in_both_cgroup_versions() {
        let files = |path: &Path| match path.to_str()? {
            "/sys/fs/cgroup/pod/broker/memory.max" => Some("max\n".to_owned()),
            "/sys/fs/cgroup/pod/memory.max" => Some("1000\n".to_owned()),
            "/sys/fs/cgroup/memory.max" => Some("3000\n".to_owned()),
            "/sys/fs/cgroup/memory/memory.limit_in_bytes" => Some("2000\n".to_owned()),
            _ => None,
        };
        assert_eq!(cgroup_limit("0::/pod/broker\n", files), Some(1000));
        assert_eq!(cgroup_limit("0::/\n", files), Some(3000));
        assert_eq!(cgroup_limit("4:memory:/docker/1\n1:cpu:/pod\n", files), Some(2000));
        assert_eq!(cgroup_limit("1:cpu:/pod\n", files), None);
    }
}
