//! `ca`: the steps that replace the cluster's certificate authority on each member.

use std::path::Path;

use leasehold_raft::identity::{Authority, Directory, Identity};

use super::args::Ca;
use crate::support::out;

pub(super) fn ca(data_dir: &Path, command: &Ca) -> anyhow::Result<()> {
    let open = || Directory::open(data_dir);
    let text = match command {
        Ca::New { file } => {
            let (_, identity) = Identity::read(data_dir)?;
            Authority::write_successor(&identity, file)?;
            let file = file.display();
            format!(
                "wrote a new CA to {file}; copy the file to every member, then on each in turn: \
                 stop the daemon, run `leasehold ca trust FILE`, and start the daemon"
            )
        }
        Ca::Trust { file } => {
            open()?.trust_successor(file)?;
            "this member trusts both CAs from its next start; when all members do, run `leasehold \
             ca adopt FILE` on each in turn, with its daemon stopped"
                .to_owned()
        }
        Ca::Adopt { file } => {
            open()?.adopt_successor(file)?;
            "this member uses a certificate from the new CA from its next start; when all members \
             do, run `leasehold ca forget` on each in turn, with its daemon stopped"
                .to_owned()
        }
        Ca::Forget => match open()?.forget_predecessor()? {
            0 => "this member already trusts only one CA".to_owned(),
            _ => "this member trusts only the new CA from its next start".to_owned(),
        },
    };
    out::data(&text)
}
