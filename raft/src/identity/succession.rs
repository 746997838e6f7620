//! Replaces the cluster's CA without an outage.
//!
//! Every member takes three steps. Each step takes effect at the member's next start:
//!
//! 1. It trusts the successor as well as the old CA.
//! 2. It presents a certificate signed by the successor. A director also signs with the successor.
//! 3. It stops trusting the old CA.
//!
//! Members one step apart accept each other, so every member must finish a step before any member
//! begins the next. A witness must not see the successor's key. It gets the certificate alone, and
//! takes step 2 by itself, as a renewal with a director that has taken that step.

use std::path::Path;

use rcgen::KeyPair;
use rustls::pki_types::CertificateDer;
use x509_parser::prelude::{FromDer, X509Certificate};

use super::authority::{certificates_and_keys, read_certificates};
use super::directory::{CA, CA_KEY, CERTIFICATE};
use super::{Authority, Directory, Error, Fingerprint, Identity, files};

impl Authority {
    /// Creates a successor CA for this node's cluster, and writes its certificate and key to a new
    /// file. No member trusts it yet.
    pub fn write_successor(identity: &Identity, file: &Path) -> Result<(), Error> {
        let new = Self::found(identity.cluster())?;
        files::create_secret(file, &format!("{}{}", new.certificate_pem(), new.key_pem()))
    }

    /// Reads the CA from a file made by `write_successor`.
    fn read_successor(identity: &Identity, file: &Path) -> Result<Self, Error> {
        let text = files::read_secret(file)?;
        let new = match certificates_and_keys(&text) {
            Ok((certificates, keys)) if certificates.len() == 1 && keys.len() == 1 => {
                Self::load(identity.cluster(), &certificates[0], &keys[0])
            }
            Ok(_) => Err("it must contain exactly one CA certificate and its key".to_owned()),
            Err(why) => Err(why.to_owned()),
        };
        let new = new.and_then(|new| only_ca(&text).map(|_| new));
        new.map_err(|why| Error::Successor { path: file.to_owned(), why })
    }
}

/// The only certificate in `text`, which must be a CA's.
fn only_ca(text: &str) -> Result<(String, CertificateDer<'static>), String> {
    let [(section, der)] = <[_; 1]>::try_from(read_certificates(text)?)
        .map_err(|_| "it must contain exactly one CA certificate")?;
    if !X509Certificate::from_der(&der).is_ok_and(|(_, parsed)| parsed.is_ca()) {
        return Err("its certificate is not a CA certificate".to_owned());
    }
    Ok((section, der))
}

impl Identity {
    /// The fingerprints of the CAs that this node trusts.
    #[must_use]
    pub fn trusted(&self) -> Vec<Fingerprint> {
        let certificates = read_certificates(&self.ca_pem).expect("they were read at the start");
        certificates.iter().map(|(_, certificate)| Fingerprint::of(certificate)).collect()
    }
}

impl Directory {
    /// Step 1: trusts the CA in `file`, which [`Authority::write_successor`] created. The file need
    /// not have the key.
    pub fn trust_successor(&mut self, file: &Path) -> Result<(), Error> {
        let identity = self.identity();
        let text = files::read(file)?;
        let invalid = |why| Error::Successor { path: file.to_owned(), why };
        let (_, keys) = certificates_and_keys(&text).map_err(|why| invalid(why.to_owned()))?;
        if !keys.is_empty() {
            Authority::read_successor(&identity, file)?;
        }
        let (new_pem, new) = only_ca(&text).map_err(invalid)?;
        if identity.trusted().contains(&Fingerprint::of(&new)) {
            return Ok(());
        }
        self.write(CA, &format!("{}{new_pem}", identity.ca_pem))?;
        self.reload()
    }

    /// Step 2: switches to a certificate signed by the successor. If this is interrupted, the node
    /// still starts, and the step can be repeated.
    pub fn adopt_successor(&mut self, file: &Path) -> Result<(), Error> {
        let identity = self.identity();
        let new = Authority::read_successor(&identity, file)?;
        if !identity.trusted().contains(&new.fingerprint()) {
            let why = "this member does not trust it yet; first run `leasehold ca trust` on every \
                       member, and restart each member";
            return Err(Error::Successor { path: file.to_owned(), why: why.to_owned() });
        }
        if identity.authority.is_some() {
            self.write(CA_KEY, &new.key_pem())?;
        }
        let key = KeyPair::from_pem(&identity.key_pem)?;
        self.write(CERTIFICATE, &new.node_certificate(&key, identity.node, identity.rights())?)?;
        self.reload()
    }

    /// Step 3: trusts only the CA that signed this node's certificate. Returns how many other CAs
    /// were dropped.
    pub fn forget_predecessor(&mut self) -> Result<usize, Error> {
        let identity = self.identity();
        let own = identity.ca_fingerprint();
        if identity.authority.as_ref().is_some_and(|signs| signs.fingerprint() != own) {
            return Err(Error::Adoption);
        }
        // Step 1 appended the successor, so it is the last trusted CA.
        if identity.trusted().last() != Some(&own) {
            return Err(Error::Adoption);
        }
        let all = read_certificates(&identity.ca_pem).expect("they were read at the start");
        let (kept, forgotten): (Vec<_>, Vec<_>) =
            all.into_iter().partition(|(_, certificate)| Fingerprint::of(certificate) == own);
        self.write(CA, &kept.into_iter().map(|(section, _)| section).collect::<String>())?;
        self.reload()?;
        Ok(forgotten.len())
    }
}
