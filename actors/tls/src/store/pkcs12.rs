//! PKCS#12 files (RFC 7292) that are protected by a password.

use super::{Passwords, Store, StoreError, encryption};
use crate::der::{self, Element, Reader};

const DATA: &str = "1.2.840.113549.1.7.1";
const ENCRYPTED_DATA: &str = "1.2.840.113549.1.7.6";
const KEY_BAG: &str = "1.2.840.113549.1.12.10.1.1";
const ENCRYPTED_KEY_BAG: &str = "1.2.840.113549.1.12.10.1.2";
const CERTIFICATE_BAG: &str = "1.2.840.113549.1.12.10.1.3";
/// The attribute of a certificate that belongs to a private key.
const LOCAL_KEY_ID: &str = "1.2.840.113549.1.9.21";
/// The attribute by which Java marks a trusted certificate.
const TRUSTED_KEY_USAGE: &str = "2.16.840.1.113894.746875.1.1";

/// A `ContentInfo`, `SafeBag` or `CertBag`: a type, a value, and sometimes attributes.
struct Typed<'a> {
    kind: String,
    value: Element<'a>,
    attributes: Option<Reader<'a>>,
}

impl<'a> Typed<'a> {
    fn of(element: &Element<'a>) -> Result<Self, StoreError> {
        let parse = |mut fields: Reader<'a>| {
            let kind = der::dotted(fields.contents(der::OID)?);
            let value = fields.enter(der::explicit(0))?.any()?;
            Some(Self { kind, value, attributes: fields.enter(der::SET) })
        };
        parse(element.children()).ok_or(StoreError::Malformed)
    }

    fn octets(&self) -> Result<Vec<u8>, StoreError> {
        self.value.octets().ok_or(StoreError::Malformed)
    }

    fn has_attribute(&self, wanted: &str) -> bool {
        let all = self.attributes.and_then(Reader::all).unwrap_or_default();
        let mut ids = all.iter().filter_map(|attribute| attribute.children().contents(der::OID));
        ids.any(|id| der::dotted(id) == wanted)
    }
}

pub(super) fn read(bytes: &[u8], passwords: Passwords<'_>) -> Result<Store, StoreError> {
    let mut file = Reader::new(bytes).enter(der::SEQUENCE).ok_or(StoreError::Malformed)?;
    let safe = file.number().and_then(|_version| file.any()).ok_or(StoreError::Malformed)?;
    let contents = Typed::of(&safe)?.octets()?;
    if let Some((mac, password)) = file.enter(der::SEQUENCE).zip(passwords.store) {
        encryption::check_mac(mac, password, &contents)?;
    }
    let (mut store, mut has_key) = (Store::default(), false);
    for part in list(&contents)? {
        let bags = match part.kind.as_str() {
            DATA => part.octets()?,
            ENCRYPTED_DATA => decrypt_part(&part.value, passwords.store.unwrap_or_default())?,
            _ => return Err(StoreError::Malformed),
        };
        for bag in list(&bags)? {
            has_key |= [KEY_BAG, ENCRYPTED_KEY_BAG].contains(&bag.kind.as_str());
            add_bag(&mut store, &bag, passwords.key)?;
        }
    }
    // OpenSSL does not write Java's mark. In a file without keys, no certificate has another use.
    if !has_key {
        store.trusted.clone_from(&store.certificates);
    }
    Ok(store)
}

fn add_bag(store: &mut Store, bag: &Typed<'_>, password: Option<&str>) -> Result<(), StoreError> {
    match (bag.kind.as_str(), password) {
        (KEY_BAG, Some(_)) => store.keys.push(bag.value.whole.to_vec()),
        (ENCRYPTED_KEY_BAG, Some(password)) => {
            store.keys.push(encryption::decrypt_key(&bag.value, password)?);
        }
        (CERTIFICATE_BAG, _) => {
            let is_trusted =
                bag.has_attribute(TRUSTED_KEY_USAGE) || bag.has_attribute(LOCAL_KEY_ID);
            store.add_certificate(&Typed::of(&bag.value)?.octets()?, is_trusted)?;
        }
        _ => {}
    }
    Ok(())
}

fn list(bytes: &[u8]) -> Result<Vec<Typed<'_>>, StoreError> {
    let all = Reader::new(bytes).enter(der::SEQUENCE).and_then(Reader::all);
    all.ok_or(StoreError::Malformed)?.iter().map(Typed::of).collect()
}

/// Decrypts an `EncryptedData` (RFC 2315).
fn decrypt_part(data: &Element<'_>, password: &str) -> Result<Vec<u8>, StoreError> {
    let parse = || {
        let mut fields = data.children();
        let _version = fields.number()?;
        let mut info = fields.enter(der::SEQUENCE)?;
        let _type = info.take(der::OID)?;
        Some((info.enter(der::SEQUENCE)?, info.any()?.octets()?))
    };
    let (algorithm, encrypted) = parse().ok_or(StoreError::Malformed)?;
    encryption::decrypt(algorithm, password, encrypted)?.ok_or(StoreError::StorePassword)
}
