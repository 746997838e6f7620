//! The codes of conditions. Their names are a stable interface, and reference/problems.md lists them.

use serde::{Deserialize, Serialize};

use super::Severity;

/// What several codes have in common.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Tag {
    /// It concerns a whole member, so it is listed once and not for each instance.
    OfMember,
    /// It is about a tracked item.
    Tracking,
    /// It is a check that ends by itself, within seconds.
    Pending,
    /// Some clients get no reply from a holder that has it.
    RefusesClients,
    /// A standby that has it may refuse clients, even if placement accepts that standby.
    Doubtful,
    /// It can't end while an interface of the instance is down.
    NeedsInterfaces,
    /// The member can't be counted on to vote.
    NotVoting,
    /// The member's status may be out of date.
    Uninformed,
    /// The director can't count on a pair's spare vote.
    Arbiter,
    /// Its remedy names `leasehold recover`, unless the condition
    /// [says otherwise](super::Condition::omits_recovery).
    Recovery,
}

macro_rules! codes {
    ($($code:ident, $name:literal, $severity:ident, [$($tag:ident),*], $remedy:literal;)*) => {
        /// The kind of a condition.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
        pub enum Code {
            $(#[serde(rename = $name)] $code,)*
            /// A code of a newer version.
            #[serde(other, rename = "unknown")]
            Unknown,
        }

        impl Code {
            pub const ALL: &[Self] = &[$(Self::$code),*];

            #[must_use]
            pub fn name(self) -> &'static str {
                match self {
                    $(Self::$code => $name,)*
                    Self::Unknown => "unknown",
                }
            }

            /// The usual severity. A condition may have another.
            #[must_use]
            pub fn severity(self) -> Severity {
                match self {
                    $(Self::$code => Severity::$severity,)*
                    Self::Unknown => Severity::Warning,
                }
            }

            #[must_use]
            pub fn has(self, tag: Tag) -> bool {
                match self {
                    $(Self::$code => [$(Tag::$tag),*].contains(&tag),)*
                    Self::Unknown => false,
                }
            }

            /// What to do, unless the condition has a remedy of its own.
            #[must_use]
            pub fn remedy(self) -> &'static str {
                match self {
                    $(Self::$code => $remedy,)*
                    Self::Unknown => "run `leasehold status` on the member concerned",
                }
            }
        }
    };
}

