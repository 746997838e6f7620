//! Which log entries may come from a witness.

use leasehold_model::{NodeId, Role};

use super::{Command, PauseChange, State};

/// The reason given for anything that a witness may not do.
pub const WITNESS_REFUSAL: &str = "a witness may not change the cluster; run this on a director";

impl Command {
    /// Whether only a director may add this command to the log. A witness that leads may add the
    /// others, which keep the VIPs served.
    #[must_use]
    pub fn needs_director(&self) -> bool {
        match self {
            Self::Leases { changes } => changes.iter().any(Self::needs_director),
            Self::CaughtUp { key, .. } => key.is_some(),
            Self::Alert(alert) => alert.needs_director(),
            Self::Pause(change) => !matches!(change, PauseChange::Countdown { .. }),
            Self::Grant { .. }
            | Self::ClientRecords { .. }
            | Self::CommonResults { .. }
            | Self::Release { .. }
            | Self::Handover { .. }
            | Self::Retired { .. }
            | Self::Started { .. }
            | Self::Stopping { .. }
            | Self::Address { .. }
            | Self::SpareAddresses { .. }
            | Self::Record { .. }
            | Self::Work(_)
            | Self::LeftToKeepalived { .. }
            | Self::Shortened { .. }
            | Self::RenewWithVoters => false,
            Self::Found { .. }
            | Self::Apply { .. }
            | Self::Revise(_)
            | Self::Discard
            | Self::Transaction(_)
            | Self::Unconfirmed { .. }
            | Self::Confirm { .. }
            | Self::Revert { .. }
            | Self::Pin { .. }
            | Self::Unpin { .. }
            | Self::Drain { .. }
            | Self::Vote { .. }
            | Self::AddToken { .. }
            | Self::Admit { .. }
            | Self::Enrol { .. }
            | Self::Remove { .. }
            | Self::Withdraw { .. }
            | Self::Override { .. }
            | Self::OwnRealServers { .. }
            | Self::Asked { .. }
            | Self::Silence(_)
            | Self::Migration(_)
            | Self::Retime { .. }
            | Self::DynamicQuorum(_)
            | Self::AutoQuorum
            | Self::SpareVote(_)
            | Self::Yield { .. }
            | Self::Forks(_)
            | Self::Overrule { .. }
            | Self::Credentials(_) => true,
        }
    }

    /// Whether `witness` may ask the leader for this command: an event, an alert, or a fact about
    /// itself.
    #[must_use]
    pub fn may_come_from_witness(&self, witness: NodeId) -> bool {
        if let Self::Started { node, .. }
        | Self::CaughtUp { node, key: None }
        | Self::Stopping { node, .. }
        | Self::Address { node, .. }
        | Self::SpareAddresses { node, .. } = self
        {
            return *node == witness;
        }
        matches!(self, Self::Record { .. } | Self::Alert(_)) && !self.needs_director()
    }
}

impl State {
    /// Whether new witnesses are restricted. That begins with the first entry of format 8, when every
    /// director signs, and no entry can end it.
    #[must_use]
    pub fn restricts_witnesses(&self) -> bool {
        self.clients.is_some()
    }

    /// Whether `node` is a witness that should lead only while no director can.
    #[must_use]
    pub fn leads_as_last_resort(&self, node: NodeId) -> bool {
        self.restricts_witnesses()
            && self.role_of(node) == Some(Role::Witness)
            && self.members.values().any(|member| member.role == Role::Director && member.votes)
    }

    #[must_use]
    pub fn role_of(&self, node: NodeId) -> Option<Role> {
        self.members.get(&node).map(|member| member.role)
    }
}
