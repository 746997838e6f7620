//! Renews this node's certificate while the daemon runs. A node that lacks the CA's key asks a director.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use anyhow::{anyhow, bail};
use leasehold_model::Role;
use leasehold_proto::peer::admission_client::AdmissionClient;
use leasehold_raft::state::State;

use super::data_dir::DataDir;
use crate::member::dial::Dialer;
use crate::support::wake;

/// Expiry is years away, but an operator who replaces the CA waits for the renewal.
const POLL_INTERVAL: Duration = Duration::from_secs(5);

const ANSWER_WITHIN: Duration = Duration::from_secs(5);

pub(crate) async fn renew_when_due(
    dialer: Arc<Dialer>,
    directory: DataDir,
    state: tokio::sync::watch::Receiver<Arc<State>>,
) {
    let mut has_warned = false;
    loop {
        if dialer.identity.renewal_is_due(SystemTime::now()) {
            let now = state.borrow().clone();
            let result = renew(&dialer, &directory, &now).await;
            match &result {
                Ok(()) => tracing::info!("this member's certificate was renewed"),
                Err(_) if has_warned => {}
                Err(error) => {
                    tracing::warn!("cannot renew this member's certificate yet: {error:#}")
                }
            }
            has_warned = result.is_err();
        }
        wake::at_next_poll(POLL_INTERVAL).await;
    }
}

async fn renew(dialer: &Dialer, directory: &DataDir, state: &State) -> anyhow::Result<()> {
    if directory.write(|dir| dir.renew(SystemTime::now())).await? {
        return Ok(());
    }
    let request = dialer.identity.renewal_request()?;
    let mut why = anyhow!("no director is known");
    for (id, director) in state.members.iter().filter(|(_, member)| member.role == Role::Director) {
        let asked = async {
            let channel = dialer.open(*id, &director.address, ANSWER_WITHIN / 2).await?;
            match AdmissionClient::new(channel).join(request.clone()).await {
                Ok(answer) => {
                    let pem = answer.into_inner().certificate_pem;
                    directory.write(move |dir| dir.install_certificate(&pem)).await
                }
                Err(status) => bail!("{}", status.message()),
            }
        };
        match tokio::time::timeout(ANSWER_WITHIN, asked).await {
            Ok(Ok(())) => return Ok(()),
            Ok(Err(error)) => why = error.context(director.name.clone()),
            Err(_) => why = anyhow!("{}: no answer within {ANSWER_WITHIN:?}", director.name),
        }
    }
    Err(why)
}
