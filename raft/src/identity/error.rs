//! Errors about a node's identity and data directory, worded for the operator.

use std::io;
use std::path::{Path, PathBuf};

use leasehold_raft_core::model::NodeId;

/// Each message says what is wrong and what to do about it.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("no member in {}; run `leasehold init` or `leasehold join` first, or write a cluster file", .dir.display())]
    NoNode { dir: PathBuf },
    #[error(
        "{} already holds member {name} of cluster {cluster}; choose another --data-dir, or remove \
         the directory to create a new member; to change only the address, run `leasehold member \
         address {name} HOST:PORT`", .dir.display()
    )]
    Occupied { dir: PathBuf, name: String, cluster: String },
    #[error(
        "{} is not empty (it contains {entry}) and is not a leasehold data directory; choose \
         another --data-dir",
        .dir.display()
    )]
    Foreign { dir: PathBuf, entry: String },
    #[error("data directory {} is in use by pid {pid}", .dir.display())]
    InUse { dir: PathBuf, pid: String },
    #[error(
        "{} is damaged: {why}; remove this member from the cluster, and join again in an empty \
         directory", .path.display()
    )]
    Damaged { path: PathBuf, why: String },
    #[error(
        "{} has format {found}, but this version supports only format {known}; install the \
         version that wrote it, or a newer one", .path.display()
    )]
    FutureFormat { path: PathBuf, found: u64, known: u64 },
    #[error(
        "{} can be read by other users (mode {mode:04o}); chmod 600 it, and replace the key if \
         someone may have read the file", .path.display()
    )]
    Exposed { path: PathBuf, mode: u32 },
    #[error(
        "the secret in {} has fewer than {min} characters; copy it again, or delete it and run \
         `leasehold secret create {}`", .path.display(), .path.display()
    )]
    ShortSecret { path: PathBuf, min: usize },
    #[error(
        "there is no secret in {}; run `leasehold secret create` on one director, copy its file to \
         the other directors, and give a witness the output of `leasehold secret witness`",
        .path.display()
    )]
    NoSecret { path: PathBuf },
    #[error("{} is a witness's secret; rotate the secret on a director", .path.display())]
    WitnessSecret { path: PathBuf },
    #[error("cannot {action} {}: {source}{}", .path.display(), hint(.source))]
    Io { action: &'static str, path: PathBuf, source: io::Error },
    #[error("`{name}` is not a valid {what} name; use {rule}")]
    Name { what: &'static str, name: String, rule: &'static str },
    #[error("`{address}` is not a valid member address: {why}; use IP:PORT or HOST:PORT")]
    Address { address: String, why: &'static str },
    #[error(
        "the socket path {} is longer than the limit of {limit} bytes; choose a shorter --data-dir",
        .path.display()
    )]
    SocketPath { path: PathBuf, limit: usize },
    #[error("this member has no CA key, so it cannot sign certificates; use a director")]
    NoAuthority,
    #[error("the certificate signing request is invalid: {0}")]
    SigningRequest(&'static str),
    #[error("the new certificate for this member was rejected: {0}")]
    Renewal(String),
    #[error("{} cannot be used as the new CA: {why}", .path.display())]
    Successor { path: PathBuf, why: String },
    #[error(
        "this member does not use the new CA yet; first run `leasehold ca adopt` on every member, \
         and restart each member"
    )]
    Adoption,
    #[error("the cluster's reply to the join request is invalid: {0}")]
    JoinAnswer(String),
    #[error(
        "the cluster admitted this host as member {node}, but its identity could not \
         be saved: {source}; after fixing that, run `leasehold member remove {name}` on a \
         member, and join again with a new token"
    )]
    Unrecorded { node: NodeId, name: String, source: Box<Error> },
    #[error("the client certificate file is invalid: {0}")]
    ClientBundle(&'static str),
    #[error("cannot generate a key or certificate: {0}")]
    Certificate(#[from] rcgen::Error),
    #[error("cannot set up TLS: {0}")]
    Tls(#[from] tonic::transport::Error),
}

impl Error {
    pub(super) fn io(action: &'static str, path: &Path) -> impl FnOnce(io::Error) -> Self {
        let path = path.to_owned();
        move |source| Self::Io { action, path, source }
    }

    pub(super) fn damaged(path: &Path, why: impl ToString) -> Self {
        Self::Damaged { path: path.to_owned(), why: why.to_string() }
    }
}

/// The remedy to append to the message, for I/O errors that an operator can fix.
fn hint(error: &io::Error) -> &'static str {
    let kind = error.kind();
    if kind == io::ErrorKind::PermissionDenied {
        "; run as its owner or as root, or choose another --data-dir"
    } else if kind == io::ErrorKind::ReadOnlyFilesystem {
        "; choose a --data-dir on a writable file system"
    } else if matches!(kind, io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded) {
        "; free some space, or choose another --data-dir"
    } else {
        ""
    }
}
