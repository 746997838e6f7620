//! Identifies the author of a change, to be recorded with it.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use leasehold_model::phrases::CLIENT_AUTHOR;
use leasehold_raft::identity::Caller;
use nix::unistd::{Uid, User};
use tonic::transport::server::UdsConnectInfo;
use tonic::{Request, Status};

/// How long a user's name is cached.
const CACHE_TTL: Duration = Duration::from_secs(10);

/// A cache of recent callers' user names. It stays small, as few users may open the control socket.
#[derive(Clone, Debug, Default)]
pub(crate) struct Authors {
    users: Arc<Mutex<BTreeMap<u32, (Instant, String)>>>,
}

impl Authors {
    /// Returns the name in the client's certificate, or the user at the other end of the Unix
    /// socket. If the caller is a member that forwards a change, returns `forwarded_author`.
    pub(crate) async fn of<T>(
        &self,
        request: &Request<T>,
        forwarded_author: &str,
    ) -> Result<String, Status> {
        if let Some(local) = request.extensions().get::<UdsConnectInfo>() {
            let Some(peer) = local.peer_cred else {
                return Err(Status::unauthenticated(
                    "cannot get the caller's credentials from the socket",
                ));
            };
            return Ok(self.describe(peer.uid(), peer.pid().and_then(login_of)).await);
        }
        match request.extensions().get::<Caller>() {
            Some(Caller::Client { name, .. }) => Ok(format!("{CLIENT_AUTHOR}{name}")),
            Some(Caller::Witness(node)) => Ok(format!("node {node}")),
            Some(Caller::Node(node)) if forwarded_author.is_empty() => Ok(format!("node {node}")),
            Some(Caller::Node(_)) => Ok(forwarded_author.to_owned()),
            Some(Caller::Local) | None => {
                Err(Status::unauthenticated("the caller is not authenticated"))
            }
        }
    }

    /// Formats a user as `uid 0 (root)`, and as `uid 0 (root, login ann)` if ann has used sudo.
    async fn describe(&self, uid: u32, login: Option<u32>) -> String {
        let mut names = Vec::from_iter(self.name(uid).await);
        if let Some(login) = login.filter(|login| *login != uid) {
            let name = self.name(login).await.unwrap_or_else(|| format!("uid {login}"));
            names.push(format!("login {name}"));
        }
        match names.is_empty() {
            true => format!("uid {uid}"),
            false => format!("uid {uid} ({})", names.join(", ")),
        }
    }

    async fn name(&self, uid: u32) -> Option<String> {
        if let Some(known) = self.known(uid, Instant::now()) {
            return Some(known);
        }
        // The lookup may block, for example on LDAP.
        let found = tokio::task::spawn_blocking(move || User::from_uid(Uid::from_raw(uid))).await;
        let name = found.ok()?.ok()??.name;
        let mut users = self.users.lock().unwrap_or_else(PoisonError::into_inner);
        users.insert(uid, (Instant::now(), name.clone()));
        Some(name)
    }

    fn known(&self, uid: u32, now: Instant) -> Option<String> {
        let mut users = self.users.lock().unwrap_or_else(PoisonError::into_inner);
        users.retain(|_, (since, _)| now.duration_since(*since) < CACHE_TTL);
        users.get(&uid).map(|(_, name)| name.clone())
    }
}

/// The user who logged in to start the process. The kernel keeps that across sudo and su, whereas
/// `SUDO_USER` is only what the caller says. A service has no login.
fn login_of(pid: i32) -> Option<u32> {
    let login = std::fs::read_to_string(format!("/proc/{pid}/loginuid")).ok()?;
    login.parse().ok().filter(|login| *login != u32::MAX)
}

#[cfg(test)]
mod tests {
    use leasehold_model::NodeId;
    use leasehold_raft::identity::Rights;

    use super::*;

    async fn author_of(caller: Option<Caller>, forwarded_author: &str) -> Result<String, String> {
        let mut request = Request::new(());
        if let Some(caller) = caller {
            request.extensions_mut().insert(caller);
        }
        Authors::default()
            .of(&request, forwarded_author)
            .await
            .map_err(|status| status.message().to_owned())
    }

    #[tokio::test]
    async fn only_a_member_may_name_another_author() {
        let ops = || {
            Some(Caller::Client { name: "ops".to_owned(), rights: Rights::View, id: String::new() })
        };
        assert_eq!(author_of(ops(), "").await.unwrap(), "client ops");
        assert_eq!(author_of(ops(), "uid 0 (root)").await.unwrap(), "client ops");
        let node = || Some(Caller::Node(NodeId(3)));
        assert_eq!(author_of(node(), "uid 0 (root)").await.unwrap(), "uid 0 (root)");
        assert_eq!(author_of(node(), "").await.unwrap(), "node 3");
        assert!(author_of(None, "uid 0 (root)").await.is_err());
    }

    #[tokio::test]
    async fn a_user_is_named_if_the_uid_is_known() {
        let authors = Authors::default();
        for (uid, login, expected) in [
            (0, None, "uid 0 (root)"),
            (0, Some(0), "uid 0 (root)"),
            (0, Some(4_000_000_000), "uid 0 (root, login uid 4000000000)"),
            (4_000_000_000, None, "uid 4000000000"),
            (4_000_000_000, Some(0), "uid 4000000000 (login root)"),
        ] {
            assert_eq!(authors.describe(uid, login).await, expected);
        }
        let asked = Instant::now();
        assert_eq!(authors.known(0, asked).as_deref(), Some("root"));
        assert_eq!(authors.known(4_000_000_000, asked), None);
        assert_eq!(authors.known(0, asked + CACHE_TTL), None);
    }
}
