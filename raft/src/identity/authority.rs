//! The cluster's certificate authority, which signs node and client certificates.

use std::fmt;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use leasehold_raft_core::model::NodeId;
use leasehold_raft_core::state::Client;
use pem::{EncodeConfig, LineEnding, Pem};
use rcgen::string::Ia5String;
use rcgen::{
    BasicConstraints, CertificateParams, CertificateSigningRequestParams, DistinguishedName,
    DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair, KeyUsagePurpose, PublicKey,
    PublicKeyData, SanType,
};
use rustls::pki_types::{CertificateDer, CertificateSigningRequestDer};

use super::names::Principal;
use super::{Error, Fingerprint, NodeRights, Rights, names, renewal};

const YEAR: Duration = Duration::from_secs(365 * 24 * 60 * 60);
/// Validity of CA and node certificates. Removal from the cluster, not expiry, ends a node's
/// access.
const NODE_VALIDITY: Duration = YEAR.saturating_mul(10);
const CLIENT_VALIDITY: Duration = YEAR;
/// 2026-01-01. A clock that shows an earlier date is wrong. A certificate issued by such a clock
/// could already have expired.
const NO_EARLIER_THAN: Duration = Duration::from_secs(1_767_225_600);

/// The CA's certificate and key. Anyone who has the key can impersonate any node of the cluster.
pub struct Authority {
    cluster: String,
    certificate_pem: String,
    fingerprint: Fingerprint,
    pub(super) issuer: Issuer<'static, KeyPair>,
}

impl Authority {
    /// A new CA for a new cluster.
    pub(super) fn found(cluster: &str) -> Result<Self, Error> {
        Self::found_on(cluster, new_key()?)
    }

    pub(super) fn found_on(cluster: &str, key: KeyPair) -> Result<Self, Error> {
        let mut params = params(&format!("Leasehold CA of cluster {cluster}"), NODE_VALIDITY);
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        let certificate = params.self_signed(&key)?;
        let fingerprint = Fingerprint::of(certificate.der());
        let issuer = Issuer::new(params, key);
        let cluster = cluster.to_owned();
        Ok(Self { cluster, certificate_pem: certificate.pem(), fingerprint, issuer })
    }

    /// Loads the CA in `certificate_pem` whose certificate matches `key_pem`.
    pub(super) fn load(
        cluster: &str,
        certificate_pem: &str,
        key_pem: &str,
    ) -> Result<Self, String> {
        let certificates = read_certificates(certificate_pem)
            .map_err(|error| format!("the CA certificate cannot be parsed: {error}"))?;
        // Discard the parser's error message, which could quote the key.
        let key = KeyPair::from_pem(key_pem).map_err(|_| "it is not a PEM private key")?;
        let is_its_key = |der: &CertificateDer<'_>| {
            super::tls::public_key(der).as_deref() == Some(key.der_bytes())
        };
        let Some((certificate_pem, der)) =
            certificates.into_iter().find(|(_, der)| is_its_key(der))
        else {
            return Err("it does not match the CA certificate in ca.pem".to_owned());
        };
        let issuer = Issuer::from_ca_cert_der(&der, key)
            .map_err(|error| format!("the CA certificate cannot be parsed: {error}"))?;
        Ok(Self {
            cluster: cluster.to_owned(),
            certificate_pem,
            fingerprint: Fingerprint::of(&der),
            issuer,
        })
    }

    #[must_use]
    pub fn certificate_pem(&self) -> &str {
        &self.certificate_pem
    }

    #[must_use]
    pub fn fingerprint(&self) -> Fingerprint {
        self.fingerprint
    }

    /// The CA's private key. It may only be written to a file of mode 0600, or sent to a joining
    /// director.
    pub(super) fn key_pem(&self) -> String {
        self.issuer.key().serialize_pem()
    }

    /// Issues a certificate for `node`. Names in the request are ignored.
    pub fn sign(
        &self,
        request: &SigningRequest,
        node: NodeId,
        rights: NodeRights,
    ) -> Result<String, Error> {
        self.node_certificate(&request.0, node, rights)
    }

    pub(super) fn node_certificate(
        &self,
        key: &impl PublicKeyData,
        node: NodeId,
        rights: NodeRights,
    ) -> Result<String, Error> {
        let mut params = params(&format!("Leasehold node {node}"), NODE_VALIDITY);
        let uri = Ia5String::try_from(names::node_uri(&self.cluster, node))?;
        params.subject_alt_names = vec![dns(names::node(&self.cluster, node))?, SanType::URI(uri)];
        if rights == NodeRights::Witness {
            let uri = Ia5String::try_from(names::witness_uri(&self.cluster))?;
            params.subject_alt_names.push(SanType::URI(uri));
        }
        params.extended_key_usages =
            vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        Ok(params.signed_by(key, &self.issuer)?.pem())
    }

    /// Issues a key and certificate for a person or program that manages the cluster remotely.
    pub fn issue_client(&self, name: &str, rights: Rights) -> Result<ClientCertificate, Error> {
        names::check_client(name)?;
        let key = new_key()?;
        let mut params = params(&format!("Leasehold client {name}"), CLIENT_VALIDITY);
        params.subject_alt_names = vec![dns(names::client(&self.cluster, name, rights))?];
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
        Ok(ClientCertificate {
            ca_pem: self.certificate_pem.clone(),
            certificate_pem: params.signed_by(&key, &self.issuer)?.pem(),
            key_pem: key.serialize_pem(),
        })
    }
}

