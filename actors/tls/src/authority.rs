//! A small certificate authority for new clusters. Keys are ECDSA on P-256, which every client
//! supports and which take microseconds to generate.

use std::io;
use std::net::IpAddr;

use ring::digest::{SHA256, digest};
use ring::rand::{SecureRandom, SystemRandom};
use ring::signature::{ECDSA_P256_SHA256_ASN1_SIGNING, EcdsaKeyPair, KeyPair};

use crate::certificate::{ALTERNATIVE_NAMES, BASIC_CONSTRAINTS, COMMON_NAME, DNS_NAME, IP_ADDRESS};
use crate::der::{
    BIT_STRING, BOOLEAN, INTEGER, OCTET_STRING, OID, SEQUENCE, SET, UTF8_STRING, encode, explicit,
    implicit,
};
use crate::store::{Passwords, Store, pem};
use crate::time::{self, DAY};

const ECDSA_WITH_SHA256: &[u8] = &[0x2a, 0x86, 0x48, 0xce, 0x3d, 4, 3, 2];
const EC_PUBLIC_KEY: &[u8] = &[0x2a, 0x86, 0x48, 0xce, 0x3d, 2, 1];
const P256: &[u8] = &[0x2a, 0x86, 0x48, 0xce, 0x3d, 3, 1, 7];
const SUBJECT_KEY_ID: &[u8] = &[0x55, 0x1d, 14];
const KEY_USAGE: &[u8] = &[0x55, 0x1d, 15];
const AUTHORITY_KEY_ID: &[u8] = &[0x55, 0x1d, 35];
const EXTENDED_KEY_USAGE: &[u8] = &[0x55, 0x1d, 37];
const SERVER_AUTH: &[u8] = &[0x2b, 6, 1, 5, 5, 7, 3, 1];
const CLIENT_AUTH: &[u8] = &[0x2b, 6, 1, 5, 5, 7, 3, 2];
const TRUE: &[u8] = &[BOOLEAN, 1, 0xff];

/// Certificates start this long before they are issued, for machines whose clocks are behind.
const BACKDATED_SECONDS: i64 = DAY;

/// Whom a certificate is for, and for how long.
#[derive(Clone, Copy, Debug)]
pub struct Subject<'a> {
    /// The common name.
    pub name: &'a str,
    /// The host names and IP addresses. Without any, the certificate is only valid for a client.
    pub hosts: &'a [String],
    /// The time of issue, in seconds since the Unix epoch.
    pub now: i64,
    /// The days until the certificate expires.
    pub days: u32,
}

/// A new private key and its certificate, both in PEM.
pub struct Issued {
    /// The private key, in PKCS#8 without encryption.
    pub key: String,
    /// The certificate.
    pub certificate: String,
}

/// A certificate authority.
pub struct Authority {
    key: EcdsaKeyPair,
    /// The encoded distinguished name.
    name: Vec<u8>,
}

impl Authority {
    /// Creates an authority, and returns it with its own key and certificate.
    ///
    /// # Errors
    /// The system has no source of randomness.
    pub fn create(subject: &Subject<'_>) -> io::Result<(Self, Issued)> {
        let (key, encoded) = generate_key()?;
        let authority = Self { key, name: distinguished_name(subject.name) };
        let extensions = [
            extension(BASIC_CONSTRAINTS, TRUE, &encode(SEQUENCE, &[TRUE])),
            // keyCertSign and cRLSign
            extension(KEY_USAGE, TRUE, &[BIT_STRING, 2, 1, 0x06]),
        ];
        let certificate = authority.sign(subject, &authority.key, &extensions.concat())?;
        Ok((authority, Issued { key: encoded, certificate }))
    }

    /// Loads an authority from the PEM that [`Self::create`] returned: its key and certificate.
    #[must_use]
    pub fn load(pem: &str) -> Option<Self> {
        let store = Store::read(pem.as_bytes(), Passwords { store: None, key: Some("") }).ok()?;
        let (key, certificate) = (parse_key(store.keys.first()?)?, store.certificates.first()?);
        let is_usable = certificate.is_authority && certificate.public_key == public_key_info(&key);
        is_usable.then(|| Self { key, name: certificate.raw_subject.clone() })
    }

