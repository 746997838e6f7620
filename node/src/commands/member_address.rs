//! Commands that change members' addresses: `member address`, `join` on an existing member, and
//! `recover --address` after a whole site was renumbered.

use std::path::Path;
use std::time::Duration;

use anyhow::bail;
use leasehold_daemon::member::dial;
use leasehold_daemon::member::own_address;
use leasehold_daemon::support::out;
use leasehold_proto::control::change_member_request::Change;
use leasehold_proto::control::control_client::ControlClient;
use leasehold_proto::control::{ChangeMemberRequest, Done, StatusRequest};
use leasehold_raft::identity::{Addresses, Directory, Identity, Moved, Token, check_address};
use leasehold_raft::store;

use super::init;
use crate::args::Join;
use crate::support::client::{CallError, Target};
use crate::support::units::how_to_start;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// Changes the address of `node`, and returns the result to print.
pub(crate) fn change(target: &Target, node: &str, address: &str) -> anyhow::Result<Done> {
    check_address(address)?;
    let request = ChangeMemberRequest {
        node: node.to_owned(),
        change: Change::Address.into(),
        address: address.to_owned(),
        author: String::new(),
    };
    match target.changing("status").call(async |mut client| client.change_member(request).await) {
        Ok(answer) => Ok(answer.into_inner()),
        Err(refusal) if refusal.is::<CallError>() => Err(refusal),
        Err(error) if target.is_remote() => Err(error),
        // The daemon is not running. This node's own address can still be changed on disk.
        Err(error) => match Identity::read(target.data_dir()) {
            Ok((settings, _)) if settings.name == node => {
                let message = save_own_address(target.data_dir(), node, address)?;
                Ok(Done { message, unchanged: settings.address() == address })
            }
            Ok(_) | Err(_) => Err(error),
        },
    }
}

fn save_own_address(data_dir: &Path, node: &str, address: &str) -> anyhow::Result<String> {
    Directory::open(data_dir)?.update(|settings| settings.set_address(address.to_owned()))?;
    Ok(format!(
        "{node} will listen on {address} from its next start, and will then notify the other \
         members; next: {}",
        how_to_start(data_dir)
    ))
}

/// Handles `join` on a machine that is already a member of the token's cluster. Changes at most the
/// address, and leaves the token unused. Returns false if the machine is not such a member.
pub(crate) fn rejoin(
    target: &Target,
    args: &Join,
    name: &str,
    addresses: &Addresses,
    token: &Token,
) -> anyhow::Result<bool> {
    let Ok((settings, identity)) = Identity::read(target.data_dir()) else { return Ok(false) };
    if settings.name != name || token.ca() != identity.ca_fingerprint() {
        return Ok(false);
    }
    let accepts = is_member(&identity, &args.peer)?;
    if settings.addresses() == *addresses && accepts != Some(false) {
        return init::print_existing(&settings, args.output).map(|()| true);
    }
    if settings.address() == addresses.public() || accepts != Some(true) {
        return Ok(false);
    }
    out::note(&format!(
        "{name} is already a member, so only its address is changed; the token remains valid"
    ));
    let done = change(target, name, addresses.public())?;
    if args.output.json {
        out::done(&done.message, true, true)?;
    }
    Ok(true)
}

/// Whether `peer` still accepts this node; a removed node has to join again. `None` if `peer` does not
/// answer.
fn is_member(identity: &Identity, peer: &str) -> anyhow::Result<Option<bool>> {
    let endpoint = identity.any_endpoint(peer)?;
    let endpoint = endpoint.connect_timeout(REQUEST_TIMEOUT).timeout(REQUEST_TIMEOUT);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    Ok(runtime.block_on(async {
        let mut client = ControlClient::new(dial::from_command(endpoint).await.ok()?);
        match client.status(StatusRequest { members_only: true, ..Default::default() }).await {
            Ok(_) => Some(true),
            Err(status) => (status.code() == tonic::Code::PermissionDenied).then_some(false),
        }
    }))
}

/// Saves every member's new address, so that the members find each other without a quorum.
pub(crate) fn renumber(data_dir: &Path, addresses: &[(String, String)]) -> anyhow::Result<()> {
    let mut directory = Directory::open(data_dir)?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let state = runtime.block_on(store::last_state(&directory.store()))?;
    let own = directory.settings().node;
    let mut listen = directory.settings().address().to_owned();
    let mut moved = Vec::new();
    for (name, address) in addresses {
        check_address(address)?;
        let Some((id, member)) = state.node_named(name) else {
            let known: Vec<_> = state.members.values().map(|peer| peer.name.as_str()).collect();
            bail!("no member is called {name}; the members are {}", known.join(", "));
        };
        if id == own {
            listen.clone_from(address);
        } else if member.address != *address {
            moved.push(Moved { id, from: member.address.clone(), to: address.clone() });
        }
    }
    if let Some(missing) = own_address::missing_ip(&listen)
        && directory.settings().advertise.is_none()
    {
        let name = &directory.settings().name;
        bail!(
            "this host does not have the address {missing}; add {name}=HOST:PORT with its new \
             address"
        );
    }
    directory.update(|settings| {
        settings.set_address(listen);
        settings.moved = moved;
    })?;
    out::data(&format!(
        "saved the new addresses; run the same command on every other member, then on each: {}",
        how_to_start(data_dir)
    ))
}
