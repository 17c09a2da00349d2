//! Shared notices that explain why a Kafka key has no effect in Ottla. The word "yet" marks a
//! missing feature: `Notice::not_needed` tests for it.

pub(super) const NO_KERBEROS: &str = "no effect yet; Kerberos (GSSAPI) is not supported.";
pub(super) const NO_ASSERTIONS: &str =
    "no effect yet; tokens are requested with a client secret, not with an assertion.";
pub(super) const NO_SCOPES: &str = "no effect; rights come from ACLs, not from a token's scope.";
pub(super) const OWN_TOKEN_TIMING: &str =
    "no effect; a token is requested when a login needs one, within the connection's timeout.";
pub(super) const BUILT_IN_TIERING: &str =
    "no effect; tiered storage is built in, and uses the bucket at ottla.remote.url.";
pub(super) const ONE_BROKER: &str = "no effect yet; Ottla's brokers do not use it in a cluster.";
pub(super) const ONE_VOTER: &str =
    "no effect; controllers need only their addresses and a listener.";
pub(super) const NO_REPORTERS: &str = "no effect yet; metrics reporters are not supported.";
pub(super) const OWN_SNAPSHOTS: &str =
    "no effect; Ottla snapshots the metadata log on its own schedule.";
pub(crate) const NO_JAVA: &str = "no effect; Ottla runs no Java classes.";
pub(super) const ONE_THREAD_A_CORE: &str =
    "no effect; Ottla runs one thread per core, see ottla.cores.";
pub(super) const NO_WARM_UP: &str = "no effect; as in Kafka 4.4, no warm-up tasks are assigned.";
pub(super) const TWO_MOVES: &str = "no effect; two replicas are copied at a time.";
pub(super) const NO_SAMPLES: &str =
    "no effect; the limit is enforced continuously, without sampling.";
pub(super) const NO_TOKENS: &str = "no effect yet; delegation tokens are not supported.";
pub(super) const NOTHING_TO_SWEEP: &str = "no effect; completed requests leave nothing to purge.";
pub(super) const FINISHED: &str = "no effect; only stable versions are offered.";
pub(super) const GROWING_FILES: &str = "no effect yet; segment files grow as they are written.";
pub(super) const ONE_LZ4_LEVEL: &str = "no effect; Ottla has a single lz4 compression level.";