impl fmt::Debug for Authority {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Authority").field("cluster", &self.cluster).finish_non_exhaustive()
    }
}

/// A certificate signing request with a verified signature, which proves that the sender owns the
/// key.
#[derive(Debug)]
pub struct SigningRequest(PublicKey);

impl SigningRequest {
    /// Parses and verifies a PKCS#10 request. Only its key is used; its names are ignored.
    pub fn parse(der: &[u8]) -> Result<Self, Error> {
        let der = CertificateSigningRequestDer::from(der);
        let request = CertificateSigningRequestParams::from_der(&der)
            .map_err(|_| Error::SigningRequest("it is malformed or has a bad signature"))?;
        let key = request.public_key;
        // Identify the curve by the length of the uncompressed point, because the signature
        // algorithm does not name the curve. This version generates P-256 keys; builds with a later
        // rcgen generated P-384 keys.
        let curves = [(&rcgen::PKCS_ECDSA_P256_SHA256, 65), (&rcgen::PKCS_ECDSA_P384_SHA384, 97)];
        let drawn = (key.algorithm(), key.der_bytes().len());
        if curves.contains(&drawn) {
            Ok(Self(key))
        } else {
            Err(Error::SigningRequest("its key is not a P-256 or P-384 key"))
        }
    }
}

/// The credentials for `--connect`. They belong in one file of mode 0600.
#[derive(Clone, PartialEq, Eq)]
pub struct ClientCertificate {
    pub(super) ca_pem: String,
    pub(super) certificate_pem: String,
    pub(super) key_pem: String,
}

impl ClientCertificate {
    /// The certificate alone, which is not secret.
    #[must_use]
    pub fn certificate_pem(&self) -> &str {
        &self.certificate_pem
    }

    /// The content of the credentials file: certificate, private key and trusted CA. It is secret.
    #[must_use]
    pub fn reveal(&self) -> String {
        format!("{}{}{}", self.certificate_pem, self.key_pem, self.ca_pem)
    }

    /// Parses the output of [`Self::reveal`].
    pub fn parse(text: &str) -> Result<Self, Error> {
        let (mut certificates, keys) = certificates_and_keys(text).map_err(Error::ClientBundle)?;
        let Ok([key_pem]) = <[String; 1]>::try_from(keys) else {
            return Err(Error::ClientBundle("it must contain exactly one private key"));
        };
        if certificates.len() < 2 {
            let why = "it must contain a certificate, its key and the CA certificate";
            return Err(Error::ClientBundle(why));
        }
        let certificate_pem = certificates.remove(0);
        let ca_pem = certificates.concat();
        Ok(Self { ca_pem, certificate_pem, key_pem })
    }
}

