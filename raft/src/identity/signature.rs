//! Signatures by the CA's key, which prove that data comes from a director.

use rcgen::SigningKey;

use super::token::hex;
use super::{Identity, pem, tls};

/// No certificate begins with these bytes, so no signature here is valid for a certificate.
const CONTEXT: &[u8] = b"leasehold log signature";

impl Identity {
    /// The signature of `digest`, in hex. `None` if this node lacks the CA's key.
    pub(crate) fn sign_as_director(&self, digest: &[u8]) -> Option<String> {
        let key = self.authority.as_ref()?.issuer.key();
        key.sign(&[CONTEXT, digest].concat()).ok().map(|signature| hex(&signature))
    }

    /// Whether a trusted CA has made `signature` for `digest`.
    pub(crate) fn is_signed_by_director(&self, digest: &[u8], signature: &str) -> bool {
        let byte = |at| u8::from_str_radix(signature.get(at..at + 2)?, 16).ok();
        let signature: Option<Vec<u8>> = (0..signature.len()).step_by(2).map(byte).collect();
        let Some(signature) = signature else { return false };
        let algorithms = tls::provider().signature_verification_algorithms.all;
        let message = [CONTEXT, digest].concat();
        let trusted = pem::certificates(&self.ca_pem).unwrap_or_default();
        trusted.iter().filter_map(|(_, ca)| tls::public_key(ca)).any(|key| {
            algorithms.iter().any(|kind| kind.verify_signature(&key, &message, &signature).is_ok())
        })
    }
}
