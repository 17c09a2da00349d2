//! The fields of an X.509 certificate that Ottla reports or matches. Unlike `webpki`, which checks
//! chains, `x509-parser` also reads version 1.

use std::fmt::Write;
use std::net::IpAddr;

use time::OffsetDateTime;
use x509_parser::asn1_rs::{Any, Tag, ToDer};
use x509_parser::extensions::GeneralName;
use x509_parser::oid_registry::OID_X509_EXT_SUBJECT_ALT_NAME;
use x509_parser::x509::{AttributeTypeAndValue, RelativeDistinguishedName, X509Name, X509Version};

/// The attribute types that RFC 2253 writes by name.
const KEYWORDS: [(&str, &str); 9] = [
    ("2.5.4.3", "CN"),
    ("2.5.4.6", "C"),
    ("2.5.4.7", "L"),
    ("2.5.4.8", "ST"),
    ("2.5.4.9", "STREET"),
    ("2.5.4.10", "O"),
    ("2.5.4.11", "OU"),
    ("0.9.2342.19200300.100.1.1", "UID"),
    ("0.9.2342.19200300.100.1.25", "DC"),
];

/// A parsed certificate.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Certificate {
    /// The subject as RFC 2253 and Java write it, which is Kafka's default user name.
    pub subject: String,
    /// The issuer, in the same form.
    pub issuer: String,
    /// The start of validity, in seconds since the Unix epoch.
    pub not_before: i64,
    /// The end of validity, in seconds since the Unix epoch.
    pub not_after: i64,
    dns_names: Vec<String>,
    addresses: Vec<IpAddr>,
    common_name: Option<String>,
    /// The encoded alternative names, of all types.
    raw_alternative_names: Vec<u8>,
    /// Whether the extended key usage rules out a server, and a client.
    pub(crate) excludes_server: bool,
    pub(crate) excludes_client: bool,
    pub(crate) is_version_1: bool,
    /// Whether the certificate may sign others: it says so, or is a root of version 1.
    pub(crate) is_authority: bool,
    pub(crate) der: Vec<u8>,
    /// The encoded subject, with its tag.
    pub(crate) raw_subject: Vec<u8>,
    pub(crate) raw_issuer: Vec<u8>,
    /// The encoded `SubjectPublicKeyInfo`.
    pub(crate) public_key: Vec<u8>,
}

impl Certificate {
    /// Parses a certificate in DER; `None` if it is malformed.
    pub(crate) fn parse(bytes: &[u8]) -> Option<Self> {
        let ([], parsed) = x509_parser::parse_x509_certificate(bytes).ok()? else { return None };
        let (subject, issuer) = (parsed.subject(), parsed.issuer());
        let is_version_1 = parsed.version() == X509Version::V1 && parsed.extensions().is_empty();
        let mut certificate = Self {
            subject: rfc_2253(subject)?,
            issuer: rfc_2253(issuer)?,
            not_before: parsed.validity().not_before.timestamp(),
            not_after: parsed.validity().not_after.timestamp(),
            // The last one is the most specific.
            common_name: subject.iter_common_name().last().and_then(|it| text(it.attr_value())),
            is_version_1,
            is_authority: parsed.is_ca() || (is_version_1 && subject.as_raw() == issuer.as_raw()),
            der: bytes.to_vec(),
            raw_subject: subject.as_raw().to_vec(),
            raw_issuer: issuer.as_raw().to_vec(),
            public_key: parsed.public_key().raw.to_vec(),
            ..Self::default()
        };
        if let Ok(Some(usage)) = parsed.extended_key_usage()
            && !usage.value.any
        {
            certificate.excludes_server = !usage.value.server_auth;
            certificate.excludes_client = !usage.value.client_auth;
        }
        if let Some(names) = parsed.get_extension_unique(&OID_X509_EXT_SUBJECT_ALT_NAME).ok()? {
            certificate.raw_alternative_names = names.value.to_vec();
        }
        let names = parsed.subject_alternative_name().ok()?;
        for name in names.iter().flat_map(|names| &names.value.general_names) {
            match name {
                GeneralName::DNSName(name) => certificate.dns_names.push((*name).to_owned()),
                GeneralName::IPAddress(bytes) => certificate.addresses.extend(address(bytes)),
                _ => {}
            }
        }
        Some(certificate)
    }

    /// Whether both certificates have the same subject and alternative names, and have some name.
    pub(crate) fn has_names_of(&self, other: &Self) -> bool {
        self.subject == other.subject
            && self.raw_alternative_names == other.raw_alternative_names
            && !(self.subject.is_empty() && self.raw_alternative_names.is_empty())
    }

    /// The host names that the certificate is valid for. As in Java, the common name counts if
    /// there is no DNS name among the alternative names.
    fn host_names(&self) -> impl Iterator<Item = &String> {
        self.dns_names.iter().chain(self.common_name.iter().filter(|_| self.dns_names.is_empty()))
    }

    /// The subject alternative names: host names, then IP addresses.
    #[must_use]
    pub fn alternative_names(&self) -> Vec<String> {
        let addresses = self.addresses.iter().map(ToString::to_string);
        self.dns_names.iter().cloned().chain(addresses).collect()
    }

