//! The data directory, which holds a node's identity, settings and Raft store.
//!
//! ```text
//! node.json      settings; written last, so the node exists only once this file does
//! ca.pem         the cluster's CA, and its successor while the CA is being replaced
//! ca-key.pem     the CA's key, on directors
//! node.pem       this node's certificate
//! node-key.pem   this node's key, which never leaves this directory
//! hosts.json     the last addresses of members that are known by name
//! last-match.json  what the cluster file held when it last matched the cluster
//! alerts.json      the alerts that the cluster's log does not have yet
//! attachments.json  the cloud addresses that were last seen on this director
//! arbiter.json   a digest of the arbiter's setting that has passed the test
//! connections.json  the clients to tickle, from a clean stop until the next start
//! outages.json   when the running outages began
//! served.json    the VIPs that this director has seen the cluster hold, since `remove-fence`
//! store/         Raft's log, vote and snapshots
//! lock           flock; holds the id of the process that uses the directory
//! guard.lock     flock of the daemon's guard
//! control.sock   where local clients reach the daemon
//! ```

use std::fmt;
use std::fs;
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::AtomicU32;
use std::sync::{Arc, Mutex, PoisonError};

use leasehold_raft_core::model::{NodeId, Role};
use tokio::net::UnixListener;

use super::addresses::PeerAddresses;
use super::authority::read_certificates;
use super::files::Lock;
use super::tls::NodeCertificate;
use super::{
    Authority, Error, Fingerprint, HostAddresses, NodeRights, SavedFile, Settings, files, tls,
};

pub(super) const SETTINGS: &str = "node.json";
pub(super) const CA: &str = "ca.pem";
pub(super) const CA_KEY: &str = "ca-key.pem";
pub(super) const CERTIFICATE: &str = "node.pem";
pub(super) const KEY: &str = "node-key.pem";
const HOSTS: &str = "hosts.json";
const STORE: &str = "store";
const LOCK: &str = "lock";
const SOCKET: &str = "control.sock";
const LAST_MATCH: &str = "last-match.json";
const GUARD_LOCK: &str = "guard.lock";

/// The size of `sockaddr_un.sun_path`, without the terminating NUL.
const SOCKET_PATH_LIMIT: usize = 107;

/// A node's data directory, locked against other processes until this value is dropped.
#[derive(Debug)]
pub struct Directory {
    path: PathBuf,
    settings: Settings,
    identity: Arc<Identity>,
    _lock: Lock,
}

impl Directory {
    /// The folder with an operator's unfinished edit. It outlasts a wipe, so that `rejoin` keeps it.
    pub const DRAFT: &str = "draft";

    /// Opens an existing node's directory, and checks that its settings, keys and certificates
    /// match.
    pub fn open(dir: &Path) -> Result<Self, Error> {
        require_node(dir)?;
        let lock = files::lock(dir)?;
        Self::with_lock(dir, lock)
    }

    pub(super) fn with_lock(dir: &Path, lock: Lock) -> Result<Self, Error> {
        let (settings, identity) = read(dir)?;
        Ok(Self { path: dir.to_owned(), settings, identity: Arc::new(identity), _lock: lock })
    }

    #[must_use]
    pub fn path(&self) -> &Path {
        &self.path
    }

    #[must_use]
    pub fn settings(&self) -> &Settings {
        &self.settings
    }

    #[must_use]
    pub fn identity(&self) -> Arc<Identity> {
        Arc::clone(&self.identity)
    }

    /// The directory of the Raft store, which the store itself creates.
    #[must_use]
    pub fn store(&self) -> PathBuf {
        self.path.join(STORE)
    }

    /// Changes the settings and saves them, usually to update the known peers. Writes nothing if
    /// they are unchanged.
    pub fn update(&mut self, change: impl FnOnce(&mut Settings)) -> Result<(), Error> {
        let mut settings = self.settings.clone();
        change(&mut settings);
        if settings != self.settings {
            files::write(&self.path, SETTINGS, settings.to_text().as_bytes())?;
            self.settings = settings;
        }
        Ok(())
    }

    /// Sets the incarnation. It applies to this process even if it can't be saved.
    pub fn begin_incarnation(&mut self, incarnation: u64) -> Result<(), Error> {
        self.settings.incarnation = incarnation;
        self.write(SETTINGS, &self.settings.to_text())
    }

    pub fn save_host_addresses(&self) -> Result<(), Error> {
        self.write(HOSTS, &self.identity.hosts.to_text())
    }

    pub(super) fn write(&self, name: &str, content: &str) -> Result<(), Error> {
        files::write(&self.path, name, content.as_bytes())
    }

    /// Reloads the settings and the identity from disk.
    pub(super) fn reload(&mut self) -> Result<(), Error> {
        let (settings, identity) = read(&self.path)?;
        (self.settings, self.identity) = (settings, Arc::new(identity));
        Ok(())
    }

