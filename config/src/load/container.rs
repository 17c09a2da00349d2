//! The files and volumes that Compose files mount for Kafka's container images.

use std::path::{Path, PathBuf};

use super::bitnami;
use super::implied::{Implied, variable};
use crate::files::unescape;
use crate::layers::Source;

/// The variable that is `true` in Ottla's own image. It is not a setting.
pub(super) const IMAGE_MARKER: &str = "OTTLA_IN_IMAGE";

/// Where Apache's and Confluent's images look for the files of [`SECRET_FILES`].
const SECRETS: &str = "etc/kafka/secrets";

/// The variables that name a store or a file with a password, each with the key that it sets.
const SECRET_FILES: [(&str, &str); 5] = [
    ("KAFKA_SSL_KEYSTORE_FILENAME", "ssl.keystore.location"),
    ("KAFKA_SSL_KEYSTORE_CREDENTIALS", "ssl.keystore.password"),
    ("KAFKA_SSL_KEY_CREDENTIALS", "ssl.key.password"),
    ("KAFKA_SSL_TRUSTSTORE_FILENAME", "ssl.truststore.location"),
    ("KAFKA_SSL_TRUSTSTORE_CREDENTIALS", "ssl.truststore.password"),
];

/// The default log directories of Confluent's and Bitnami's images, each after the highest
/// directory at which a volume is mounted for it.
const VOLUMES: [(&str, &str); 2] =
    [("/var/lib/kafka", "/var/lib/kafka/data"), ("/bitnami", "/bitnami/kafka/data")];

pub(super) fn names_secret_file(variable: &str) -> bool {
    SECRET_FILES.iter().any(|(name, _)| *name == variable)
}

/// Whether these are the environment variables of a process in Ottla's container image.
#[must_use]
pub fn is_ottla_image(variables: &[(String, String)]) -> bool {
    variable(variables, IMAGE_MARKER) == Some("true")
}

/// Whether the broker runs in Ottla's image, or a variable sets its listeners as in other images.
fn is_container(variables: &[(String, String)]) -> bool {
    is_ottla_image(variables)
        || variables
            .iter()
            .any(|(name, _)| name.starts_with("KAFKA_") && name.ends_with("_LISTENERS"))
}

/// The property file that is mounted for Apache's or Bitnami's image, if there is one.
pub(super) fn mounted_file(variables: &[(String, String)], root: &Path) -> Option<PathBuf> {
    is_container(variables).then_some(())?;
    let apache = Some(root.join("mnt/shared/config/server.properties")).filter(|it| it.is_file());
    apache.or_else(|| bitnami::mounted(variables, root, "server.properties"))
}

pub(super) fn apply_secret_files(implied: &mut Implied<'_>) {
    if implied.tls_listeners().is_empty() {
        return;
    }
    for (variable, key) in SECRET_FILES {
        let name = implied.variable(variable).filter(|_| !implied.is_overridden(key));
        let Some(path) = name.map(|name| implied.root.join(SECRETS).join(name)) else { continue };
        if key.ends_with(".location") {
            implied.set(key, &path.to_string_lossy(), variable);
        } else if let Some(password) = implied.read(&path, variable) {
            implied.set(key, &unescape(&password), variable);
        }
    }
}

/// Refuses a new log directory if the data belongs somewhere else. `file` is the property file.
pub(super) fn check_log_dirs(implied: &mut Implied<'_>, file: &Source) {
    let is_used = |list: &str| {
        list.split(',').any(|dir| Path::new(dir.trim()).join("meta.properties").exists())
    };
    let key = if implied.has("log.dirs") { "log.dirs" } else { "log.dir" };
    let dirs = implied.explicit.text(key).unwrap_or_default();
    if implied.explicit.place(key).is_some_and(|place| place.contains(bitnami::PREFIX)) {
        // Releases that ignored Bitnami's variables kept their data where the other layers say.
        let lower = Source::merge([Source::defaults(), file.clone()]);
        let former = lower.get("log.dirs").or_else(|| lower.get("log.dir"));
        if let Some((former, _)) = former.filter(|it| is_used(it.0) && !is_used(dirs)) {
            let reason = format!(
                "this broker's data is in {former}: move it, or set KAFKA_LOG_DIRS={former}"
            );
            implied.refuse(key, dirs, reason);
        }
    } else if !implied.has(key) && is_container(implied.variables) && !is_used(dirs) {
        let mounts = std::fs::read_to_string(implied.root.join("proc/self/mounts"));
        for point in mounts.unwrap_or_default().lines().filter_map(|it| it.split(' ').nth(1)) {
            let serves = |(top, dir): &(&str, &str)| {
                Path::new(point).starts_with(top) && Path::new(dir).starts_with(point)
            };
            if let Some((_, dir)) = VOLUMES.into_iter().find(serves) {
                let reason = format!(
                    "the records would not be stored on the volume at {point}: set \
                     KAFKA_LOG_DIRS={dir}"
                );
                implied.refuse("KAFKA_LOG_DIRS", "null", reason);
            }
        }
    }
}