codes! {
    MemberTooOld, "member_too_old", Down, [],
        "start that member with this version or, if it is lost for good, remove it";
    InstanceUnserved, "instance_unserved", Down, [],
        "run `leasehold explain` with the instance's name";
    ForkLost, "fork_lost", Down, [OfMember, NotVoting, Uninformed, Recovery],
        "run `leasehold rejoin` on this member";
    Fork, "fork", Warning, [],
        "run `leasehold rejoin` on the members of the other side";
    NoQuorum, "no_quorum", Down, [Uninformed, Recovery],
        "start or reconnect a majority of the voters; if they run, check every member's firewall";
    Removed, "removed", Down, [Uninformed],
        "stop the daemon and wipe the data directory, which contains the cluster's keys";
    NotReached, "not_reached", Warning, [Uninformed],
        "allow TCP and UDP from the other members to that port in this host's firewall";
    LeaderSilent, "leader_silent", Warning, [Uninformed],
        "ask again in a moment";
    AlertsSilenced, "alerts_silenced", Notice, [],
        "to end the silence, run `leasehold silence --end`";
    Paused, "paused", Notice, [],
        "to end the pause, run `leasehold resume`";
    NeedsWitness, "needs_witness", Notice, [],
        "add a witness or an arbiter to the cluster file; see guides/pair.md in the manual";
    ArbiterFailing, "arbiter_failing", Warning, [Arbiter],
        "check the arbiter, and run `leasehold doctor` on that director";
    ArbiterUnfit, "arbiter_unfit", Warning, [Arbiter],
        "choose another arbiter; see guides/pair.md in the manual";
    ArbiterUntested, "arbiter_untested", Notice, [Arbiter],
        "wait until the test has ended";
    ArbiterSlow, "arbiter_slow", Notice, [],
        "use a quicker arbiter or a longer ttl";
    ArbiterOnOtherNetwork, "arbiter_on_other_network", Notice, [],
        "give the arbiter an address that is reached by the clients' network";
    SpareVoteLost, "spare_vote_lost", Warning, [Arbiter],
        "start or reconnect the other director";
    DynamicQuorum, "dynamic_quorum", Notice, [],
        "to let any majority serve, run `leasehold quorum auto` or `leasehold quorum fixed`";
    ClusterFile, "cluster_file", Warning, [],
        "start Leasehold on every listed host, or correct the file";
    FileNotApplied, "file_not_applied", Warning, [],
        "compare with `leasehold diff` on that member, and run `leasehold reload` there";
    UnconfirmedChange, "unconfirmed_change", Notice, [],
        "to keep the change, run `leasehold confirm`";
    Migration, "migration", Notice, [],
        "see `leasehold migrate status`";
    KeepalivedRunning, "keepalived_running", Warning, [],
        "run `systemctl disable --now keepalived` there, or `leasehold migrate forget` if it serves \
         other VIPs";
    LeftToKeepalived, "left_to_keepalived", Ineligible, [],
        "to take over, run `systemctl disable --now keepalived` on its backups and then on its \
         master, and remove the VIP if it stays bound; to rehearse first, see guides/migrating.md \
         in the manual";
    Witness, "witness", Ineligible, [OfMember],
        "nothing to do";
    WitnessSecret, "witness_secret", Warning, [],
        "replace the witness's secret with the output of `leasehold secret witness` on a \
         director, and restart the witness";
    SecretsDiffer, "secrets_differ", Warning, [],
        "copy the newest secret to every director, give each witness the output of `leasehold \
         secret witness`, and restart that witness";
    MemberUnreachable, "member_unreachable", Ineligible, [OfMember, NotVoting],
        "start its daemon, and check that its firewall admits TCP and UDP on that port";
    MemberJoining, "member_joining", Notice, [OfMember, NotVoting],
        "start its daemon, or wait a few seconds if it runs";
    Drained, "drained", Ineligible, [OfMember],
        "run `leasehold undrain` when the maintenance is over";
    Stopping, "stopping", Ineligible, [OfMember, NotVoting],
        "start its daemon again when the maintenance is over";
    Lagging, "lagging", Behind, [OfMember, Doubtful, NotVoting, Uninformed],
        "check its load, its disk and the MTU on the path to it";
    AddressLost, "address_lost", Warning, [],
        "restore the address, or run `leasehold member address`";
    PathDown, "path_down", Warning, [],
        "check the network, and allow UDP on the members' port and EtherType 0x88b5 on the \
         VIPs' link";
    DiskFull, "disk_full", Warning, [],
        "free some space in the data directory's file system";
    FenceDisplaced, "fence_displaced", Impaired, [OfMember],
        "make the other BPF program attach last";
    FenceMarkErased, "fence_mark_erased", Warning, [],
        "keep that program off the interface, or move those clients off this director";
    InterfaceDown, "interface_down", Ineligible, [RefusesClients],
        "bring the interface up, correct its name, or set `director.NAME.interface` if it has \
         another name on this director";
    SharedOnLink, "shared_on_link", Ineligible, [RefusesClients],
        "put a shared VIP on lo or a dummy interface";
    TrackingFault, "tracking_fault", Ineligible, [Tracking],
        "repair the tracked interface, endpoint, process, file or script";
    ScriptFailed, "script_failed", Ineligible, [Tracking, Doubtful],
        "repair the service that the script checks, or set `follow_role` if it checks a role";
    RoleStandby, "role_standby", Ineligible, [Tracking, Doubtful],
        "nothing to do, if another director has the role";
    NeverHolds, "never_holds", Ineligible, [Tracking],
        "nothing to do, unless that director should hold the instance";
    RoleClaimed, "role_claimed", Notice, [Tracking],
        "demote all but one of these servers";
    TrackingPending, "tracking_pending", Ineligible, [Tracking, Pending],
        "wait for the first result, or check that the script ends";
    Yielding, "yielding", Ineligible, [],
        "stop the other router when Leasehold is to take over";
    BindFailed, "bind_failed", Ineligible, [RefusesClients, NeedsInterfaces],
        "remove the cause, and the director tries again by itself";
    OtherCluster, "other_cluster", Ineligible, [],
        "join that cluster, or remove the VIP from one of the two configurations";
    ScriptCannotStart, "script_cannot_start", Ineligible, [Tracking],
        "install the script, or correct its path, owner or user";
    BalancingFailed, "balancing_failed", Impaired, [RefusesClients],
        "change that setting on the director, or install what is missing";
    FirewalldBypassed, "firewalld_bypassed", Warning, [],
        "install IPVS (the kernel module ip_vs) and restart Leasehold, or accept open ports with \
         `dataplane = \"nftables\"`";
    RouteRefused, "route_refused", Impaired, [],
        "repair the route's interface or gateway on that director, or correct the route; if the \
         problem outlasts the repair, `leasehold move` the instance there";
    BalancingLate, "balancing_late", Impaired, [RefusesClients],
        "check the director's load, and whether `nft` hangs";
    TooFewRealServers, "too_few_real_servers", Impaired, [RefusesClients, Doubtful],
        "repair the real servers or the route to them, see `leasehold rs list`";
    RealServersRecovered, "real_servers_recovered", Notice, [],
        "wait for the other directors' checks";
    BindUntested, "bind_untested", Impaired, [Pending, NeedsInterfaces],
        "wait a few seconds";
    RoutesUnchecked, "routes_unchecked", Suspect, [Pending],
        "wait a few seconds";
    ClientNetwork, "client_network", Suspect, [],
        "check the director's addresses, routes and firewall, and the VIP's address";
    ClientCheckFailed, "client_check_failed", Down, [],
        "check the service, the holder's firewall and its switch port";
    ClientCheckFailedBefore, "client_check_failed_before", Suspect, [],
        "repair that director, and the problem ends once the check has passed for 60 s";
    DirectorUnproven, "director_unproven", Notice, [],
        "repair that director, and try it with `leasehold move`";
    PingUnanswered, "ping_unanswered", Warning, [],
        "check the holder's firewall and switch port, or set `client_ping = false` if pings are \
         blocked on purpose";
    NatUnanswered, "nat_unanswered", Warning, [],
        "check that the holder's firewall forwards the traffic, and that the real servers reply \
         through the holder; if they do not, as on the clients' network, set source_nat";
    RealServerLacksVip, "real_server_lacks_vip", Warning, [],
        "run `leasehold realserver up --persist` with that VIP on the real server, and check its \
         firewall";
    VipCannotReachServer, "vip_cannot_reach_server", Warning, [],
        "give the instance a VIP on that server's network and name it in `source_nat`, or route \
         the VIP from the server through the directors, or set `source_nat = true`";
    ConnectionsNotCopied, "connections_not_copied", Warning, [],
        "check that director's load, and that the holder reaches its port over TCP";
    CopyingPrevented, "copying_prevented", Notice, [],
        "remove the cause, or set `keep_connections = false` for all virtual servers";
    ConntrackFull, "conntrack_full", Warning, [],
        "raise net.netfilter.nf_conntrack_max, or shorten the timeouts";
    SourcePortsLow, "source_ports_low", Warning, [],
        "set `source_nat = \"vip\"`, or list more VIPs in `source_nat`, or add real servers";
    DescriptorsLow, "descriptors_low", Warning, [],
        "raise LimitNOFILE in the daemon's unit, or fs.file-max";
    Flapping, "flapping", Notice, [],
        "set the `preempt_delay_ms` or the ttl that the problem names";
    CloudUnattached, "cloud_unattached", Warning, [RefusesClients],
        "wait for the provider, or see the holder's other problems";
    CloudFailed, "cloud_failed", Impaired, [],
        "check the director's credentials and its route to the provider";
    CloudUntested, "cloud_untested", Impaired, [Pending],
        "wait a few seconds";
    CloudRecovered, "cloud_recovered", Suspect, [],
        "wait for the holder's next call";
    CloudAttachFailed, "cloud_attach_failed", Warning, [Doubtful],
        "find the cause in the director's log, repair it, and move the instance there";
    HolderProbeDown, "holder_probe_down", Impaired, [OfMember],
        "free the port, or give `--holder-probe` another address";
    HookFailed, "hook_failed", Warning, [RefusesClients, Doubtful],
        "remove the cause, which the director's log shows, or move the instance";
    NotifyKilled, "notify_killed", Warning, [],
        "raise `notify_timeout_ms` or repair the script, and then move the instance";
    NotifyFailed, "notify_failed", Notice, [],
        "do by hand what the script has left undone, and repair it; the notice ends when the script \
         succeeds, or after an hour";
    NotifyCannotStart, "notify_cannot_start", Warning, [],
        "repair the script or its user, and then `touch` the script";
    CheckCertificateExpiring, "check_certificate_expiring", Warning, [],
        "replace the file and its key on that director, which needs no reload";
    ChannelFailing, "channel_failing", Notice, [],
        "correct or remove it in `[global.alerts]`, and run `leasehold alert test`";
    AddressConflict, "address_conflict", Warning, [],
        "remove the address from that host";
    ForeignMaster, "foreign_master", Warning, [],
        "stop that router, or give one of the two another virtual router id";
    TrackingWarning, "tracking_warning", Warning, [Tracking, Doubtful],
        "repair the tracked item or, if it checks a role, set `follow_role` and remove its weight";
    RealServerDown, "real_server_down", Warning, [],
        "repair the real server or the route to it";
}

impl Code {
    /// The codes of what a host lacks for new connections.
    pub const SHORTAGES: [Self; 3] =
        [Self::ConntrackFull, Self::SourcePortsLow, Self::DescriptorsLow];

    /// The codes by which tracking makes a director ineligible. An instance has at most one.
    pub const TRACKING_FAULTS: [Self; 5] = [
        Self::TrackingFault,
        Self::ScriptFailed,
        Self::RoleStandby,
        Self::TrackingPending,
        Self::NeverHolds,
    ];
}
