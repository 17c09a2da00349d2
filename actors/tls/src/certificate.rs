//! The fields of an X.509 certificate that Ottla reports or matches. Unlike `webpki`, which checks
//! chains, this parser also reads version 1.

use std::fmt::Write;
use std::net::IpAddr;

use crate::der::{self, Element, Reader};
use crate::time;

pub(crate) const COMMON_NAME: &[u8] = &[0x55, 4, 3];
pub(crate) const ALTERNATIVE_NAMES: &[u8] = &[0x55, 0x1d, 17];
pub(crate) const BASIC_CONSTRAINTS: &[u8] = &[0x55, 0x1d, 19];
pub(crate) const DNS_NAME: u8 = der::implicit(2);
pub(crate) const IP_ADDRESS: u8 = der::implicit(7);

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

/// The three parts of a certificate, for checking the issuer's signature.
pub(crate) struct Signed<'a> {
    pub(crate) data: &'a [u8],
    pub(crate) algorithm: &'a [u8],
    pub(crate) signature: &'a [u8],
}

impl<'a> Signed<'a> {
    pub(crate) fn parse(bytes: &'a [u8]) -> Option<Self> {
        let mut outer = Reader::new(bytes);
        let mut parts = outer.enter(der::SEQUENCE)?;
        let data = parts.take(der::SEQUENCE)?.whole;
        let algorithm = parts.contents(der::SEQUENCE)?;
        let signature = parts.contents(der::BIT_STRING)?.strip_prefix(&[0])?;
        (outer.is_empty() && parts.is_empty()).then_some(Self { data, algorithm, signature })
    }
}

impl Certificate {
    /// Parses a certificate in DER; `None` if it is malformed.
    pub(crate) fn parse(bytes: &[u8]) -> Option<Self> {
        let mut fields = Reader::new(Signed::parse(bytes)?.data).enter(der::SEQUENCE)?;
        let has_version = fields.take(der::explicit(0)).is_some();
        let (_serial, _algorithm) = (fields.take(der::INTEGER)?, fields.take(der::SEQUENCE)?);
        let issuer = fields.take(der::SEQUENCE)?;
        let mut validity = fields.enter(der::SEQUENCE)?;
        let subject = fields.take(der::SEQUENCE)?;
        let public_key = fields.take(der::SEQUENCE)?.whole.to_vec();
        let is_version_1 = !has_version && fields.is_empty();
        let mut certificate = Self {
            subject: rfc_2253(&subject)?,
            issuer: rfc_2253(&issuer)?,
            not_before: time::read(&validity.any()?)?,
            not_after: time::read(&validity.any()?)?,
            common_name: common_name(&subject),
            is_version_1,
            is_authority: is_version_1 && subject.whole == issuer.whole,
            der: bytes.to_vec(),
            raw_subject: subject.whole.to_vec(),
            raw_issuer: issuer.whole.to_vec(),
            public_key,
            ..Self::default()
        };
        if let Some(extensions) = fields.all()?.iter().find(|it| it.tag == der::explicit(3)) {
            for extension in extensions.children().enter(der::SEQUENCE)?.all()? {
                certificate.read_extension(extension.children())?;
            }
        }
        Some(certificate)
    }

    fn read_extension(&mut self, mut extension: Reader<'_>) -> Option<()> {
        let id = extension.contents(der::OID)?;
        let _is_critical = extension.take(der::BOOLEAN);
        let mut value = extension.enter(der::OCTET_STRING)?;
        if id == BASIC_CONSTRAINTS {
            let flag = value.enter(der::SEQUENCE)?.contents(der::BOOLEAN);
            self.is_authority = flag.is_some_and(|flag| flag != [0]);
        } else if id == ALTERNATIVE_NAMES {
            for Element { tag, contents, .. } in value.enter(der::SEQUENCE)?.all()? {
                match tag {
                    DNS_NAME => self.dns_names.push(String::from_utf8_lossy(contents).into_owned()),
                    IP_ADDRESS => self.addresses.extend(address(contents)),
                    _ => {}
                }
            }
        }
        Some(())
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
            let end = time::date(self.not_after);
            Err(format!("the certificate {subject} expired on {end}: renew it"))
        } else if now < self.not_before {
            let start = time::date(self.not_before);
            Err(format!("the certificate {subject} is not valid before {start}: check the clocks"))
        } else {
            Ok(())
        }
    }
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

/// The most specific common name of a distinguished name.
fn common_name(name: &Element<'_>) -> Option<String> {
    let parts = name.children().all()?;
    parts.iter().rev().filter_map(|part| part.children().all()).flatten().find_map(|attribute| {
        let mut fields = attribute.children();
        fields.contents(der::OID).filter(|id| *id == COMMON_NAME)?;
        text(&fields.any()?)
    })
}

/// Writes a distinguished name as Java's `X500Principal.getName` does, last part first.
fn rfc_2253(name: &Element<'_>) -> Option<String> {
    let part = |part: &Element<'_>| {
        let attributes = part.children().all()?;
        Some(attributes.iter().map(attribute).collect::<Option<Vec<_>>>()?.join("+"))
    };
    Some(name.children().all()?.iter().rev().map(part).collect::<Option<Vec<_>>>()?.join(","))
}

fn attribute(attribute: &Element<'_>) -> Option<String> {
    let mut fields = attribute.children();
    let (id, value) = (der::dotted(fields.contents(der::OID)?), fields.any()?);
    let keyword = KEYWORDS.iter().find(|(known, _)| *known == id).map(|(_, keyword)| *keyword);
    if let Some((keyword, text)) = keyword.zip(text(&value)) {
        return Some(format!("{keyword}={}", escape(&text)));
    }
    let mut written = format!("{}=#", keyword.unwrap_or(&id));
    value.whole.iter().try_for_each(|byte| write!(written, "{byte:02x}")).ok()?;
    Some(written)
}

/// Decodes one of ASN.1's string types.
fn text(value: &Element<'_>) -> Option<String> {
    const PRINTABLE: u8 = 0x13;
    const TELETEX: u8 = 0x14;
    const IA5: u8 = 0x16;
    const GENERAL: u8 = 0x1b;
    const BMP: u8 = 0x1e;
    match value.tag {
        der::UTF8_STRING | PRINTABLE | IA5 | GENERAL => {
            String::from_utf8(value.contents.to_vec()).ok()
        }
        TELETEX => Some(value.contents.iter().copied().map(char::from).collect()),
        BMP => {
            let (units, []) = value.contents.as_chunks::<2>() else { return None };
            let units = units.iter().copied().map(u16::from_be_bytes);
            char::decode_utf16(units).collect::<Result<_, _>>().ok()
        }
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
