//! Finds the secrets among a connector's settings, to mask them in responses and messages and to
//! encrypt them in the config topic.

use std::ops::Range;
use std::sync::LazyLock;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use regex::Regex;
use ring::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use ring::rand::{SecureRandom, SystemRandom};

use crate::allowed::PLACEHOLDER;
use crate::setting::Kind;
use crate::{Config, Problem, Properties, Setting};

/// The setting that holds the encryption key.
pub const SECRET_KEY: &str = "ottla.connect.secret";
const MASK: &str = "********";

static SECRET_NAME: LazyLock<Regex> = LazyLock::new(|| {
    let pattern = concat!(
        r"(?i)passw|passphrase|secret|token$|credentials$|jaas\.config|user\.info|",
        r"(api|access|private|keystore)[._-]?key$|key\.pem$"
    );
    Regex::new(pattern).expect("a valid pattern")
});

/// The password before a URL's host, or a secret among its parameters.
static IN_URL: LazyLock<Regex> = LazyLock::new(|| {
    let pattern = concat!(
        r"(?i)://[^:/]*:((?:[^/].*?)??[^/?]*)@|",
        r"(?:^|[?&; ])[\w-]*(?:password|secret|token|key|code|sig|signature) *= *([^&]+)"
    );
    Regex::new(pattern).expect("a valid pattern")
});

/// The path of the HTTP sink's URL, in which webhooks have their token.
fn webhook_path(key: &str, url: &str) -> Option<Range<usize>> {
    let host = url.find("://").filter(|_| matches!(key, "http.api.url" | "http.url"))? + 3;
    let end = url.find('?').unwrap_or(url.len());
    Some(host + url.get(host..end)?.find('/')? + 1..end)
}

/// Whether only a URL's path is masked. Most paths are no secret, so one needs no encryption key.
pub(crate) fn is_only_path_masked(key: &str, value: &str) -> bool {
    webhook_path(key, value).is_some() && !IN_URL.is_match(value)
}

/// Where `value` is secret. A placeholder is not.
fn secret_parts(settings: &[Setting], key: &str, value: &str) -> Vec<Range<usize>> {
    let is_password = settings.iter().any(|it| it.kind == Kind::Password && it.is_called(key));
    let mut parts = Vec::new();
    if is_password || SECRET_NAME.is_match(key) {
        parts.push(0..value.len());
    } else {
        parts.extend(webhook_path(key, value));
        // Parameters are also searched alone, because an `@` in one looks like the end of a login.
        for start in [Some(0), value.find('?')].into_iter().flatten() {
            let found =
                IN_URL.captures_iter(&value[start..]).filter_map(|it| it.get(1).or(it.get(2)));
            parts.extend(found.map(|it| start + it.start()..start + it.end()));
        }
    }
    parts.retain(|part| !PLACEHOLDER.replace_all(&value[part.clone()], "").is_empty());
    parts.sort_by_key(|part| part.start);
    parts
}

/// The settings with masks in place of their secrets.
pub(crate) fn masked(settings: &[Setting], properties: &Properties) -> Properties {
    let mask = |key: &str, value: &str| {
        let (mut shown, mut end) = (String::new(), 0);
        for part in secret_parts(settings, key, value) {
            shown.extend(value.get(end..part.start).map(|before| format!("{before}{MASK}")));
            end = end.max(part.end);
        }
        shown + &value[end..]
    };
    properties.iter().map(|(key, value)| (key.clone(), mask(key, value))).collect()
}

/// The secrets themselves.
pub(crate) fn secrets(settings: &[Setting], properties: &Properties) -> Vec<String> {
    let of = |(key, value): (&String, &String)| {
        Vec::from_iter(
            secret_parts(settings, key, value).into_iter().map(|it| value[it].to_owned()),
        )
    };
    properties.iter().flat_map(of).collect()
}

/// Puts the `stored` secrets back into values that were sent as they had been `shown`.
pub(crate) fn unmask(
    properties: &mut Properties,
    shown: &Properties,
    stored: &Properties,
) -> Result<(), Problem> {
    // Otherwise whoever may change a connector could have its password sent to their own server.
    let names_server = |key: &&String| {
        key.ends_with(".port") || ["host", "url", "ssl"].iter().any(|it| key.contains(it))
    };
    let mut keys = properties.keys().chain(shown.keys()).filter(names_server);
    let is_same_server = keys.all(|key| properties.get(key) == shown.get(key));
    for (key, value) in properties.iter_mut().filter(|(_, value)| value.contains(MASK)) {
        let original = stored.get(key).filter(|_| is_same_server && shown.get(key) == Some(value));
        let problem =
            || Problem::new(key, "give the secret itself: the server or the value is new");
        value.clone_from(original.ok_or_else(problem)?);
    }
    Ok(())
}

