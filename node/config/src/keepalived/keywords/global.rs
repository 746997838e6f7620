//! Keywords outside any block and in `global_defs`.

use super::Block::{GarpGroup, GlobalDefs, Root, Ssl, TrackGroup};
use super::Status::{NotApplicable, NotYet, Supported};
use super::{Row, Table};

pub(super) const TABLE: Table = &[
    (Root, ROOT),
    (GarpGroup, GARP_GROUP),
    (TrackGroup, TRACK_GROUP),
    (Ssl, SSL),
    (GlobalDefs, IDENTITY_AND_SCRIPTS),
    (GlobalDefs, VRRP_DEFAULTS),
    (GlobalDefs, DAEMON_SETTINGS),
];

const ROOT: &[Row] = &[
    ("global_defs", Supported, "see the table for this block"),
    ("vrrp_instance", Supported, "defines an instance; see the table for this block"),
    ("include", Supported, "the path is relative to the directory of the including file"),
    (
        "includer includem includew includeb includea",
        Supported,
        "like include; with any of them, a missing or unreadable file is an error",
    ),
    (
        "vrrp_sync_group",
        Supported,
        "instances that share one lease; the members must be the same in every file",
    ),
    (
        "vrrp_script",
        Supported,
        "each director keeps its own command; the other settings come from the first file",
    ),
    ("vrrp_track_process", Supported, "if the files differ, the first file is used"),
    ("track_file vrrp_track_file", Supported, "if the files differ, the first file is used"),
    (
        "virtual_server",
        Supported,
        "served by the holder of its address; the real servers must be the same in every file",
    ),
    ("virtual_server_group", Supported, "the entries must be the same in every file"),
    (
        "bfd_instance",
        Supported,
        "BIRD or FRR runs the session: see [BGP](../recipes/bgp.md#tracking-a-bfd-session)",
    ),
    ("static_ipaddress", NotYet, "add the addresses to the system's network configuration"),
    ("static_routes", NotYet, "add the routes to the system's network configuration"),
    ("static_rules", NotYet, "add the rules to the system's network configuration"),
    ("track_group", NotYet, "Leasehold does not track static addresses, routes or rules"),
    ("garp_group", NotYet, "announcement intervals can't be set per group; use vrrp_garp_interval"),
    (
        "SSL",
        NotYet,
        "Leasehold's SSL_GET sends no client certificate; like keepalived, it accepts any server \
         certificate",
    ),
    ("net_namespace net_namespace_ipvs", NotYet, "start the daemon inside the namespace"),
    ("interface_up_down_delays", NotYet, "Leasehold reacts at once when a link goes up or down"),
    (
        "linkbeat_use_polling linkbeat_interfaces",
        NotApplicable,
        "Leasehold does not poll links, because the kernel reports every change",
    ),
    ("namespace_with_ipsets", NotApplicable, "Leasehold uses no ipsets"),
    (
        "use_pid_dir",
        NotApplicable,
        "each daemon has its own data directory, and there are no pid files",
    ),
    (
        "instance",
        NotApplicable,
        "to run several Leasehold daemons, give each its own data directory",
    ),
    ("child_wait_time", NotApplicable, "Leasehold has no VRRP or checker process to wait for"),
];

const GARP_GROUP: &[Row] = &[(
    "garp_interval gna_interval interface interfaces",
    NotYet,
    "announcement intervals can't be set per group; use vrrp_garp_interval",
)];

const TRACK_GROUP: &[Row] =
    &[("group", NotYet, "Leasehold does not track static addresses, routes or rules")];

const SSL: &[Row] = &[
    (
        "ca",
        NotApplicable,
        "keepalived accepts any certificate even with this setting; to make Leasehold verify \
         certificates, set tls.trust in the TOML document",
    ),
    ("password certificate key", NotYet, "SSL_GET sends no client certificate"),
];

