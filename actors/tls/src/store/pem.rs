//! PEM text (RFC 7468). Unlike in the PEM crates, line breaks do not matter, because a property
//! that is continued over several lines arrives as one line.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;

use super::{Passwords, Store, StoreError};

pub(super) fn read(text: &str, passwords: Passwords<'_>) -> Result<Store, StoreError> {
    let mut store = Store::default();
    let mut blocks = text.split("-----BEGIN ").skip(1).peekable();
    blocks.peek().ok_or(StoreError::Malformed)?;
    for block in blocks {
        let (label, rest) = block.split_once("-----").ok_or(StoreError::Malformed)?;
        let (body, _) = rest.split_once("-----END ").ok_or(StoreError::Malformed)?;
        match (label, passwords.key) {
            ("CERTIFICATE" | "X509 CERTIFICATE", _) => {
                store.add_certificate(&decode(body)?, true)?
            }
            #[cfg(not(feature = "pkcs12"))]
            ("ENCRYPTED PRIVATE KEY", Some(_)) => {
                return Err(super::needs_pkcs12("an encrypted private key"));
            }
            #[cfg(feature = "pkcs12")]
            ("ENCRYPTED PRIVATE KEY", Some(password)) => {
                store.keys.push(super::encryption::decrypt_key(&decode(body)?, password)?);
            }
            (_, Some(_)) if body.contains("DEK-Info:") => {
                let reason = "the private key has OpenSSL's legacy encryption: convert it with \
                              `openssl pkcs8 -topk8 -in OLD -out NEW`";
                return Err(StoreError::Unsupported(reason.to_owned()));
            }
            (_, Some(_)) if label.ends_with("PRIVATE KEY") => store.keys.push(decode(body)?),
            _ => {}
        }
    }
    Ok(store)
}

fn decode(body: &str) -> Result<Vec<u8>, StoreError> {
    // An environment variable often has `\n` written out.
    let compact: String = body.replace("\\n", "").split_whitespace().collect();
    STANDARD.decode(compact).map_err(|_| StoreError::Malformed)
}

/// Encodes one block.
pub(crate) fn write(label: &str, bytes: &[u8]) -> String {
    const LINE_BYTES: usize = 48;
    let lines: String = bytes.chunks(LINE_BYTES).map(|line| STANDARD.encode(line) + "\n").collect();
    format!("-----BEGIN {label}-----\n{lines}-----END {label}-----\n")
}
