//! Fixtures for the directors' nftables rules.

use std::path::PathBuf;

use leasehold_lab::vm::{Kernel, with_module_in};
use leasehold_lab::{Host, Result, wrap_binary};

use crate::Folder;

/// The path of a binary whose `nft` first runs the shell line `before`. In that line, `$DIRECTOR`
/// is the member's name.
pub fn wrap_nft(folder: &Folder, before: &str) -> Result<PathBuf> {
    folder.program("nft", &format!("#!/bin/sh\n{before}\nexec /usr/sbin/nft \"$@\"\n"));
    let lines = format!("export PATH={}:$PATH DIRECTOR=${{2##*/}}", folder.display());
    wrap_binary(&folder.join("with-wrapped-nft"), &lines)
}

/// Runs `test` on a kernel that has both.
pub fn with_ipvs_and_nftables(test: impl FnOnce() -> Result<()>) -> Result<()> {
    with_module_in(Kernel::Emulated, "ip_vs", || {
        // Loading these on demand takes the emulator longer than the daemon waits for `nft`.
        let modules = "--all nft_ct nft_masq nft_nat nft_chain_nat nft_numgen nft_fib_inet \
                       nft_reject_inet ip_vs_rr ip_vs_wlc";
        Host::new("loader")?.run("modprobe", &Vec::from_iter(modules.split_whitespace()))?;
        test()
    })
}
