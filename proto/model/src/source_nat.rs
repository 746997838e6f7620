//! Source NAT: which address the real servers see in place of the client's.

use std::net::{IpAddr, SocketAddr};

use serde::de::Error;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::{Forward, ServiceMatch, VipIndex, VirtualServer};

/// The source of the connections that NAT forwards. It is stored as in the document: a boolean,
/// `"vip"`, or a list.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum SourceNat {
    /// The client's address stays.
    #[default]
    Off,
    /// The holder's own address.
    Masquerade,
    /// The VIP that the client connected to.
    OwnVip,
    /// Any of these VIPs, which belong to the service's instance.
    Vips(Vec<IpAddr>),
}

impl SourceNat {
    /// How [`Self::OwnVip`] is written.
    pub const OWN_VIP: &str = "vip";

    #[must_use]
    pub fn is_on(&self) -> bool {
        *self != Self::Off
    }

    #[must_use]
    pub fn uses_vips(&self) -> bool {
        matches!(self, Self::OwnVip | Self::Vips(_))
    }

    /// The VIPs that are the sources of the connections to the service `at`.
    #[must_use]
    pub fn vips<'a>(&'a self, at: &'a ServiceMatch) -> &'a [IpAddr] {
        match (self, at) {
            (Self::OwnVip, ServiceMatch::Address { address, .. }) => std::slice::from_ref(address),
            (Self::Vips(vips), _) => vips,
            (Self::OwnVip, ServiceMatch::Fwmark { .. }) | (Self::Off | Self::Masquerade, _) => &[],
        }
    }
}

impl From<bool> for SourceNat {
    fn from(is_on: bool) -> Self {
        if is_on { Self::Masquerade } else { Self::Off }
    }
}

impl VirtualServer {
    /// Whether any real server or the sorry server gets source NAT, in any form.
    #[must_use]
    pub fn has_source_nat(&self) -> bool {
        self.nat_targets().any(|(_, source)| source.is_on())
    }

    /// The real servers and the sorry server that are reached by NAT, each with its setting.
    pub(crate) fn nat_targets(&self) -> impl Iterator<Item = (SocketAddr, &SourceNat)> {
        let real = self.real_servers.iter().map(|it| (it.address, it.lb_kind, it.source_nat));
        let sorry = self.sorry_server.iter().map(|it| (it.address, it.lb_kind, it.is_director));
        let by_nat =
            real.chain(sorry).filter(|(_, kind, _)| kind.unwrap_or(self.lb_kind) == Forward::Nat);
        by_nat.map(|(address, _, is_masqueraded)| {
            (address, if is_masqueraded { &SourceNat::Masquerade } else { &self.source_nat })
        })
    }
}

impl VipIndex<'_> {
    /// The real servers and the sorry server that are reached by NAT, each with the source that it
    /// sees. Other directors are masqueraded only after [`crate::Config::masquerade_to`].
    pub fn nat_sources<'a>(
        &self,
        server: &'a VirtualServer,
    ) -> impl Iterator<Item = (SocketAddr, &'a SourceNat)> {
        server.nat_targets().map(|(address, source)| {
            let is_masqueraded = source.uses_vips() && self.means_a_holder(address.ip());
            (address, if is_masqueraded { &SourceNat::Masquerade } else { source })
        })
    }

    /// Whether this is a loopback address or a VIP, and so always leads to a director.
    pub(crate) fn means_a_holder(&self, address: IpAddr) -> bool {
        address.is_loopback() || self.of(address).is_some()
    }
}

impl Serialize for SourceNat {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        match self {
            Self::Off | Self::Masquerade => self.is_on().serialize(to),
            Self::OwnVip => Self::OWN_VIP.serialize(to),
            Self::Vips(vips) => vips.serialize(to),
        }
    }
}

impl<'de> Deserialize<'de> for SourceNat {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        #[derive(Deserialize)]
        #[serde(untagged)]
        enum Stored {
            Switch(bool),
            Word(String),
            List(Vec<IpAddr>),
        }
        match Stored::deserialize(from)? {
            Stored::Switch(is_on) => Ok(is_on.into()),
            Stored::Word(word) if word == Self::OWN_VIP => Ok(Self::OwnVip),
            Stored::Word(word) => Err(D::Error::unknown_variant(&word, &[Self::OWN_VIP])),
            Stored::List(vips) => Ok(Self::Vips(vips)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Protocol, RealServer, Service, SorryServer};

    #[test]
    fn each_form_is_stored_as_it_is_written() {
        let list = SourceNat::Vips(vec!["10.0.0.1".parse().unwrap()]);
        for (form, text) in [
            (SourceNat::Off, "false"),
            (SourceNat::Masquerade, "true"),
            (SourceNat::OwnVip, "\"vip\""),
            (list, "[\"10.0.0.1\"]"),
        ] {
            assert_eq!(serde_json::to_string(&form).unwrap(), text);
            assert_eq!(serde_json::from_str::<SourceNat>(text).unwrap(), form);
        }
        assert!(serde_json::from_str::<SourceNat>("\"pool\"").is_err());
    }

    #[test]
    fn only_a_server_that_is_reached_by_nat_has_source_nat() {
        let address = "10.0.0.1:80".parse().unwrap();
        let mut server = VirtualServer::new(Service::Address(address), Protocol::Tcp);
        server.real_servers.push(RealServer::new(address));
        assert!(!server.has_source_nat());
        server.real_servers[0].source_nat = true;
        assert!(server.has_source_nat());
        (server.lb_kind, server.source_nat) = (Forward::Dr, SourceNat::OwnVip);
        assert!(!server.has_source_nat());
        let sorry = SorryServer { lb_kind: Some(Forward::Nat), ..SorryServer::new(address) };
        server.sorry_server = Some(sorry);
        assert!(server.has_source_nat());
    }
}