    /// Listens on the control socket. An existing socket file is replaced: this process holds the
    /// directory's lock, so the file was left by a dead daemon.
    pub fn listen_for_clients(&self) -> Result<UnixListener, Error> {
        listen_on_socket(&self.path)
    }

    /// The record of what the cluster file held when it last matched the cluster, if it is readable.
    #[must_use]
    pub fn read_last_match(dir: &Path) -> Option<String> {
        files::read(&dir.join(LAST_MATCH)).ok()
    }

    /// Replaces that record, durably.
    pub fn save_last_match(dir: &Path, record: &[u8]) -> Result<(), Error> {
        files::write(dir, LAST_MATCH, record)
    }

    /// Whether `dir` holds a node, or the remains of a node that has run.
    #[must_use]
    pub fn is_occupied(dir: &Path) -> bool {
        dir.join(SETTINGS).exists() || dir.join(STORE).exists()
    }

    /// Listens on the control socket of a directory that is to hold a node.
    pub fn listen_while_empty(dir: &Path) -> Result<UnixListener, Error> {
        let _claim = NewDirectory::take(dir)?;
        listen_on_socket(dir)
    }

    /// Removes the node from this machine: first its log, then its keys. The directory itself
    /// stays, and can be used for a new node.
    ///
    /// After an interrupted wipe, no daemon starts from the directory.
    pub fn wipe(self) -> Result<(), Error> {
        let store = self.store();
        ignore_not_found(fs::remove_dir_all(&store)).map_err(Error::io("remove", &store))?;
        for name in [
            SOCKET,
            GUARD_LOCK,
            LAST_MATCH,
            SavedFile::ATTACHMENTS.name,
            SavedFile::OUTAGES.name,
            SavedFile::ALERTS.name,
            SavedFile::ARBITER.name,
            SavedFile::SERVED.name,
            SavedFile::CONNECTIONS.name,
            // 0.6.0 may have left it.
            "balanced.json",
            HOSTS,
            SETTINGS,
            CA,
            CA_KEY,
            CERTIFICATE,
            KEY,
            LOCK,
        ] {
            let path = self.path.join(name);
            ignore_not_found(fs::remove_file(&path)).map_err(Error::io("remove", &path))?;
        }
        Ok(())
    }

    /// The path of the control socket in `dir`.
    pub fn control_socket(dir: &Path) -> Result<PathBuf, Error> {
        let path = dir.join(SOCKET);
        if path.as_os_str().as_bytes().len() > SOCKET_PATH_LIMIT {
            return Err(Error::SocketPath { path, limit: SOCKET_PATH_LIMIT });
        }
        Ok(path)
    }
}

fn listen_on_socket(dir: &Path) -> Result<UnixListener, Error> {
    let path = Directory::control_socket(dir)?;
    ignore_not_found(fs::remove_file(&path)).map_err(Error::io("remove", &path))?;
    let listener = UnixListener::bind(&path).map_err(Error::io("listen on", &path))?;
    fs::set_permissions(&path, fs::Permissions::from_mode(0o600))
        .map_err(Error::io("set the permissions of", &path))?;
    Ok(listener)
}

/// Treats a file that is already missing as removed.
fn ignore_not_found(removed: io::Result<()>) -> io::Result<()> {
    match removed {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        result => result,
    }
}

/// A node's TLS credentials: its certificate, its key and its cluster's CA.
pub struct Identity {
    pub(super) cluster: String,
    pub(super) node: NodeId,
    /// The certificates of all trusted CAs.
    pub(super) ca_pem: String,
    /// Replaced when the certificate is renewed.
    pub(super) certificate: Mutex<Arc<NodeCertificate>>,
    pub(super) renewals: AtomicU32,
    pub(super) key_pem: String,
    pub(super) authority: Option<Authority>,
    pub(super) peer_addresses: Mutex<PeerAddresses>,
    hosts: HostAddresses,
}

impl Identity {
    /// Reads the identity without locking the directory, so it works while the daemon runs.
    pub fn read(dir: &Path) -> Result<(Settings, Self), Error> {
        require_node(dir)?;
        read(dir)
    }

    #[must_use]
    pub fn cluster(&self) -> &str {
        &self.cluster
    }

    #[must_use]
    pub fn node(&self) -> NodeId {
        self.node
    }

    #[must_use]
    pub fn host_addresses(&self) -> &HostAddresses {
        &self.hosts
    }

    /// The CA's fingerprint. Join tokens carry it, so that a joining node can verify the cluster.
    #[must_use]
    pub fn ca_fingerprint(&self) -> Fingerprint {
        Fingerprint::of(&self.certificate().ca)
    }

    #[must_use]
    pub fn rights(&self) -> NodeRights {
        self.certificate().rights
    }

    pub(super) fn certificate(&self) -> Arc<NodeCertificate> {
        self.certificate.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// The CA, if this node has its key. Directors have the key; witnesses do not.
    pub fn authority(&self) -> Result<&Authority, Error> {
        self.authority.as_ref().ok_or(Error::NoAuthority)
    }
}

impl fmt::Debug for Identity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Identity")
            .field("cluster", &self.cluster)
            .field("node", &self.node)
            .field("signs", &self.authority.is_some())
            .finish_non_exhaustive()
    }
}

