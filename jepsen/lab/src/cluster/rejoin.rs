//! Brings a removed member back as a new member, with an empty data directory and a new token.

use std::fs;

use super::{Cluster, SOON};
use crate::{LabError, PinDir, Result, until};

impl Cluster {
    /// Kills a member's daemon, deletes its data, and joins it again through member `through`.
    pub fn rejoin(&mut self, index: usize, through: usize, role: &str) -> Result<()> {
        if let Some(daemon) = &self.nodes[index].daemon {
            daemon.thaw_tree();
            daemon.kill_tree()?;
        }
        self.mark_down(index);
        self.wait_for_lifetimes(index)?;
        self.forget_flows(index)?;
        let address = self.nodes[index].port.v4;
        let address =
            address.ok_or_else(|| LabError::Argument("the member has no IPv4 address".into()))?;
        let listen = format!("{address}:7400");
        let peer = self.peer_address(through)?;
        let token = self.cli(through, &["token", "create", "--role", role])?;
        let (name, data_dir) = (self.nodes[index].name.clone(), &self.nodes[index].data_dir);
        if data_dir.exists() {
            fs::remove_dir_all(data_dir)
                .map_err(LabError::system(format!("removing {}", data_dir.display())))?;
        }
        let token = token.trim();
        let arguments = ["join", "--name", &name, "--listen", &listen, "--token", token, &peer];
        self.cli(index, &arguments)?;
        // This drops the old member's pins and fence, which is safe: no VIP or flow is left.
        self.nodes[index]._pins = Some(PinDir::new(self.pin_dir(index)?)?);
        self.launch_again(index)
    }

    /// A killed daemon and guard leave their addresses behind. Waits until these addresses expire.
    /// Until then, only the fence blocks their traffic.
    fn wait_for_lifetimes(&self, index: usize) -> Result<()> {
        let host = &self.nodes[index].host;
        until("the leftover addresses to expire", SOON, || {
            // An expiring address shows "valid_lft 3sec", and a permanent one "valid_lft forever".
            let text = host.ip("addr show").ok()?;
            (!text.contains("sec ")).then_some(())
        })
    }
}
