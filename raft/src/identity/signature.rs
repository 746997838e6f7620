//! Signatures by the CA's key, which prove that data comes from a director, and by a node's own key.
//! Public keys and signatures are in hex.

use rcgen::{KeyPair, PublicKeyData, SigningKey};

use super::token::hex;
use super::{Identity, pem, tls};

/// No certificate begins with these bytes, so no signature here is valid for a certificate.
const CONTEXT: &[u8] = b"leasehold log signature";

impl Identity {
    /// The CA's signature of `message`. `None` if this node lacks the CA's key.
    #[must_use]
    pub fn sign_as_director(&self, message: &[u8]) -> Option<String> {
        sign(self.authority.as_ref()?.issuer.key(), message)
    }

    /// The signature of `message` by this node's own key.
    #[must_use]
    pub fn sign_as_node(&self, message: &[u8]) -> Option<String> {
        sign(&KeyPair::from_pem(&self.key_pem).ok()?, message)
    }

    /// This node's own public key.
    #[must_use]
    pub fn node_key(&self) -> Option<String> {
        KeyPair::from_pem(&self.key_pem).ok().map(|key| hex(key.der_bytes()))
    }

    /// The public keys of the trusted CAs.
    #[must_use]
    pub fn ca_keys(&self) -> Vec<String> {
        let trusted = pem::certificates(&self.ca_pem).unwrap_or_default();
        trusted.iter().filter_map(|(_, ca)| tls::public_key(ca)).map(|key| hex(&key)).collect()
    }

    /// Whether a trusted CA has made `signature` for `message`.
    pub(crate) fn is_signed_by_director(&self, message: &[u8], signature: &str) -> bool {
        self.ca_keys().iter().any(|key| is_signed_by(key, message, signature))
    }
}

/// Whether the owner of the public `key` has made `signature` for `message`.
#[must_use]
pub fn is_signed_by(key: &str, message: &[u8], signature: &str) -> bool {
    let Some((key, signature)) = from_hex(key).zip(from_hex(signature)) else { return false };
    let algorithms = tls::provider().signature_verification_algorithms.all;
    let message = [CONTEXT, message].concat();
    algorithms.iter().any(|kind| kind.verify_signature(&key, &message, &signature).is_ok())
}

fn sign(key: &KeyPair, message: &[u8]) -> Option<String> {
    key.sign(&[CONTEXT, message].concat()).ok().map(|signature| hex(&signature))
}

fn from_hex(text: &str) -> Option<Vec<u8>> {
    let byte = |at| u8::from_str_radix(text.get(at..at + 2)?, 16).ok();
    (0..text.len()).step_by(2).map(byte).collect()
}
