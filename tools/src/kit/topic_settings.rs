//! Conveniences for the commands that change topic settings.

use super::{ParsedArgs, times};

impl ParsedArgs {
    /// Converts a duration such as `7d` to milliseconds, if `key` takes milliseconds and the
    /// command runs as `ottla NAME`. Returns any other value unchanged.
    pub(crate) fn setting_value(&self, key: &str, value: &str) -> String {
        let ms = times::age_ms(value).filter(|_| self.is_native() && key.ends_with(".ms"));
        ms.map_or_else(|| value.to_owned(), |ms| ms.to_string())
    }
}
