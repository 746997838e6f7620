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
                "a new CA is in {file}: copy it to every member, and there, between the daemon's \
                 stop and its start: leasehold ca trust FILE"
            )
        }
        Ca::Trust { file } => {
            open()?.trust_successor(file)?;
            "both CAs count here from the next start; when they do on all members, in the same \
             way: leasehold ca adopt FILE"
                .to_owned()
        }
        Ca::Adopt { file } => {
            open()?.adopt_successor(file)?;
            "this member shows a certificate of the new CA from its next start; when all do, in \
             the same way: leasehold ca forget"
                .to_owned()
        }
        Ca::Forget => match open()?.forget_predecessor()? {
            0 => "only one CA counts here already".to_owned(),
            _ => "only the new CA counts here from the next start".to_owned(),
        },
    };
    out::data(&text)
}
