//! Renews the certificate of a node that lacks the CA's key, by asking a director.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use anyhow::{anyhow, bail};
use leasehold_model::Role;
use leasehold_proto::peer::admission_client::AdmissionClient;
use leasehold_raft::state::State;

use super::address;
use crate::member::dial::Dialer;

/// An hourly check is enough: renewal is due years before the certificate expires.
const POLL_INTERVAL: Duration = Duration::from_secs(60 * 60);

const ANSWER_WITHIN: Duration = Duration::from_secs(5);

/// Renews the certificate when it is due, then returns. The daemon uses the new certificate after
/// its next restart.
pub(super) async fn renew_when_due(
    dialer: Arc<Dialer>,
    address: address::Handle,
    state: tokio::sync::watch::Receiver<Arc<State>>,
) {
    loop {
        if dialer.identity.renewal_is_due(SystemTime::now()) {
            let now = state.borrow().clone();
            match renew(&dialer, &address, &now).await {
                Ok(()) => {
                    tracing::info!(
                        "this node's certificate was renewed; it takes effect at the next restart"
                    );
                    return;
                }
                Err(error) => tracing::warn!("cannot renew this node's certificate yet: {error:#}"),
            }
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

async fn renew(dialer: &Dialer, address: &address::Handle, state: &State) -> anyhow::Result<()> {
    let request = dialer.identity.renewal_request()?;
    let mut why = anyhow!("no director is known");
    for (id, director) in state.members.iter().filter(|(_, member)| member.role == Role::Director) {
        let asked = async {
            let channel = dialer.open(*id, &director.address, ANSWER_WITHIN / 2).await?;
            match AdmissionClient::new(channel).join(request.clone()).await {
                Ok(answer) => Ok(answer.into_inner().certificate_pem),
                Err(status) => bail!("{}", status.message()),
            }
        };
        match tokio::time::timeout(ANSWER_WITHIN, asked).await {
            Ok(Ok(pem)) => return address.take_certificate(pem).await,
            Ok(Err(error)) => why = error.context(director.name.clone()),
            Err(_) => why = anyhow!("{}: no answer within {ANSWER_WITHIN:?}", director.name),
        }
    }
    Err(why)
}
