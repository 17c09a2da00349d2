//! Where a broker serves HTTP, for commands that have only a Kafka client's settings.

use serde::{Deserialize, Serialize};

/// A broker's HTTP listener as one client sees it. Any client may ask for it.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct HttpReport {
    /// The listener's URL, unless it is off or cannot be reached from the client's machine.
    pub url: Option<String>,
    /// Whether the client may read the schema registry's topic, and so needs no HTTP for that.
    pub may_read_schemas: bool,
    /// The same for writing.
    pub may_write_schemas: bool,
}

impl HttpReport {
    /// The tagged field of DescribeCluster that carries the report, as JSON.
    pub const TAG: i32 = 1_080;
}
