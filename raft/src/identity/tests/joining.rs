//! Tests that a joining node gets the credentials for its role, and verifies them against its
//! token.

use super::*;

type Spoil<'a> = &'a dyn Fn(&mut JoinResponse);

fn secrets(identity: &Identity) -> Vec<String> {
    let pems = [Some(identity.key_pem.clone()), identity.authority().ok().map(Authority::key_pem)];
    // The second line of the PEM text is the first line of key material.
    pems.iter().flatten().map(|pem| pem.lines().nth(1).unwrap().to_owned()).collect()
}

#[test]
fn a_director_can_admit_others_and_a_witness_cannot() {
    let temp = tempfile::tempdir().unwrap();
    let first = found_in(&temp.path().join("1")).directory.identity();
    let second = join_in(&temp.path().join("2"), &first, NodeId(7), Role::Director);
    assert_eq!(second.settings().role, Role::Director);
    assert_eq!(second.settings().peers[0].name, "ds1");
    assert_eq!(second.settings().timing, json!({"profile": "default"}));
    let third = join_in(&temp.path().join("3"), &second.identity(), NodeId(9), Role::Witness);
    assert_eq!(third.identity().node(), NodeId(9));
    assert_eq!(third.identity().ca_fingerprint(), first.ca_fingerprint());
    let error = third.identity().authority().map(|_| ()).unwrap_err();
    assert!(error.to_string().contains("use a director"), "{error}");
    assert!(!temp.path().join("3/ca-key.pem").exists());
}

#[test]
fn an_invalid_join_response_creates_no_node() {
    let temp = tempfile::tempdir().unwrap();
    let right = found_in(&temp.path().join("right")).directory.identity();
    let wrong = found_in(&temp.path().join("wrong")).directory.identity();
    let dir = temp.path().join("new");
    let attempt = |spoil: Spoil<'_>| {
        let token = Token::new(right.ca_fingerprint());
        let pending = prepare_join(&dir, "ds2", "192.0.2.2:7400", token).unwrap();
        let mut answer = admit(&right, &pending, NodeId(7), Role::Director);
        spoil(&mut answer);
        complete_join(pending, answer).map(|_| ()).map_err(|error| error.to_string())
    };
    let cases: [(Spoil<'_>, &str); 8] = [
        (&|answer| answer.ca_pem.clone_from(&wrong.ca_pem), "its CA does not match the token"),
        (&|answer| answer.certificate_pem.clone_from(&right.certificate().pem), "it is for node 1"),
        (&|answer| answer.certificate_pem.clone_from(&wrong.certificate().pem), "not signed by"),
        (&|answer| answer.node = 8, "it is for node 7"),
        (&|answer| answer.cluster = "../../etc".into(), "cluster id or member id is malformed"),
        (&|answer| answer.role = "king".into(), "unknown role `king`"),
        (&|answer| answer.members = b"{".into(), "bad member list"),
        (&|answer| answer.ca_key_pem = Some(right.key_pem.clone()), "bad CA key: it does not"),
    ];
    for (spoil, expected) in cases {
        let error = attempt(spoil).unwrap_err();
        assert!(error.contains(expected), "{error}\nshould say: {expected}");
        assert!(matches!(Directory::open(&dir), Err(Error::NoNode { .. })), "{expected}");
    }
    attempt(&|_| {}).unwrap();
}

#[test]
fn names_in_a_signing_request_are_ignored() {
    let temp = tempfile::tempdir().unwrap();
    let first = found_in(temp.path()).directory.identity();
    let key = authority::new_key().unwrap();
    let claimed = format!("node-1.{}.leasehold", first.cluster());
    let mut params = rcgen::CertificateParams::new(vec![claimed.clone()]).unwrap();
    params.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
    let mut der = params.serialize_request(&key).unwrap().der().to_vec();
    let request = SigningRequest::parse(&der).unwrap();
    let pem = first.authority().unwrap().sign(&request, NodeId(7), NodeRights::Full).unwrap();
    let check = |node| tls::check_certificate(&pem, &key, &first.ca_pem, first.cluster(), node);
    assert_eq!(check(NodeId(7)).map(|checked| checked.ca), Ok(first.certificate().ca.clone()));
    assert!(check(NodeId(1)).is_err());
    let signed = rustls::pki_types::pem::PemObject::from_pem_slice(pem.as_bytes());
    let signed: rustls::pki_types::CertificateDer<'_> = signed.unwrap();
    assert!(!String::from_utf8_lossy(&signed).contains(&claimed));

    let last = der.len() - 1;
    der[last] ^= 1;
    assert!(SigningRequest::parse(&der).is_err(), "somebody else's key");
    assert!(SigningRequest::parse(b"").is_err());
    let ed25519 = rcgen::KeyPair::generate_for(&rcgen::PKCS_ED25519).unwrap();
    let der = rcgen::CertificateParams::default().serialize_request(&ed25519).unwrap();
    assert!(SigningRequest::parse(der.der()).is_err(), "another curve");
}

