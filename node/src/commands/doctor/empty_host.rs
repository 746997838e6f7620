//! Checks the cluster file and the secret of a host that is not a member yet, as its daemon would.

use std::path::Path;

use leasehold_daemon::daemon::bootstrap::Host;
use leasehold_daemon::member::secret::role_fault;
use leasehold_node_config::cluster_file::ListedMember;

use super::Finding;

pub(super) fn examine(cluster_file: &Path) -> Vec<Finding> {
    let shown = cluster_file.display();
    let host = match Host::read(cluster_file, None) {
        Ok(Some(host)) => host,
        Ok(None) => {
            let why = format!("this host has none of the addresses in {shown}; list it there");
            return vec![Finding::failure("file", why)];
        }
        Err(error) => return vec![Finding::failure("file", format!("{error:#}"))],
    };
    let ListedMember { name, address, role } = &host.own;
    let listed = format!("{shown} lists this host as {name}, a {role}, at {address}");
    let secret = match role_fault(&host.secret, *role) {
        Some(fault) => Finding::warning("secret", fault.text()),
        None => Finding::ok("secret", format!("this host has a {role}'s secret")),
    };
    vec![Finding::ok("file", listed), secret]
}
