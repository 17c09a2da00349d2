//! Times, durations and sizes in the arguments of `ottla NAME`. Kafka's scripts take only what
//! Kafka's tools take.

use ottla_config::spelling::{self, Unit};
use ottla_inspect::now_ms;

use super::ParsedArgs;
use super::spec::{ClientSettings, Kind, Opt};

/// The placeholder of an option that takes Unix milliseconds.
const TIME: &str = "when";

impl ParsedArgs {
    /// Converts a duration such as `7d` or a size such as `10GB` to the unit of `key`. Returns any
    /// other value unchanged.
    pub(crate) fn setting_value(&self, key: &str, value: &str) -> String {
        if self.is_native() { spelling::setting_value(key, value).into() } else { value.to_owned() }
    }

    /// Converts the value of an option to the unit that its placeholder names, such as `ms` or
    /// `bytes`. Returns any other value unchanged.
    pub(super) fn option_value(&self, option: &Opt, value: &str) -> String {
        let number = match option.value_name {
            _ if !self.is_native() => None,
            _ if option.client_settings == Some(ClientSettings::Inline) => {
                let pair = value.split_once('=');
                pair.map(|(key, value)| format!("{key}={}", self.setting_value(key, value)))
            }
            TIME => spelling::time_ms(value, now_ms()).ok().map(|ms| ms.max(0).to_string()),
            name => Unit::named(name).and_then(|unit| unit.convert(value)),
        };
        number.filter(|number| option.kind.accepts(number)).unwrap_or_else(|| value.to_owned())
    }

    /// Describes the values that an option takes, for error messages.
    pub(super) fn wanted(&self, option: &Opt) -> String {
        let number = option.kind.wanted();
        let name = option.value_name;
        match Unit::named(name).filter(|_| self.is_native() && option.kind != Kind::Text) {
            Some(Unit::Bytes) => format!("{number} of {name}, such as 1000 or 50MB"),
            Some(_) => format!("{number} of {name}, such as 30 or 5m"),
            None => number.to_owned(),
        }
    }
}