impl fmt::Debug for ClientCertificate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ClientCertificate").finish_non_exhaustive()
    }
}

/// The PEM text of the certificates in `text`, and of its other blocks.
pub(super) fn certificates_and_keys(
    text: &str,
) -> Result<(Vec<String>, Vec<String>), &'static str> {
    let certificates = pem_blocks(text, is_certificate)?;
    let keys = pem_blocks(text, |block| !is_certificate(block))?;
    Ok((certificates.iter().map(pem_text).collect(), keys.iter().map(pem_text).collect()))
}

/// The certificates in `text`, each with its PEM text. Fails if there is none.
pub(super) fn read_certificates(
    text: &str,
) -> Result<Vec<(String, CertificateDer<'static>)>, &'static str> {
    let certificates = pem_blocks(text, is_certificate)?;
    if certificates.is_empty() {
        return Err("it contains no PEM certificate");
    }
    Ok(certificates
        .into_iter()
        .map(|block| (pem_text(&block), block.into_contents().into()))
        .collect())
}

/// Parses the wanted blocks only. `is_wanted` gets a block's text after `-----BEGIN `. A block without
/// an end, as from a paste that was cut off, is skipped.
fn pem_blocks(text: &str, is_wanted: fn(&str) -> bool) -> Result<Vec<Pem>, &'static str> {
    const BEGIN: &str = "-----BEGIN ";
    // Pasting can add empty lines, and the parser would take the lines before one for headers.
    let text = Vec::from_iter(text.lines().filter(|line| !line.is_empty())).join("\n");
    let mut blocks = Vec::new();
    for block in text.split(BEGIN).skip(1).filter(|block| is_wanted(block)) {
        // The parser's message could quote a key.
        let parsed = pem::parse_many(format!("{BEGIN}{block}"));
        blocks.extend(parsed.map_err(|_| "it has a damaged PEM block")?);
    }
    Ok(blocks)
}

fn is_certificate(block: &str) -> bool {
    block.starts_with("CERTIFICATE-----")
}

fn pem_text(block: &Pem) -> String {
    pem::encode_config(block, EncodeConfig::new().set_line_ending(LineEnding::LF))
}

/// The id of a client certificate, and its entry in the cluster's list.
#[must_use]
pub fn describe_client(certificate_pem: &str) -> Option<(String, Client)> {
    let (_, der) = read_certificates(certificate_pem).ok()?.swap_remove(0);
    let claims = names::of_certificate(&der)?;
    let Principal::Client(name, rights) = claims.subject.principal else { return None };
    let expires_unix_ms =
        renewal::der_expiry(&der).duration_since(UNIX_EPOCH).ok()?.as_secs() * 1000;
    Some((claims.id, Client { name, role: rights.to_string(), expires_unix_ms, revoked: false }))
}

/// Generates a P-256 key, which every version of Leasehold can sign. The curve is explicit, because
/// rcgen's default differs between rcgen versions.
pub(super) fn new_key() -> Result<KeyPair, Error> {
    Ok(KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?)
}

/// Generates a joining node's key, and its certificate signing request in DER.
pub(super) fn key_and_request() -> Result<(KeyPair, Vec<u8>), Error> {
    let key = new_key()?;
    let request = request(&key)?;
    Ok((key, request))
}

/// A request for a certificate for `key`, in DER.
pub(super) fn request(key: &KeyPair) -> Result<Vec<u8>, Error> {
    Ok(CertificateParams::default().serialize_request(key)?.der().to_vec())
}

fn params(common_name: &str, validity: Duration) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, common_name);
    params.use_authority_key_identifier_extension = true;
    // The CA's own certificate overrides these two fields.
    params.is_ca = IsCa::ExplicitNoCa;
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    let epoch = rcgen::date_time_ymd(1970, 1, 1);
    // Valid from 1970, so that a machine whose clock is behind can still connect to its cluster.
    params.not_before = epoch;
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    params.not_after = epoch + now.max(NO_EARLIER_THAN) + validity;
    params
}

fn dns(name: String) -> Result<SanType, Error> {
    Ok(SanType::DnsName(Ia5String::try_from(name)?))
}
