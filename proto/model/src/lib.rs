//! The types that every layer shares: identifiers, instants and the cluster's configuration.
//!
//! Nothing here does I/O, reads a clock or depends on a wire format.

mod auth_hmac;
mod backoff;
mod cause;
mod change;
mod check;
mod client_check;
mod cloud;
mod condition;
mod config;
mod connectivity;
mod copies;
mod end_connections;
mod endpoint;
mod fnv;
mod id;
mod load;
mod member;
mod never_holds;
mod notify;
mod overriding;
mod own_real_servers;
pub mod pairs;
pub mod phrases;
mod pool_check;
mod port_set;
mod refusal;
mod report_format;
mod rest;
mod route;
mod scheduler;
mod secret;
mod service_match;
mod shared_map;
mod sorted;
mod source_nat;
mod time;
mod track;
mod tracked_item;
mod verdict;
mod virtual_server;
mod vrrp;
mod zoned;

pub use auth_hmac::{AntiReplay, AuthHmac, HmacKey, HmacMode};
pub use backoff::Backoff;
pub use cause::Cause;
pub use change::Change;
pub use check::{
    Check, CheckKind, Digest, DnsCheck, FileCheck, HttpCheck, HttpVersion, MiscCheck, Pattern,
    RecordType, SmtpCheck, SmtpHost, Sni, Source, TlsCheck, Trust, UdpCheck, UdpReply, Url,
};
pub use client_check::{
    CLIENT_TIMEOUT_MS, ClientCheck, ClientCheckResult, ClientFailure, ClientView, UnansweredPings,
};
pub use cloud::{AttachmentStatus, AwsSettings, Cloud, CloudCommands, CloudUrls, HetznerSettings};
pub use condition::{Code, Condition, ConditionCause, Conditions, Problem, Severity, Since, Tag};
pub use config::{Auth, AuthType, Candidate, Config, Global, Instance, Scope, Unit, Vip};
pub use connectivity::{Connectivity, ConnectivityFault, HelloResults};
pub use copies::{CopyReport, CopyState};
pub use end_connections::EndConnections;
pub use endpoint::TrackEndpoint;
pub use fnv::fnv1a;
pub use id::{Epoch, GroupId, NodeId, Revision};
pub use load::{Dataplane, LvsTimeouts, SyncDaemon};
pub use member::{
    Down, DownReason, ForeignRouter, ForwardingReport, MemberReport, OtherClusters, Role,
};
pub use notify::{Alerts, Notify, SmtpServer, SmtpTls};
pub use overriding::{Override, Overrides, RealName, overridden_since};
pub use pool_check::{FIRST_ANSWER_MS, PoolCheck};
pub use port_set::{PortRange, PortSet};
pub use refusal::RefusalCode;
pub use rest::Rest;
pub use route::{Network, Route, RouteKind, Rule};
pub use scheduler::{Scheduler, SchedulerFlags};
pub use secret::SecretUrl;
pub use service_match::{ServiceMatch, VipIndex};
pub use shared_map::SharedMap;
pub use sorted::{Difference, Keyed, Sorted};
pub use source_nat::SourceNat;
pub use time::BootNanos;
pub use track::{
    ParamMatch, SyncGroup, SyncGroupDirector, TrackFile, TrackProcess, TrackScript, Tracking,
    Weight,
};
pub use tracked_item::{ItemKind, ItemResult, TrackedItem};
pub use verdict::HealthVerdict;
pub use virtual_server::{
    Damping, Family, Forward, Fwmark, GroupEntry, Persistence, Protocol, RealServer, Script,
    ServerKey, Service, SorryServer, Tunnel, TunnelChecksum, TunnelKind, VirtualServer,
    VirtualServerGroup,
};
pub use vrrp::{Adverts, ForeignMaster, Garp, OWNER, Vmac, VrrpVersion};
pub use zoned::{Zoned, zone_of};