const IDENTITY_AND_SCRIPTS: &[Row] = &[
    ("router_id", Supported, "the member's display name, kept per director"),
    ("vrrp_mcast_group4", Supported, "the multicast group of IPv4 adverts"),
    ("vrrp_version", Supported, "2 or 3; the default for instances"),
    (
        "notification_email notification_email_from smtp_server smtp_helo_name",
        Supported,
        "if the files differ, the first file is used",
    ),
    ("smtp_connect_timeout", Supported, "0.001 to 3600 seconds"),
    (
        "smtp_alert",
        Supported,
        "the default for instances, sync groups, virtual servers and real servers",
    ),
    (
        "smtp_alert_vrrp",
        Supported,
        "the default for instances and sync groups; overrides the global smtp_alert",
    ),
    ("no_email_faults", Supported, "sends no mail on entering the FAULT state"),
    (
        "smtp_alert_checker",
        Supported,
        "the default for virtual servers and real servers; overrides the global smtp_alert",
    ),
    (
        "no_checker_emails",
        NotApplicable,
        "mail is sent when a real server goes up or down, not for each check",
    ),
    ("checker_log_all_failures", Supported, "the default for all checks"),
    ("rs_init_notifies", NotYet, "no notify script is run for the initial state of a real server"),
    (
        "startup_script shutdown_script startup_script_timeout shutdown_script_timeout",
        NotYet,
        "use ExecStartPre= and ExecStopPost= in the systemd unit",
    ),
    (
        "script_user",
        Supported,
        "a user and a group; see [Scripts](importing.md#scripts) for the default",
    ),
    (
        "enable_script_security",
        Supported,
        "script security is always on; with this keyword, the default user is never root",
    ),
    (
        "use_symlink_paths",
        NotApplicable,
        "symbolic links are always followed, and their targets are checked",
    ),
    ("set_supplementary_groups", NotYet, "scripts run without supplementary groups"),
    ("notify_fifo", Supported, "a FIFO that all changes are written to"),
    ("vrrp_notify_fifo", Supported, "a FIFO for changes of instances and sync groups"),
    (
        "lvs_notify_fifo",
        Supported,
        "a FIFO for changes of real servers and quorums; lines end with a newline, without the \
         NUL that keepalived adds",
    ),
    (
        "notify_fifo_script vrrp_notify_fifo_script lvs_notify_fifo_script",
        Supported,
        "gets the FIFO's path as its last argument; if the VRRP and LVS FIFOs have the same path, \
         only the VRRP script is run",
    ),
    ("vrrp_notify_priority_changes", Supported, "the default for instances and sync groups"),
    (
        "fifo_write_vrrp_states_on_reload",
        NotApplicable,
        "Leasehold does not restart when the configuration changes, so it does not write the \
         states again",
    ),
    (
        "process_names process_name vrrp_process_name checker_process_name lvs_process_name \
         bfd_process_name",
        NotApplicable,
        "the process is always called leasehold",
    ),
];

const VRRP_DEFAULTS: &[Row] = &[
    (
        "vrrp_mcast_group6",
        Supported,
        "the multicast group of IPv6 adverts; the default is ff02::12",
    ),
    (
        "vrrp_garp_master_delay vrrp_garp_master_refresh vrrp_garp_lower_prio_delay",
        Supported,
        "0 to 86400 seconds; the default for instances",
    ),
    (
        "vrrp_garp_master_repeat vrrp_garp_master_refresh_repeat vrrp_garp_lower_prio_repeat",
        Supported,
        "up to 1000; the default for instances",
    ),
    ("vrrp_min_garp", Supported, "sends one announcement and no second burst"),
    (
        "vrrp_garp_extra_if vrrp_vmac_garp_intvl",
        NotYet,
        "Leasehold announces a VIP only on the VIP's interface",
    ),
    ("vrrp_garp_interval vrrp_gna_interval", Supported, "0 to 1 second; 0 means no pause"),
    (
        "vrrp_down_timer_adverts",
        NotApplicable,
        "Leasehold moves a VIP when the lease expires, and does not count missed adverts",
    ),
    (
        "vrrp_lower_prio_no_advert vrrp_higher_prio_send_advert vrrp_owner_ignore_adverts",
        NotApplicable,
        "in Leasehold, the lease decides which director holds the VIP; adverts only announce the \
         holder",
    ),
    (
        "vrrp_strict",
        NotApplicable,
        "it only turns authentication off; packets to the VIP are accepted",
    ),
    (
        "vrrp_skip_check_adv_addr",
        NotApplicable,
        "Leasehold always accepts an advert that lists different addresses, and counts it under \
         address_list",
    ),
    (
        "vrrp_check_unicast_src",
        NotApplicable,
        "always on: with unicast_peer, only adverts from listed peers are accepted",
    ),
    ("v3_checksum_as_v2", Supported, "the default for instances that use VRRPv3 over IPv4"),
    (
        "vrrp_startup_delay vrrp_delay_after_boot",
        NotYet,
        "a director can hold VIPs as soon as it has joined the cluster",
    ),
    ("log_unknown_vrids", NotYet, "Leasehold does not log the adverts of other routers"),
    (
        "default_interface",
        NotApplicable,
        "every address uses its own dev or the interface of its instance",
    ),
    ("dynamic_interfaces", NotApplicable, "interfaces can always be added and removed at run time"),
    (
        "disable_local_igmp",
        NotApplicable,
        "Leasehold does not change the IGMP settings of the system",
    ),
    ("vmac_prefix vmac_addr_prefix", NotYet, "set the name with use_vmac NAME"),
    (
        "lvs_sync_daemon",
        Supported,
        "stored but not needed, since connections are copied anyway; must be the same in every file",
    ),
    ("lvs_timeouts", Supported, "0 leaves a timeout unchanged"),
    (
        "lvs_flush lvs_flush_on_stop lvs_flush_onstop",
        NotApplicable,
        "Leasehold updates its own services one by one, and never touches the services of \
         other programs",
    ),
];

