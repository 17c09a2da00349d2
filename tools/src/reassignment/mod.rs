//! Reassignment files and throttles, shared by `reassign-partitions` and `cluster`.

pub(crate) mod command_rate;
mod legacy_throttle;
pub(crate) mod log_dir_moves;
pub(crate) mod placement_file;
pub(crate) mod throttles;