/// Builds with a later rcgen used P-384 keys, both to found clusters and to join them.
#[test]
fn p384_keys_are_accepted() {
    let p384 = || rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P384_SHA384).unwrap();
    let cluster = "0123456789abcdef";
    let founded = Authority::found_on(cluster, p384()).unwrap();
    let ca_pem = founded.certificate_pem();
    let authority = Authority::load(cluster, ca_pem, &founded.key_pem()).unwrap();
    for key in [p384(), authority::new_key().unwrap()] {
        let request = rcgen::CertificateParams::default().serialize_request(&key).unwrap();
        let request = SigningRequest::parse(request.der()).unwrap();
        let pem = authority.sign(&request, NodeId(7), NodeRights::Full).unwrap();
        tls::check_certificate(&pem, &key, ca_pem, cluster, NodeId(7)).unwrap();
    }
}

#[test]
fn keys_are_generated_on_p256() {
    let temp = tempfile::tempdir().unwrap();
    let founded = found_in(&temp.path().join("1")).directory.identity();
    let joined = join_in(&temp.path().join("2"), &founded, NodeId(7), Role::Director).identity();
    for pem in [&founded.key_pem, &joined.key_pem, &founded.authority().unwrap().key_pem()] {
        let key = rcgen::KeyPair::from_pem(pem).unwrap();
        assert_eq!(key.algorithm(), &rcgen::PKCS_ECDSA_P256_SHA256);
    }
}

#[test]
fn nothing_secret_is_shown_by_debug() {
    let temp = tempfile::tempdir().unwrap();
    let founded = found_in(&temp.path().join("1"));
    let first = founded.directory.identity();
    let token = Token::new(first.ca_fingerprint());
    let text = token.reveal();
    let pending = prepare_join(&temp.path().join("2"), "ds2", "192.0.2.2:7400", token).unwrap();
    let answer = admit(&first, &pending, NodeId(7), Role::Director);
    let client = first.authority().unwrap().issue_client("ops", Rights::Administer).unwrap();
    let shown = format!(
        "{founded:?} {first:?} {:?} {pending:?} {:?} {answer:?} {client:?}",
        first.authority(),
        pending.request(),
    );
    let mut hidden = secrets(&first);
    hidden.push(client.key_pem.lines().nth(1).unwrap().to_owned());
    hidden.push(text.split('.').nth(1).unwrap().to_owned());
    for secret in hidden {
        assert!(!shown.contains(&secret), "{secret} in {shown}");
    }
    assert!(!shown.contains("PRIVATE"), "{shown}");
}

#[test]
fn an_encrypted_key_beside_a_trusted_certificate_is_ignored() {
    let temp = tempfile::tempdir().unwrap();
    let first = found_in(temp.path()).directory.identity();
    let key = "-----BEGIN EC PRIVATE KEY-----\nProc-Type: 4,ENCRYPTED\n\
               DEK-Info: AES-128-CBC,00\n\nAAAA\n-----END EC PRIVATE KEY-----\n";
    let read = crate::identity::authority::read_certificates;
    assert_eq!(read(&format!("{key}{}", first.ca_pem)).unwrap(), read(&first.ca_pem).unwrap());
}

#[test]
fn a_client_file_is_read_back_whole() {
    let temp = tempfile::tempdir().unwrap();
    let first = found_in(temp.path()).directory.identity();
    let client = first.authority().unwrap().issue_client("ops", Rights::Administer).unwrap();
    let text = client.reveal();
    assert_eq!(ClientCertificate::parse(&text).unwrap(), client);
    for saved in [
        text.replace('\n', "\r\n"),
        text.replace('\n', "\n\n"),
        text.replace('\n', "\r\n\r\n"),
        text.replace('\n', " \n  "),
        text.replace("-----BEGIN", "subject: ops\n\n-----BEGIN") + "Regards",
        format!("\u{feff}{}", text.trim_end()),
        format!("{}\n{text}", &text[..100]),
        format!("Copy from -----BEGIN to the end:\n{text}"),
    ] {
        assert_eq!(ClientCertificate::parse(&saved).unwrap(), client, "{saved:?}");
    }
    let damaged = ClientCertificate::parse(&text.replacen("\nM", "\n?", 1)).unwrap_err();
    assert!(damaged.to_string().contains("it has a damaged PEM block"), "{damaged}");
    assert!(ClientCertificate::parse(&text[..text.len() / 2]).is_err());
    assert!(ClientCertificate::parse("").is_err());
    assert!(first.authority().unwrap().issue_client("Ops.1", Rights::Administer).is_err());
}
