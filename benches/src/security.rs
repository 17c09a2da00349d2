//! The security protocol of a benchmark's connections (`--command-config`). A process runs one
//! benchmark at a time, and its actors connect from many threads, so the setting is global.

use std::path::Path;

use ottla_client::Security;
use parking_lot::RwLock;

use crate::error::BenchError;

static CURRENT: RwLock<Option<Security>> = RwLock::new(None);

/// Makes all further connections use the security settings in `file`, or PLAINTEXT without one.
pub(crate) fn configure(file: Option<&Path>) -> Result<(), BenchError> {
    let security = file.map(Security::from_file).transpose();
    *CURRENT.write() = security.map_err(|error| BenchError::options(error.to_string()))?;
    Ok(())
}

pub(crate) fn current() -> Security {
    CURRENT.read().clone().unwrap_or_default()
}
