//! `ca`: the steps that replace the cluster's certificate authority on each member.

use std::path::Path;

use leasehold_daemon::support::out;
use leasehold_raft::identity::{Authority, Directory, Identity};

use crate::args::Ca;

pub(crate) fn ca(data_dir: &Path, command: &Ca) -> anyhow::Result<()> {
    let open = || Directory::open(data_dir);
    let text = match command {
        Ca::New { file } => {
            let (_, identity) = Identity::read(data_dir)?;
            Authority::write_successor(&identity, file)?;
            let file = file.display();
            format!(
                "wrote a new CA to {file}; copy the file to every director, and only its certificate \
                 to witnesses; then on each in turn: \
                 stop the daemon, run `leasehold ca trust FILE`, and start the daemon"
            )
        }
        Ca::Trust { file } => {
            open()?.trust_successor(file)?;
            "this member will trust both CAs from its next start; once all members trust both, \
             run `leasehold ca adopt FILE` on one director at a time, with its daemon stopped"
                .to_owned()
        }
        Ca::Adopt { file } => {
            open()?.adopt_successor(file)?;
            "from its next start, this member will use a certificate of the new CA; once all \
             members use the new CA, run `leasehold ca forget` on one member at a time, with \
             its daemon stopped"
                .to_owned()
        }
        Ca::Forget => match open()?.forget_predecessor()? {
            0 => "this member already trusts only one CA".to_owned(),
            _ => "this member will trust only the new CA from its next start".to_owned(),
        },
    };
    out::data(&text)
}
