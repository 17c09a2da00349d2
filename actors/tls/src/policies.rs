//! Lets `webpki` accept certificate policies that are marked critical, as company CAs issue them.
//!
//! A verifier that requires no particular policy, as Kafka's, satisfies that extension (RFC 5280,
//! 6.1), but `webpki` rejects it as unknown. So it gets a copy of each such certificate without the
//! mark, and signature algorithms that verify the original bytes in place of the copy's.

use rustls::pki_types::{
    AlgorithmIdentifier, CertificateDer, InvalidSignature, SignatureVerificationAlgorithm,
};
use x509_parser::oid_registry::OID_X509_EXT_CERTIFICATE_POLICIES;

/// The extension's object identifier in DER, followed by `critical: TRUE`.
const MARKED: [u8; 8] = [0x06, 3, 0x55, 0x1d, 0x20, 0x01, 1, 0xff];

/// The signed parts of the changed certificates of one chain: each copy with its original.
#[derive(Debug, Default)]
pub(crate) struct Originals(Vec<(Vec<u8>, Vec<u8>)>);

impl Originals {
    /// The form of a certificate that `webpki` gets.
    pub(crate) fn unmarked<'a>(&mut self, der: &'a [u8]) -> CertificateDer<'a> {
        self.copy(der).map_or(der.into(), CertificateDer::from)
    }

    fn copy(&mut self, der: &[u8]) -> Option<Vec<u8>> {
        let (_, parsed) = x509_parser::parse_x509_certificate(der).ok()?;
        let policies = parsed.get_extension_unique(&OID_X509_EXT_CERTIFICATE_POLICIES).ok()?;
        let offset = |part: &[u8]| part.as_ptr().addr().checked_sub(der.as_ptr().addr());
        let value = offset(policies.filter(|it| it.critical)?.value)?;
        // The value's tag and length take two to four bytes.
        let mut ends = (2..=4).filter_map(|header| value.checked_sub(header));
        let end = ends.find(|end| der.get(..*end).is_some_and(|it| it.ends_with(&MARKED)))?;
        let mut copy = der.to_vec();
        *copy.get_mut(end - 1)? = 0;
        let signed: &[u8] = parsed.tbs_certificate.as_ref();
        self.0.push((copy.get(offset(signed)?..)?.get(..signed.len())?.to_vec(), signed.to_vec()));
        Some(copy)
    }
}

/// A signature algorithm that verifies the original of a copy.
#[derive(Debug)]
pub(crate) struct OverOriginal<'a> {
    pub(crate) algorithm: &'static dyn SignatureVerificationAlgorithm,
    pub(crate) originals: &'a Originals,
}

impl SignatureVerificationAlgorithm for OverOriginal<'_> {
    fn verify_signature(
        &self,
        key: &[u8],
        message: &[u8],
        signature: &[u8],
    ) -> Result<(), InvalidSignature> {
        let changed = self.originals.0.iter().find(|(copy, _)| copy == message);
        let message = changed.map_or(message, |(_, original)| original);
        self.algorithm.verify_signature(key, message, signature)
    }

    fn public_key_alg_id(&self) -> AlgorithmIdentifier {
        self.algorithm.public_key_alg_id()
    }

    fn signature_alg_id(&self) -> AlgorithmIdentifier {
        self.algorithm.signature_alg_id()
    }
}
