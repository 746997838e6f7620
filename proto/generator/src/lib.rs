//! Generates `proto/generated` from `proto/proto`, without a `protoc` on the machine. The result is
//! committed, so that a build of the product need not compile the generator.
//!
//! After a change of a .proto file, run `LEASEHOLD_REWRITE=1 cargo test -p leasehold-proto-generator`.

#![cfg(test)]

use std::error::Error;
use std::fs;
use std::path::Path;

use prost::Message;

/// These messages carry secrets. `proto/src/secret.rs` implements a `Debug` that omits the secrets.
const SECRET: [&str; 3] = [
    ".leasehold.peer.v1.JoinRequest",
    ".leasehold.peer.v1.JoinResponse",
    ".leasehold.control.v1.CreateTokenResponse",
];

#[test]
fn the_generated_code_is_current() -> Result<(), Box<dyn Error>> {
    let proto = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let committed = proto.join("generated");
    if std::env::var_os("LEASEHOLD_REWRITE").is_some() {
        return generate(&proto.join("proto"), &committed);
    }
    let fresh = tempfile::tempdir()?;
    generate(&proto.join("proto"), fresh.path())?;
    for name in ["control.bin", "leasehold.control.v1.rs", "leasehold.peer.v1.rs"] {
        assert!(
            fs::read(fresh.path().join(name))? == fs::read(committed.join(name))?,
            "proto/generated/{name} is out of date; run: \
             LEASEHOLD_REWRITE=1 cargo test -p leasehold-proto-generator"
        );
    }
    Ok(())
}

fn generate(sources: &Path, folder: &Path) -> Result<(), Box<dyn Error>> {
    let descriptors = protox::compile(["peer.proto", "control.proto"], [sources])?;
    tonic_prost_build::configure().out_dir(folder).skip_debug(SECRET).compile_fds(descriptors)?;
    // Reflection describes only the control API. Clients have no use for the peer protocol.
    let public = protox::compile(["control.proto"], [sources])?;
    Ok(fs::write(folder.join("control.bin"), public.encode_to_vec())?)
}