    /// Checks that the certificate is valid for a host name or IP address (RFC 6125).
    ///
    /// # Errors
    /// A sentence that lists the names for which it is valid.
    pub fn check_host(&self, host: &str) -> Result<(), String> {
        let is_covered = match host.parse::<IpAddr>() {
            Ok(address) => self.addresses.contains(&address),
            Err(_) => self.host_names().any(|name| matches_host(name, host)),
        };
        if is_covered {
            return Ok(());
        }
        let names = self.host_names().map(|name| format!("DNS:{name}"));
        let addresses = self.addresses.iter().map(|address| format!("IP:{address}"));
        let names: Vec<_> = names.chain(addresses).collect();
        let names = if names.is_empty() { "no host".to_owned() } else { names.join(", ") };
        Err(format!("the certificate {} is valid for {names}, not for {host}", self.subject))
    }

    /// Checks that the certificate is valid at `now`, in seconds since the Unix epoch.
    ///
    /// # Errors
    /// A sentence with the date and what to do.
    pub fn check_dates(&self, now: i64) -> Result<(), String> {
        let subject = &self.subject;
        if now > self.not_after {
            let end = date(self.not_after);
            Err(format!("the certificate {subject} expired on {end}: renew it"))
        } else if now < self.not_before {
            let start = date(self.not_before);
            Err(format!("the certificate {subject} is not valid before {start}: check the clocks"))
        } else {
            Ok(())
        }
    }
}

/// The UTC date of a time in seconds since the Unix epoch, as `2026-01-31`.
#[must_use]
pub fn date(seconds: i64) -> String {
    let time = OffsetDateTime::from_unix_timestamp(seconds);
    time.map_or_else(|_| seconds.to_string(), |time| time.date().to_string())
}

fn address(bytes: &[u8]) -> Option<IpAddr> {
    let short = <[u8; 4]>::try_from(bytes).map(IpAddr::from);
    short.or_else(|_| <[u8; 16]>::try_from(bytes).map(IpAddr::from)).ok()
}

/// A wildcard stands for exactly the first label.
fn matches_host(name: &str, host: &str) -> bool {
    let host = host.strip_suffix('.').unwrap_or(host);
    match (name.strip_prefix("*."), host.split_once('.')) {
        (Some(domain), Some((label, rest))) => {
            !label.is_empty() && domain.eq_ignore_ascii_case(rest)
        }
        _ => name.eq_ignore_ascii_case(host),
    }
}

/// Writes a distinguished name as Java's `X500Principal.getName` does, last part first. ACLs name
/// users in this form, and no crate writes it exactly: they differ in order, keywords or escapes.
fn rfc_2253(name: &X509Name<'_>) -> Option<String> {
    let part = |part: &RelativeDistinguishedName<'_>| {
        Some(part.iter().map(attribute).collect::<Option<Vec<_>>>()?.join("+"))
    };
    let mut parts = name.iter().map(part).collect::<Option<Vec<_>>>()?;
    parts.reverse();
    Some(parts.join(","))
}

fn attribute(attribute: &AttributeTypeAndValue<'_>) -> Option<String> {
    let (id, value) = (attribute.attr_type().to_id_string(), attribute.attr_value());
    let keyword = KEYWORDS.iter().find(|(known, _)| *known == id).map(|(_, keyword)| *keyword);
    if let Some((keyword, text)) = keyword.zip(text(value)) {
        return Some(format!("{keyword}={}", escape(&text)));
    }
    let mut written = format!("{}=#", keyword.unwrap_or(&id));
    value.to_der_vec().ok()?.iter().try_for_each(|byte| write!(written, "{byte:02x}")).ok()?;
    Some(written)
}

/// Decodes one of ASN.1's string types. Like Java, it tolerates characters that the type forbids.
fn text(value: &Any<'_>) -> Option<String> {
    match value.tag() {
        Tag::Utf8String | Tag::PrintableString | Tag::Ia5String | Tag::GeneralString => {
            String::from_utf8(value.data.to_vec()).ok()
        }
        Tag::TeletexString => Some(value.data.iter().copied().map(char::from).collect()),
        Tag::BmpString => Some(value.clone().bmpstring().ok()?.string()),
        _ => None,
    }
}

fn escape(text: &str) -> String {
    let start = text.len() - text.trim_start_matches([' ', '\r']).len();
    let end = text.trim_end_matches([' ', '\r']).len();
    let mut escaped = String::with_capacity(text.len());
    for (at, character) in text.char_indices() {
        if character == '\0' {
            escaped.push_str("\\00");
            continue;
        }
        if at < start || at >= end || ",=+<>#;\"\\".contains(character) {
            escaped.push('\\');
        }
        escaped.push(character);
    }
    escaped
}

#[cfg(test)]
mod tests {
    use crate::testing::{certificate, fixture};

    #[test]
    fn the_subject_is_written_as_java_writes_it() {
        let expected = String::from_utf8(fixture("subject.txt")).unwrap();
        assert_eq!(certificate("subject.crt").subject, expected.trim_end());
    }

    #[test]
    fn hosts_match_alternative_names_and_wildcards() {
        let server = certificate("server.crt");
        for host in ["localhost", "LOCALHOST.", "127.0.0.1", "a.kafka.test"] {
            assert_eq!(server.check_host(host), Ok(()), "{host}");
        }
        // `server` is the common name, which does not count beside DNS names.
        for host in ["server", "kafka.test", ".kafka.test", "a.b.kafka.test", "127.0.0.2"] {
            assert!(server.check_host(host).unwrap_err().contains("DNS:localhost"), "{host}");
        }
    }

    #[test]
    fn the_common_name_counts_without_alternative_names() {
        let old = certificate("version1.crt");
        assert!(old.is_version_1 && !old.is_authority);
        assert_eq!(old.check_host("localhost"), Ok(()));
        assert!(old.check_host("127.0.0.1").is_err());
    }
}
