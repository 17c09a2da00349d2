//! Commands that start, find and stop server processes on this machine.

mod connect_access;
pub(super) mod connect_worker;
pub(super) mod daemon;
mod default_http;
pub(super) mod dry_run;
mod ephemeral;
pub(super) mod here;
pub(super) mod logs;
pub(super) mod process;
mod scratch_dir;
pub(super) mod server_start;
pub(super) mod server_stop;
pub(super) mod start;
pub(super) mod status;
pub(super) mod stop;
pub(super) mod zookeeper;
