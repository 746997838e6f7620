//! Keywords of VRRP instances, sync groups and what they track.

use super::Block::{
    AuthHmac, Authentication, Instance, Script, SyncGroup, TrackFile, TrackProcess, VirtualAddress,
    VirtualRoute, VirtualRule,
};
use super::Status::{NotApplicable, NotYet, Supported};
use super::{Row, Table};

pub(super) const TABLE: Table = &[
    (Instance, INSTANCE),
    (Instance, INSTANCE_TRACKING),
    (Authentication, AUTHENTICATION),
    (AuthHmac, AUTH_HMAC),
    (VirtualAddress, VIRTUAL_ADDRESS),
    (VirtualRoute, VIRTUAL_ROUTE),
    (VirtualRule, VIRTUAL_RULE),
    (SyncGroup, SYNC_GROUP),
    (Script, SCRIPT),
    (TrackProcess, TRACK_PROCESS),
    (TrackFile, TRACK_FILE),
];

const INSTANCE: &[Row] = &[
    (
        "state",
        Supported,
        "has only two effects: nopreempt needs BACKUP, and MASTER makes the default priority 255",
    ),
    ("interface", Supported, "may differ between directors"),
    ("virtual_router_id", Supported, "1 to 255; must be the same on every director"),
    ("priority", Supported, "1 to 255; the default is 100"),
    (
        "advert_int",
        Supported,
        "0.01 to 40.95 seconds with VRRPv3, whole seconds up to 255 with VRRPv2; a fraction \
         implies VRRPv3",
    ),
    (
        "version",
        Supported,
        "2 or 3; IPv6 always uses 3; with version 2, a fraction in advert_int is rounded",
    ),
    ("authentication", Supported, "VRRPv2 only; must be the same on every director"),
    ("virtual_ipaddress", Supported, "must be the same on every director"),
    ("preempt", Supported, "the default"),
    ("nopreempt", Supported, "only with state BACKUP, as in keepalived"),
    ("preempt_delay", Supported, "0 to 1000 seconds"),
    (
        "virtual_ipaddress_excluded",
        Supported,
        "addresses of either family that are not listed in adverts; must be the same on every \
         director",
    ),
    (
        "no_virtual_ipaddress",
        Supported,
        "suppresses the warning about missing VIPs; without VIPs, VRRPv3 sends no adverts",
    ),
    (
        "virtual_routes",
        Supported,
        "see the table of options for this block; must be the same on every director",
    ),
    (
        "virtual_rules",
        Supported,
        "see the table of options for this block; must be the same on every director",
    ),
    ("promote_secondaries", NotApplicable, "the daemon sets this sysctl by itself"),
    ("accept", NotApplicable, "the holder always accepts packets for its VIPs"),
    ("no_accept", NotYet, "the holder always accepts packets for its VIPs"),
    ("vrf", NotYet, "adverts are sent on the instance's interface"),
    (
        "down_timer_adverts",
        NotApplicable,
        "Leasehold moves a VIP when the lease expires, and does not count missed adverts",
    ),
    (
        "mcast_src_ip unicast_src_ip",
        Supported,
        "becomes the src_ip of the file's director; ignored in a file that applies to all \
         directors",
    ),
    ("mcast_dst_ip", Supported, "must be the same on every director"),
    (
        "unicast_peer",
        Supported,
        "the peers and unicast_src_ip of all files are merged into one list; a director sends to \
         all addresses except its own",
    ),
    ("unicast_ttl", Supported, "1 to 255"),
    ("unicast_fault_no_peer", NotApplicable, "without a peer, adverts are sent by multicast"),
    (
        "check_unicast_src",
        NotApplicable,
        "always on: with unicast_peer, only adverts from listed peers are accepted",
    ),
    (
        "use_vmac",
        Supported,
        "creates a macvlan with the address 00:00:5e:00:01:VRID, or :02: for IPv6; its default \
         name is vrrp.VRID or vrrp6.VRID",
    ),
    (
        "vmac_xmit_base",
        Supported,
        "adverts are sent from the underlying interface; implied by unicast",
    ),
    ("use_vmac_addr", NotYet, "a VIP on another interface uses the MAC address of that interface"),
    ("use_ipvlan", NotYet, "VIPs have the MAC address of the holder's interface"),
    ("auth_hmac", Supported, "adverts are signed as by keepalived 2.4.2 and later"),
    (
        "skip_check_adv_addr lower_prio_no_advert higher_prio_send_advert owner_ignore_adverts",
        NotApplicable,
        "in Leasehold, the lease decides which director holds the VIP; adverts only announce the \
         holder",
    ),
    (
        "strict_mode",
        NotApplicable,
        "it only turns authentication off; packets to the VIP are accepted",
    ),
    ("v3_checksum_as_v2", Supported, "applies to VRRPv3 over IPv4"),
    (
        "old_unicast_checksum",
        NotApplicable,
        "it is only needed for peers older than keepalived 1.3",
    ),
    ("native_ipv6", NotApplicable, "keepalived ignores it too"),
    (
        "garp_master_delay garp_master_refresh garp_lower_prio_delay",
        Supported,
        "0 to 86400 seconds; the default comes from global_defs",
    ),
    (
        "garp_master_repeat garp_master_refresh_repeat garp_lower_prio_repeat",
        Supported,
        "up to 1000; the default comes from global_defs",
    ),
    (
        "garp_extra_if vmac_garp_intvl",
        NotYet,
        "Leasehold announces a VIP only on the VIP's interface",
    ),
    (
        "timer_expired_backup thread_timer_expired",
        NotApplicable,
        "always on: if a director stalls for too long, its lease expires",
    ),
    (
        "notify_master notify_backup notify_fault notify_stop notify_deleted notify \
         notify_master_rx_lower_pri",
        Supported,
        "a command, in quotes if it has arguments, followed by an optional user and group; each \
         director runs the command from its own file",
    ),
    ("notify_priority_changes", Supported, "also sends notifications when the priority changes"),
    ("smtp_alert", Supported, "the default comes from global_defs"),
    ("lvs_sync_daemon_interface", Supported, "the old form of lvs_sync_daemon"),
    (
        "linkbeat_use_polling",
        NotApplicable,
        "Leasehold does not poll links, because the kernel reports every change",
    ),
    ("kernel_rx_buf_size", NotApplicable, "buffers are sized by the kernel"),
    ("debug", NotApplicable, "keepalived ignores it too"),
];

