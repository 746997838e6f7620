//! Parses PEM text with several sections, such as a key with its certificate, or a list of trusted
//! CAs.

use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;

/// Splits `text` into certificates and keys, each as its PEM section.
pub(super) fn certificates_and_keys(text: &str) -> (Vec<String>, Vec<String>) {
    sections(text).into_iter().partition(|section| is_certificate(section))
}

/// Splits `text` into its PEM sections, each from `-----BEGIN` to the end marker, followed by a
/// newline.
fn sections(text: &str) -> Vec<String> {
    let parts: Vec<&str> = text.split_inclusive("-----END ").collect();
    let section = |pair: &[&str]| {
        let start = pair[0].rfind("-----BEGIN ")?;
        let end = pair[1].find("-----")? + 5;
        Some(format!("{}{}\n", &pair[0][start..], &pair[1][..end]))
    };
    parts.windows(2).filter_map(section).collect()
}

fn is_certificate(section: &str) -> bool {
    section.starts_with("-----BEGIN CERTIFICATE-----")
}

/// Parses the certificates in `text`. Fails if there is none.
pub(super) fn certificates(text: &str) -> Result<Vec<(String, CertificateDer<'static>)>, String> {
    let sections = sections(text).into_iter().filter(|section| is_certificate(section));
    let read = sections.map(|section| {
        let certificate = CertificateDer::from_pem_slice(section.as_bytes());
        certificate.map(|read| (section, read)).map_err(|error| error.to_string())
    });
    let read: Vec<_> = read.collect::<Result<_, _>>()?;
    if read.is_empty() { Err("it contains no PEM certificate".to_owned()) } else { Ok(read) }
}