fn require_node(dir: &Path) -> Result<(), Error> {
    let path = dir.join(SETTINGS);
    match fs::metadata(&path) {
        Ok(_) => Ok(()),
        Err(error) if error.kind() != io::ErrorKind::NotFound => {
            Err(Error::io("read", &path)(error))
        }
        Err(_) if dir.join(STORE).exists() => {
            Err(Error::damaged(&path, format!("it is missing, although `{STORE}` exists")))
        }
        Err(_) => Err(Error::NoNode { dir: dir.to_owned() }),
    }
}

fn read(dir: &Path) -> Result<(Settings, Identity), Error> {
    let path = dir.join(SETTINGS);
    let settings = Settings::parse(&files::read(&path)?, &path)?;
    settings.check().map_err(|why| Error::damaged(&path, why))?;
    let cluster = settings.cluster.clone();
    let node = settings.node;

    let path = dir.join(CA);
    let ca_pem = files::read(&path)?;
    read_certificates(&ca_pem).map_err(|error| Error::damaged(&path, error))?;

    let key_path = dir.join(KEY);
    let key_pem = files::read_secret(&key_path)?;
    let path = dir.join(CERTIFICATE);
    let certificate_pem = files::read(&path)?;
    let key = rcgen::KeyPair::from_pem(&key_pem)
        .map_err(|_| Error::damaged(&key_path, "it is not a PEM private key"))?;
    let certificate = tls::check_certificate(&certificate_pem, &key, &ca_pem, &cluster, node)
        .map_err(|why| Error::damaged(&path, why))?;

    let path = dir.join(CA_KEY);
    let authority = match settings.role {
        Role::Director if path.exists() => {
            let key = files::read_secret(&path)?;
            let loaded = Authority::load(&cluster, &ca_pem, &key);
            Some(loaded.map_err(|why| Error::damaged(&path, why))?)
        }
        Role::Director | Role::Witness => None,
    };
    let places = Mutex::new(PeerAddresses::new(settings.moved.clone()));
    let identity = Identity {
        cluster,
        node,
        ca_pem,
        certificate: Mutex::new(Arc::new(certificate)),
        renewals: AtomicU32::default(),
        key_pem,
        authority,
        peer_addresses: places,
        hosts: HostAddresses::parse(&fs::read(dir.join(HOSTS)).unwrap_or_default()),
    };
    Ok((settings, identity))
}

/// A locked directory in which a node is being created. Writing the settings completes it.
#[derive(Debug)]
pub(super) struct NewDirectory {
    path: PathBuf,
    lock: Lock,
}

impl NewDirectory {
    /// Locks a directory that is absent, empty, or left over from an unfinished attempt.
    pub(super) fn take(dir: &Path) -> Result<Self, Error> {
        refuse_occupied(dir)?;
        refuse_foreign(dir)?;
        files::make_private_directory(dir)?;
        let lock = files::lock(dir)?;
        // Check again: another attempt may have finished before this process got the lock.
        refuse_occupied(dir)?;
        Ok(Self { path: dir.to_owned(), lock })
    }

    pub(super) fn write(&self, name: &str, content: &str) -> Result<(), Error> {
        files::write(&self.path, name, content.as_bytes())
    }

    /// Writes the settings, which completes the node's directory.
    pub(super) fn finish(self, settings: &Settings) -> Result<Directory, Error> {
        self.write(SETTINGS, &settings.to_text())?;
        Directory::with_lock(&self.path, self.lock)
    }
}

fn refuse_occupied(dir: &Path) -> Result<(), Error> {
    let path = dir.join(SETTINGS);
    if !path.exists() {
        return Ok(());
    }
    let Settings { name, cluster, .. } = Settings::parse(&files::read(&path)?, &path)?;
    Err(Error::Occupied { dir: dir.to_owned(), name, cluster })
}

fn refuse_foreign(dir: &Path) -> Result<(), Error> {
    let entries = match fs::read_dir(dir) {
        Ok(entries) => entries,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        Err(error) => return Err(Error::io("read", dir)(error)),
    };
    let unfinished = [CA, CA_KEY, CERTIFICATE, KEY, LOCK, GUARD_LOCK, SOCKET];
    for entry in entries {
        let name = entry.map_err(Error::io("read", dir))?.file_name();
        let name = name.to_string_lossy();
        let temporary = name.strip_prefix('.').and_then(|rest| rest.strip_suffix(".tmp"));
        let ours = unfinished.contains(&temporary.unwrap_or(&name)) || temporary == Some(SETTINGS);
        // `lost+found` exists if the directory is the root of a file system.
        if !ours && name != "lost+found" && name != Directory::DRAFT {
            return Err(Error::Foreign { dir: dir.to_owned(), entry: name.into_owned() });
        }
    }
    Ok(())
}
