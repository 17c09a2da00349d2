//! What a broker tells `doctor` and the console about itself.
//!
//! Kafka has no requests for these reports. A client asks with a tagged field, which other brokers
//! ignore, and the report comes back in the same field of the response.

mod actors;
mod backup;
mod balancer;
mod cleaner;
mod clients;
mod damage;
mod health;
mod hidden;
mod http;
mod settings;
mod topic_recovery;

pub use actors::{ActorReport, ReportedActor, ReportedExit, ReportedKind};
pub use backup::{
    BackupProgress, BackupReport, BackupRequest, BackupTicket, ReportedPoint, ReportedStall,
    TakeoverReport,
};
pub use balancer::{BalancerReport, ReportedMove, ReportedObstacle};
pub use cleaner::{CleanerReport, ReportedFailure};
pub use clients::{ClientIdentity, ClientReport, ReportedClient};
pub use damage::{DamageReport, ReportedDamage};
pub use health::{
    HealthRequest, ProblemKind, ProblemSeverity, ReportedLog, ReportedProblem, ReportedSpace,
};
pub use hidden::{HiddenPartition, HiddenReport, HiddenTopic};
pub use http::HttpReport;
pub use settings::{SettingNotice, SettingsReport};
pub use topic_recovery::{RecoveryOptions, RecoveryReport, RecoveryRequest, RecoveryState};