const DAEMON_SETTINGS: &[Row] = &[
    (
        "nftables nftables_priority nftables_counters nftables_ifindex vrrp_iptables vrrp_ipsets",
        NotApplicable,
        "Leasehold blocks a VIP's traffic with a BPF program, and needs no firewall rules for \
         that",
    ),
    (
        "nftables_ipvs nftables_ipvs_priority nftables_ipvs_start_fwmark",
        NotYet,
        "Leasehold creates a separate service for each address of a group",
    ),
    ("vrrp_priority checker_priority bfd_priority", NotApplicable, "use Nice= in the systemd unit"),
    (
        "vrrp_no_swap checker_no_swap bfd_no_swap",
        NotApplicable,
        "the daemon always locks the memory that it has at its start",
    ),
    (
        "vrrp_rt_priority checker_rt_priority bfd_rt_priority max_auto_priority \
         min_auto_priority_delay",
        NotApplicable,
        "use leasehold run --real-time",
    ),
    (
        "vrrp_cpu_affinity checker_cpu_affinity bfd_cpu_affinity",
        NotApplicable,
        "use CPUAffinity= in the systemd unit",
    ),
    (
        "vrrp_rlimit_rttime checker_rlimit_rttime bfd_rlimit_rttime vrrp_rlimit_rtime \
         checker_rlimit_rtime bfd_rlimit_rtime",
        NotApplicable,
        "Leasehold sets no CPU time limit, because killing a busy daemon would take its VIPs down",
    ),
    (
        "vrrp_netlink_cmd_rcv_bufs vrrp_netlink_cmd_rcv_bufs_force \
         vrrp_netlink_monitor_rcv_bufs vrrp_netlink_monitor_rcv_bufs_force \
         lvs_netlink_cmd_rcv_bufs lvs_netlink_cmd_rcv_bufs_force \
         lvs_netlink_monitor_rcv_bufs lvs_netlink_monitor_rcv_bufs_force \
         process_monitor_rcv_bufs process_monitor_rcv_bufs_force vrrp_rx_bufs_policy \
         vrrp_rx_bufs_multiplier",
        NotApplicable,
        "the buffer size does not matter, because Leasehold reads the kernel's state again after \
         an overrun",
    ),
    (
        "snmp_socket enable_snmp_vrrp enable_snmp_keepalived enable_snmp_checker \
         enable_snmp_rfc enable_snmp_rfcv2 enable_snmp_rfcv3 enable_traps \
         snmp_vs_stats_update_interval snmp_rs_stats_update_interval",
        NotApplicable,
        "Leasehold has no SNMP agent",
    ),
    (
        "enable_dbus dbus_service_name dbus_no_interface_name",
        NotApplicable,
        "Leasehold has no D-Bus interface; use gRPC or the command line",
    ),
    ("umask", NotApplicable, "use UMask= in the systemd unit"),
    ("random_seed", NotApplicable, "Leasehold refuses a configuration with random values"),
    (
        "reload_check_config reload_time_file reload_repeat reload_file",
        NotApplicable,
        "`leasehold apply` validates the configuration first, and changes every member in one step",
    ),
    ("include_check", NotApplicable, "a missing or unreadable include file is always an error"),
    (
        "config_save_dir tmp_config_directory",
        NotApplicable,
        "up to 100 earlier revisions are kept; see `leasehold history`",
    ),
    (
        "data_use_instance json_version state_dump_file stats_dump_file json_dump_file \
         state_dump_file_location stats_dump_file_location json_dump_file_location",
        NotApplicable,
        "Leasehold writes no dump files; use `leasehold status --json`",
    ),
    (
        "iproute_usr_dir iproute_etc_dir",
        NotApplicable,
        "Leasehold does not look up the names of routing tables",
    ),
];