const INSTANCE_TRACKING: &[Row] = &[
    (
        "track_interface track_script",
        Supported,
        "NAME [weight -253 to 253 [reverse]]; without a weight, or with 0, a failure is a fault",
    ),
    (
        "track_file track_process",
        Supported,
        "NAME [weight -254 to 254 [reverse]]; the weight defaults to the one in the definition",
    ),
    ("track_bfd", Supported, "becomes a tracked script that queries BIRD or FRR"),
    (
        "dont_track_primary",
        Supported,
        "the instance does not enter the FAULT state when its own interface is down",
    ),
    ("track_src_ip", NotYet, "Leasehold does not track the source address of adverts"),
];

const AUTHENTICATION: &[Row] = &[
    ("auth_type", Supported, "PASS or AH"),
    ("auth_pass", Supported, "only the first 8 bytes are used"),
];

const AUTH_HMAC: &[Row] = &[(
    "key active_key time_window anti_replay mode",
    Supported,
    "must be the same on every member",
)];

const VIRTUAL_ADDRESS: &[Row] = &[
    ("brd dev label scope", Supported, "as in `ip address add`"),
    (
        "noprefixroute",
        Supported,
        "the VIP becomes a /32 or /128, which adds no route to its network",
    ),
    ("use_vmac", NotYet, "the VIP has the MAC address of the holder's interface"),
    ("peer", NotYet, "Leasehold adds the VIP without a peer address"),
    (
        "home -nodad mngtmpaddr autojoin",
        NotYet,
        "Leasehold ignores this flag, and always adds IPv6 VIPs without duplicate address \
         detection",
    ),
    ("preferred_lft", NotYet, "Leasehold derives the lifetime of an address from the lease"),
    ("no_track track_group", NotYet, "the VIP's interface is always tracked"),
];

