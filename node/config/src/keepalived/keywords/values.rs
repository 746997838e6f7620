//! How keepalived spells values, shared by import and export.

use leasehold_model::{
    AuthType, Family, LvsTimeouts, ParamMatch, Scope, TunnelChecksum, VrrpVersion,
};

/// An enum with one word in keepalived.conf for each variant.
pub(crate) trait Spelled: Sized {
    fn word(self) -> &'static str;
    fn from_word(word: &str) -> Option<Self>;
}

macro_rules! spelled {
    ($type:ty: $($variant:ident = $word:literal),+) => {
        impl Spelled for $type {
            fn word(self) -> &'static str {
                match self { $(Self::$variant => $word,)+ }
            }

            fn from_word(word: &str) -> Option<Self> {
                match word { $($word => Some(Self::$variant),)+ _ => None }
            }
        }
    };
}

spelled!(AuthType: Pass = "PASS", Ah = "AH");
spelled!(Family: Inet = "inet", Inet6 = "inet6");
spelled!(ParamMatch: Exact = "exact", Initial = "initial", Partial = "partial");
spelled!(Scope: Global = "global", Site = "site", Link = "link", Host = "host");
spelled!(TunnelChecksum: Nocsum = "nocsum", Csum = "csum", Remcsum = "remcsum");
spelled!(VrrpVersion: V2 = "2", V3 = "3");

/// The arguments of `lvs_timeouts`, such as `tcp 900 udp 300`.
pub(crate) fn timeouts_text(timeouts: &LvsTimeouts) -> String {
    let LvsTimeouts { tcp, tcpfin, udp } = *timeouts;
    let all = [("tcp", tcp), ("tcpfin", tcpfin), ("udp", udp)];
    let given = all.into_iter().filter_map(|(word, value)| Some(format!("{word} {}", value?)));
    given.collect::<Vec<_>>().join(" ")
}
