//! The notice for a size limit that a topic will exceed.

use ottla_client::Admin;
use ottla_inspect::space::size_limit_notice;

use super::ParsedArgs;

/// Warns if the `changed` settings have left `retention.bytes` below the topic's segment size.
pub(crate) async fn warn_of_size_limit(
    admin: &Admin,
    given: &ParsedArgs,
    topic: &str,
    changed: impl Iterator<Item = &String>,
) {
    let changed = Vec::from_iter(changed.map(String::as_str));
    if given.is_native()
        && let Some(notice) = size_limit_notice(admin, topic, &changed).await
    {
        eprintln!("WARN {notice}");
    }
}
