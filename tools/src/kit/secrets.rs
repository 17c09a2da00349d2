//! Keeps passwords and keys on a command line out of the error messages that quote it.

/// Parts of the names of settings that hold secrets.
const MARKERS: [&str; 6] = ["password", "passphrase", "jaas", "secret", "scram-", "keystore.key"];

/// Whether `text` sets a value that may be a secret.
pub(crate) fn may_set_secret(text: &str) -> bool {
    let names = text.rsplit_once('=').map(|(names, _)| names.to_ascii_lowercase());
    names.is_some_and(|names| MARKERS.iter().any(|marker| names.contains(marker)))
}

/// `word`, or a placeholder if it may hold a secret.
pub(crate) fn shown(word: &str) -> &str {
    if may_set_secret(word) { "[hidden]" } else { word }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_words_that_set_a_secret_are_hidden() {
        for word in ["a=1,ssl.key.password=x", "--add-config=SCRAM-SHA-256=[pasword=x]"] {
            assert_eq!(shown(word), "[hidden]");
        }
        for word in ["retention.ms=1", "--topic=secrets", "ssl.key.password"] {
            assert_eq!(shown(word), word);
        }
    }
}
