//! The syntax of config provider placeholders: `${provider:key}` and `${provider:path:key}`.

use crate::definition::Standing;
use crate::settings::definition_of;

/// A placeholder and the text around it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Placeholder<'a> {
    pub(crate) before: &'a str,
    pub(crate) provider: &'a str,
    /// Empty if the placeholder has no path.
    pub(crate) path: &'a str,
    pub(crate) key: &'a str,
    pub(crate) after: &'a str,
}

/// Finds the first placeholder in `text`. As in Kafka's `ConfigTransformer`, `${name}` without a
/// colon is ordinary text, and only the key may contain further colons.
pub(crate) fn find(text: &str) -> Option<Placeholder<'_>> {
    text.match_indices("${").find_map(|(at, opening)| {
        let (before, rest) = text.split_at_checked(at)?;
        let (inside, after) = rest.strip_prefix(opening)?.split_once('}')?;
        let (provider, rest) = inside.split_once(':')?;
        let (path, key) = rest.split_once(':').unwrap_or(("", rest));
        Some(Placeholder { before, provider, path, key, after })
    })
}

/// Whether the value of `key` matters to Ottla, so that an unresolved placeholder is an error.
pub(crate) fn must_resolve(key: &str) -> bool {
    definition_of(key).is_some_and(|(_, definition)| {
        matches!(definition.standing, Standing::Honoured | Standing::Translated)
            || definition.is_unsupported_protection()
    })
}
