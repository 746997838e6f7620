//! Brings a removed member back as a new member, with an empty data directory and a new token.

use super::{Cluster, SOON};
use crate::files::remove_directory;
use crate::{Result, until};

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
        let listen = format!("{}:7400", self.nodes[index].address()?);
        let peer = self.peer_address(through)?;
        let token = self.cli(through, &["token", "create", "--role", role])?;
        let name = self.nodes[index].name.clone();
        self.wipe(index)?;
        self.nodes[index].is_witness = role == "witness";
        let token = token.trim();
        let arguments = ["join", "--name", &name, "--listen", &listen, "--token", token, &peer];
        self.cli(index, &arguments)?;
        // This drops the old member's pins and fence, which is safe: no VIP or flow is left.
        self.adopt_pins(index)?;
        self.launch_again(index)
    }

    /// Deletes the data directory of a member whose daemon is down.
    pub fn wipe(&self, index: usize) -> Result<()> {
        remove_directory(&self.nodes[index].data_dir)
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