    /// Issues a certificate with a new key.
    ///
    /// # Errors
    /// The system has no source of randomness.
    pub fn issue(&self, subject: &Subject<'_>) -> io::Result<Issued> {
        let (key, encoded) = generate_key()?;
        let issuer_id = encode(implicit(0), &[&key_id(&self.key)]);
        let mut extensions = vec![
            extension(BASIC_CONSTRAINTS, TRUE, &encode(SEQUENCE, &[])),
            // digitalSignature
            extension(KEY_USAGE, TRUE, &[BIT_STRING, 2, 7, 0x80]),
            extension(AUTHORITY_KEY_ID, &[], &encode(SEQUENCE, &[&issuer_id])),
        ];
        let mut usages = encode(OID, &[CLIENT_AUTH]);
        if !subject.hosts.is_empty() {
            usages.extend(encode(OID, &[SERVER_AUTH]));
            let names: Vec<_> = subject.hosts.iter().flat_map(|it| general_name(it)).collect();
            extensions.push(extension(ALTERNATIVE_NAMES, &[], &encode(SEQUENCE, &[&names])));
        }
        extensions.push(extension(EXTENDED_KEY_USAGE, &[], &encode(SEQUENCE, &[&usages])));
        Ok(Issued { key: encoded, certificate: self.sign(subject, &key, &extensions.concat())? })
    }

    fn sign(
        &self,
        subject: &Subject<'_>,
        key: &EcdsaKeyPair,
        extensions: &[u8],
    ) -> io::Result<String> {
        let (random, mut serial) = (SystemRandom::new(), [0; 15]);
        random.fill(&mut serial).map_err(|_| no_randomness())?;
        let algorithm = encode(SEQUENCE, &[&encode(OID, &[ECDSA_WITH_SHA256])]);
        let start = time::write(subject.now - BACKDATED_SECONDS);
        let end = time::write(subject.now + i64::from(subject.days) * DAY);
        let own_id = extension(SUBJECT_KEY_ID, &[], &encode(OCTET_STRING, &[&key_id(key)]));
        let fields: [&[u8]; 8] = [
            // version 3
            &encode(explicit(0), &[&[INTEGER, 1, 2]]),
            // The leading byte keeps the number positive and its encoding minimal.
            &encode(INTEGER, &[&[1], &serial]),
            &algorithm,
            &self.name,
            &encode(SEQUENCE, &[&start, &end]),
            &distinguished_name(subject.name),
            &public_key_info(key),
            &encode(explicit(3), &[&encode(SEQUENCE, &[extensions, &own_id])]),
        ];
        let data = encode(SEQUENCE, &fields);
        let signature = self.key.sign(&random, &data).map_err(|_| no_randomness())?;
        let signature = encode(BIT_STRING, &[&[0], signature.as_ref()]);
        Ok(pem::write("CERTIFICATE", &encode(SEQUENCE, &[&data, &algorithm, &signature])))
    }
}

/// A new key, and its PEM.
fn generate_key() -> io::Result<(EcdsaKeyPair, String)> {
    let document =
        EcdsaKeyPair::generate_pkcs8(&ECDSA_P256_SHA256_ASN1_SIGNING, &SystemRandom::new());
    let document = document.map_err(|_| no_randomness())?;
    let key = parse_key(document.as_ref()).ok_or_else(no_randomness)?;
    Ok((key, pem::write("PRIVATE KEY", document.as_ref())))
}

fn parse_key(pkcs8: &[u8]) -> Option<EcdsaKeyPair> {
    EcdsaKeyPair::from_pkcs8(&ECDSA_P256_SHA256_ASN1_SIGNING, pkcs8, &SystemRandom::new()).ok()
}

fn no_randomness() -> io::Error {
    io::Error::other("the system's random number generator failed")
}

fn public_key_info(key: &EcdsaKeyPair) -> Vec<u8> {
    let algorithm = encode(SEQUENCE, &[&encode(OID, &[EC_PUBLIC_KEY]), &encode(OID, &[P256])]);
    encode(SEQUENCE, &[&algorithm, &encode(BIT_STRING, &[&[0], key.public_key().as_ref()])])
}

/// The key identifier of RFC 7093: 160 bits of the key's SHA-256.
fn key_id(key: &EcdsaKeyPair) -> Vec<u8> {
    digest(&SHA256, key.public_key().as_ref()).as_ref().iter().copied().take(20).collect()
}

fn distinguished_name(common_name: &str) -> Vec<u8> {
    let value = encode(UTF8_STRING, &[common_name.as_bytes()]);
    encode(SEQUENCE, &[&encode(SET, &[&encode(SEQUENCE, &[&encode(OID, &[COMMON_NAME]), &value])])])
}

fn general_name(host: &str) -> Vec<u8> {
    match host.parse() {
        Ok(IpAddr::V4(address)) => encode(IP_ADDRESS, &[&address.octets()]),
        Ok(IpAddr::V6(address)) => encode(IP_ADDRESS, &[&address.octets()]),
        Err(_) => encode(DNS_NAME, &[host.as_bytes()]),
    }
}

/// `critical` is [`TRUE`] or empty.
fn extension(id: &[u8], critical: &[u8], value: &[u8]) -> Vec<u8> {
    encode(SEQUENCE, &[&encode(OID, &[id]), critical, &encode(OCTET_STRING, &[value])])
}
