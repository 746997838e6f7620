//! What the holder of a client certificate may do.

use std::fmt;

/// A client's access level. Each level includes the levels before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Rights {
    /// Read the state of the cluster.
    View,
    /// Move VIPs, drain directors and real servers, and silence alerts.
    Operate,
    /// Read and change the configuration, and change the members.
    Administer,
}

impl Rights {
    pub const ALL: [Self; 3] = [Self::View, Self::Operate, Self::Administer];

    /// The prefix of the name in a client certificate. Versions without access levels know only
    /// `client`, so they refuse a restricted certificate instead of granting it everything.
    pub(super) fn prefix(self) -> &'static str {
        match self {
            Self::View => "view",
            Self::Operate => "oper",
            Self::Administer => "client",
        }
    }
}

impl fmt::Display for Rights {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::View => "view",
            Self::Operate => "operate",
            Self::Administer => "administer",
        })
    }
}