impl Config {
    /// Masks the connector's secrets in a message. A short one counts only as a whole word.
    pub(crate) fn scrub(&self, message: &dyn std::fmt::Display) -> String {
        let secrets = self.secrets.iter().map(|it| it.trim()).filter(|it| !it.is_empty());
        secrets.fold(message.to_string(), |text, secret| {
            let (mut scrubbed, mut end) = (String::new(), 0);
            for (at, _) in text.match_indices(secret) {
                let is_within_word = text[..at].ends_with(char::is_alphanumeric)
                    || text[at + secret.len()..].starts_with(char::is_alphanumeric);
                if secret.len() > 8 || !is_within_word {
                    scrubbed.extend([&text[end..at], MASK]);
                    end = at + secret.len();
                }
            }
            scrubbed + &text[end..]
        })
    }
}

fn random<const N: usize>() -> [u8; N] {
    let mut bytes = [0; N];
    SystemRandom::new().fill(&mut bytes).expect("the system provides random bytes");
    bytes
}

/// A random value for [`SECRET_KEY`].
#[must_use]
pub fn new_secret_key() -> String {
    BASE64_STANDARD.encode(random::<33>())
}

fn cipher(key: &str) -> LessSafeKey {
    let digest = ring::digest::digest(&ring::digest::SHA256, key.as_bytes());
    LessSafeKey::new(UnboundKey::new(&AES_256_GCM, digest.as_ref()).expect("a key of 256 bits"))
}

fn json(properties: &Properties) -> Vec<u8> {
    serde_json::json!(properties).to_string().into_bytes()
}

/// Encrypts all settings together, so that a password cannot be combined with another host.
pub(crate) fn encrypt(key: &str, properties: &Properties) -> String {
    let (nonce, mut text) = (random::<NONCE_LEN>(), json(properties));
    cipher(key)
        .seal_in_place_append_tag(Nonce::assume_unique_for_key(nonce), Aad::empty(), &mut text)
        .expect("settings are below the cipher's size limit");
    BASE64_STANDARD.encode([&nonce[..], &text].concat())
}

/// The reverse of [`encrypt`]; `None` with another key.
pub(crate) fn decrypt(key: &str, encrypted: &str) -> Option<Properties> {
    let mut bytes = BASE64_STANDARD.decode(encrypted).ok()?;
    let (nonce, text) = bytes.split_first_chunk_mut()?;
    let text = cipher(key).open_in_place(Nonce::assume_unique_for_key(*nonce), Aad::empty(), text);
    serde_json::from_slice(text.ok()?).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn secrets_are_masked_and_come_back_only_into_the_same_value() {
        for (key, value, expected) in [
            ("database.password", "tea", "#"),
            ("pin", "tea", "#"),
            ("database.password", "${env:A}", "${env:A}"),
            ("url", "postgres://ann:t@ea@db:1/shop", "postgres://ann:#@db:1/shop"),
            ("url", "postgres://ann@x:t/e?a@db/shop", "postgres://ann@x:#@db/shop"),
            ("url", "jdbc:x://db:1/a?password=t;a&ssl=1", "jdbc:x://db:1/a?password=#&ssl=1"),
            ("url", "jdbc:x://db:1/a?password=t@a&ssl=1", "jdbc:x://db:#&ssl=1"),
            ("url", "host=db password='t a'", "host=db password=#"),
            ("http.url", "https://chat/hooks/tea?b=c&token=d", "https://chat/#?b=c&token=#"),
            ("http.api.url", "https://chat/?b=/c", "https://chat/?b=/c"),
            ("url", "http://db:80/a?b=c", "http://db:80/a?b=c"),
        ] {
            let stored = Properties::from([(key.to_owned(), value.to_owned())]);
            let shown = masked(&[Setting::password("pin", "")], &stored);
            assert_eq!(shown[key], expected.replace('#', MASK));
            let mut sent = shown.clone();
            unmask(&mut sent, &shown, &stored).unwrap();
            assert_eq!(sent, stored);
            sent.insert(key.to_owned(), format!("http://ann:{MASK}@other"));
            assert!(unmask(&mut sent, &shown, &stored).is_err());
            assert_eq!(decrypt("other", &encrypt("key", &stored)), None);
            assert_eq!(decrypt("key", &encrypt("key", &stored)), Some(stored));
        }
    }
}