const VIRTUAL_ROUTE: &[Row] = &[
    (
        "to inet inet6 via gw dev oif src table metric priority preference scope type mtu onlink \
             unicast blackhole unreachable prohibit",
        Supported,
        "as in `ip route`; a table is a number or one of the names `main`, `local` and `default`",
    ),
    (
        "or from as nexthop nhid encap vrf tos dsfield local broadcast multicast throw nat \
             anycast xresolve prefix",
        NotYet,
        "the whole route is ignored",
    ),
    (
        "proto protocol hoplimit advmss rtt rttvar reordering window cwnd ssthresh realms rto_min \
         initcwnd initrwnd quickack congctl features add append prepend pref expires ttl-propagate \
         fastopen_no_cookie no_track track_group weight",
        NotYet,
        "the route is set up without this option",
    ),
];

const VIRTUAL_RULE: &[Row] = &[
    (
        "inet inet6 from to iif dev oif fwmark priority order preference pref table lookup",
        Supported,
        "as in `ip rule`; a table is a number or one of the names `main`, `local` and `default`",
    ),
    (
        "not tos dsfield goto nop type realms suppress_prefixlength suppress_ifgroup tunnel-id \
         uidrange l3mdev ipproto sport dport",
        NotYet,
        "the whole rule is ignored",
    ),
    ("proto protocol no_track track_group", NotYet, "the rule is set up without this option"),
];

const SYNC_GROUP: &[Row] = &[
    (
        "group",
        Supported,
        "the names of the member instances, which share one lease and move together",
    ),
    (
        "sync_group_tracking_weight",
        Supported,
        "always on: weights apply in a sync group even without this keyword",
    ),
    (
        "track_interface track_script track_file track_process",
        Supported,
        "applies to every instance in the group; otherwise as in vrrp_instance",
    ),
    ("track_bfd", Supported, "becomes a tracked script that queries BIRD or FRR"),
    (
        "notify_master notify_backup notify_fault notify_stop notify notify_priority_changes",
        Supported,
        "applies once to the whole group; each director keeps its own",
    ),
    ("smtp_alert", Supported, "the default comes from global_defs"),
    ("global_tracking", NotApplicable, "keepalived ignores it too"),
];

const SCRIPT: &[Row] = &[
    (
        "script",
        Supported,
        "healthy while it exits with status 0; use an absolute path, and quotes if it has \
         arguments",
    ),
    ("interval timeout", Supported, "0.001 to 86400 seconds; the timeout defaults to the interval"),
    (
        "weight",
        Supported,
        "-253 to 253 [reverse]; the default for track_script; with 0, a failure is a fault",
    ),
    (
        "rise fall",
        Supported,
        "the number of consecutive results that changes the state; the default is 1",
    ),
    ("user", Supported, "a user and an optional group; defaults to script_user"),
    ("init_fail", Supported, "the script counts as failed until its first result"),
];

const TRACK_PROCESS: &[Row] = &[
    ("process", Supported, "a name or a path, and its parameters"),
    ("param_match", Supported, "initial or partial; by default every parameter must match exactly"),
    (
        "full_command",
        Supported,
        "compares the command line instead of the kernel's name for the process",
    ),
    (
        "weight",
        Supported,
        "-254 to 254 [reverse]; the default for track_process; with 0, a failure is a fault",
    ),
    (
        "quorum quorum_max",
        Supported,
        "the minimum (quorum) and maximum (quorum_max) number of processes that counts as healthy",
    ),
    ("delay terminate_delay fork_delay", Supported, "0 to 86400 seconds"),
];

const TRACK_FILE: &[Row] = &[
    (
        "file",
        Supported,
        "the file holds a number, which is multiplied by the weight and added to the priority",
    ),
    ("weight", Supported, "-254 to 254 [reverse]; the default for track_file lines; 1 if not set"),
    (
        "init_file",
        Supported,
        "[VALUE] [overwrite]: writes VALUE (default 0) if the file does not exist, or always with \
         overwrite",
    ),
];
