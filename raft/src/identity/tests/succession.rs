//! Tests of replacing the CA one member at a time.

use std::fs;

use super::*;

/// Whether the two nodes trust each other's certificates.
fn trust_each_other(left: &Directory, right: &Directory) -> bool {
    let trusts = |this: &Identity, that: &Identity| {
        let key = rcgen::KeyPair::from_pem(&that.key_pem).unwrap();
        let shown = &that.certificate().pem;
        tls::check_certificate(shown, &key, &this.ca_pem, this.cluster(), that.node()).is_ok()
    };
    let (left, right) = (left.identity(), right.identity());
    trusts(&left, &right) && trusts(&right, &left)
}

#[test]
fn members_trust_each_other_during_every_step() {
    let (temp, second) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let mut founder = found_in(temp.path()).directory;
    let first = founder.identity();
    let mut witness = join_in(second.path(), &first, NodeId(2), Role::Witness);
    let file = temp.path().join("successor");
    Authority::write_successor(&first, &file).unwrap();
    assert!(Authority::write_successor(&first, &file).is_err(), "it would be lost");

    let early = founder.adopt_successor(&file).unwrap_err().to_string();
    assert!(early.contains("does not trust it yet"), "{early}");
    for directory in [&mut founder, &mut witness] {
        directory.trust_successor(&file).unwrap();
        directory.trust_successor(&file).unwrap();
        assert_eq!(directory.identity().trusted().len(), 2, "twice is once");
        let early = directory.forget_predecessor().unwrap_err().to_string();
        assert!(early.contains("first run `leasehold ca adopt`"), "{early}");
    }
    witness.adopt_successor(&file).unwrap();
    assert!(trust_each_other(&founder, &witness));
    founder.adopt_successor(&file).unwrap();
    assert!(trust_each_other(&founder, &witness));
    assert_ne!(founder.identity().ca_fingerprint(), first.ca_fingerprint());
    assert_eq!(founder.forget_predecessor().unwrap(), 1);
    assert!(trust_each_other(&founder, &witness));
    assert_eq!(witness.forget_predecessor().unwrap(), 1);
    assert!(trust_each_other(&founder, &witness));

    let third = tempfile::tempdir().unwrap();
    let joined = join_in(third.path(), &founder.identity(), NodeId(3), Role::Director);
    assert!(trust_each_other(&joined, &witness));
    let old = first.authority().unwrap().issue_client("ops", Rights::Administer).unwrap();
    let key = rcgen::KeyPair::from_pem(&old.key_pem).unwrap();
    let trusted = &founder.identity().ca_pem;
    let why =
        tls::check_certificate(&old.certificate_pem, &key, trusted, first.cluster(), NodeId(1));
    assert!(why.err().unwrap().contains("not signed"), "the old CA counts no more");
}

/// The file has CRLF line endings and no final newline, as after a Windows editor or a web form.
#[test]
fn a_file_with_crlf_line_endings_is_accepted() {
    let temp = tempfile::tempdir().unwrap();
    let mut founder = found_in(temp.path()).directory;
    let file = temp.path().join("successor");
    Authority::write_successor(&founder.identity(), &file).unwrap();
    let text = fs::read_to_string(&file).unwrap();
    fs::write(&file, text.trim_end().replace('\n', "\r\n")).unwrap();
    founder.trust_successor(&file).unwrap();
    let trusted = fs::read_to_string(temp.path().join("ca.pem")).unwrap();
    assert_eq!(trusted.matches("-----BEGIN CERTIFICATE-----").count(), 2);
    assert!(!trusted.contains("KEY"), "the key is nobody else's");
    founder.adopt_successor(&file).unwrap();
}

/// Simulates a power failure after the new CA key is written but before the new certificate is.
#[test]
fn an_interrupted_adoption_can_be_repeated() {
    let temp = tempfile::tempdir().unwrap();
    let mut founder = found_in(temp.path()).directory;
    let file = temp.path().join("successor");
    Authority::write_successor(&founder.identity(), &file).unwrap();
    founder.trust_successor(&file).unwrap();
    let certificate = fs::read(temp.path().join("node.pem")).unwrap();
    founder.adopt_successor(&file).unwrap();
    fs::write(temp.path().join("node.pem"), certificate).unwrap();
    drop(founder);
    let mut founder = Directory::open(temp.path()).unwrap();
    let why = founder.forget_predecessor().unwrap_err().to_string();
    assert!(why.contains("leasehold ca adopt"), "{why}");
    founder.adopt_successor(&file).unwrap();
    assert_eq!(founder.forget_predecessor().unwrap(), 1);
}
