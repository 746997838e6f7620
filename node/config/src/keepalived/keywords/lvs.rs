//! Keywords of virtual servers, real servers, their checks, and BFD.

use super::Block::{
    Bfd, BfdCheck, Checker, Dns, FileCheck, Http, Misc, RealServer, Smtp, Udp, Url, VirtualServer,
    VirtualServerGroup,
};
use super::Status::{NoMeaning, Served};
use super::{Row, Table};

const INHERITED: &str =
    "the default for the checks in this block; a value in an inner block overrides it";

pub(super) const TABLE: Table = &[
    (
        VirtualServerGroup,
        &[(
            "fwmark",
            Served,
            "takes inet or inet6; the other lines of the block are addresses, ranges and networks",
        )],
    ),
    (VirtualServer, VIRTUAL_SERVER),
    (RealServer, REAL_SERVER),
    (Checker, CHECKER),
    (Http, HTTP),
    (Url, URL),
    (Smtp, SMTP),
    (Dns, DNS),
    (Misc, MISC),
    (Udp, UDP),
    (
        BfdCheck,
        &[("name", Served, "the name of a bfd_instance"), ("alpha", Served, "as in other checks")],
    ),
    (FileCheck, FILE_CHECK),
    (Bfd, BFD),
];

const VIRTUAL_SERVER: &[Row] = &[
    (
        "ip_family",
        Served,
        "applies to fwmark; the default is the family of the first real server, as in keepalived",
    ),
    ("lb_algo lvs_sched", Served, "the default is wlc; the kernel must have the scheduler"),
    (
        "lb_kind lvs_method",
        Served,
        "NAT (the default), DR or TUN; TUN takes type ipip, gue port N or gre, and nocsum, csum \
         or remcsum",
    ),
    ("protocol", Served, "the default is UDP, as in keepalived, with a warning"),
    ("weight", Served, "the default for real servers"),
    ("persistence_timeout", Served, "360 if no value is given; 0 turns persistence off"),
    (
        "persistence_granularity",
        Served,
        "a netmask or a prefix length; without persistence_timeout it implies a timeout of 360, \
         as in keepalived",
    ),
    ("persistence_engine", Served, "sip"),
    ("ops", Served, "UDP only"),
    (
        "sh-port sh-fallback mh-port mh-fallback",
        Served,
        "may come before or after lb_algo; keepalived ignores them before it",
    ),
    ("flag-1 flag-2 flag-3", Served, "the meaning depends on the scheduler"),
    (
        "delay_loop",
        Served,
        "the default interval of the checks in this block; 60 seconds if not set",
    ),
    ("retry delay_before_retry connect_timeout warmup", Served, INHERITED),
    ("alpha inhibit_on_failure", Served, "the default for real servers"),
    ("virtualhost", Served, "the default for checks"),
    (
        "omega",
        Served,
        "only the serving director runs scripts, writes to FIFOs and sends mail; it reports \
         everything as down whenever it stops serving, not only at shutdown",
    ),
    ("quorum", Served, "the default is 1"),
    ("hysteresis", Served, "reduced to less than the quorum if necessary, as in keepalived"),
    ("quorum_up quorum_down", Served, "run by every director; with omega, only by the holder"),
    ("sorry_server", Served, "the port defaults to the virtual server's port"),
    (
        "sorry_server_inhibit sorry_server_lvs_method",
        Served,
        "may come before or after sorry_server",
    ),
    (
        "ha_suspend",
        Served,
        "checks pause on directors that do not hold the VIP; for a group, on directors that hold \
         none of its addresses",
    ),
    ("smtp_alert", Served, "defaults to the global smtp_alert_checker or smtp_alert, or else off"),
    ("snmp_name", NoMeaning, "there is no SNMP agent"),
    ("hashed", NoMeaning, "keepalived ignores it too"),
    (
        "real_server",
        Served,
        "the port defaults to the virtual server's port, and is always that port with DR and TUN",
    ),
];

const REAL_SERVER: &[Row] = &[
    ("weight", Served, "0 to 65535; the default is 1"),
    ("lvs_method", Served, "defaults to the virtual server's method"),
    ("uthreshold lthreshold", Served, "lthreshold must not be above uthreshold"),
    ("inhibit_on_failure alpha", Served, "off overrides the virtual server's setting"),
    ("retry delay_before_retry connect_timeout delay_loop warmup", Served, INHERITED),
    ("virtualhost", Served, "the default for checks"),
    ("notify_up notify_down", Served, "run by every director; with omega, only by the holder"),
    ("smtp_alert", Served, "defaults to the global smtp_alert_checker or smtp_alert, or else on"),
    ("snmp_name", NoMeaning, "there is no SNMP agent"),
    (
        "TCP_CHECK HTTP_GET SSL_GET SMTP_CHECK DNS_CHECK MISC_CHECK PING_CHECK UDP_CHECK FILE_CHECK",
        Served,
        "every check must pass",
    ),
    ("BFD_CHECK", Served, "becomes a misc check that queries BIRD or FRR once a second"),
];

const CHECKER: &[Row] = &[
    (
        "retry",
        Served,
        "the default is 1, or 3 in DNS_CHECK and 0 in MISC_CHECK; the first check is not retried, \
         as in keepalived",
    ),
    (
        "delay_before_retry",
        Served,
        "the default is 1 second, or 3 in HTTP_GET and SSL_GET, and delay_loop in DNS_CHECK",
    ),
    ("connect_timeout", Served, "the default is 5 seconds"),
    ("delay_loop", Served, "the default is 60 seconds"),
    ("connect_ip connect_port", Served, "defaults to the real server's address and port"),
    ("alpha", Served, "applies to this check; defaults to the real server's setting"),
    (
        "warmup",
        Served,
        "the first check is delayed by a random time up to this value; without warmup it runs at \
         once",
    ),
    ("log_all_failures", Served, "logs every failure, not only those that change the state"),
    ("bindto", Served, "an address that every director has"),
    ("bind_port bind_if fwmark", Served, "applies to the packets that the check sends"),
];

const HTTP: &[Row] = &[
    (
        "url",
        Served,
        "one or more; every url is requested in each check, and must return the expected response",
    ),
    ("virtualhost", Served, "the default for urls"),
    (
        "nb_get_retry",
        Served,
        "the same as retry; in other checks it has no effect, as in keepalived 2",
    ),
    ("http_protocol", Served, "1.0, 1.0C or 1.1; also 2, which keepalived does not have"),
    (
        "enable_sni sni_name",
        Served,
        "only in SSL_GET; sni_name without a value means enable_sni, as in keepalived",
    ),
    ("tls_compliant", NoMeaning, "how the connection is closed does not affect the result"),
    (
        "fast_recovery",
        NoMeaning,
        "every url is requested in each check, without a delay between urls",
    ),
];

const URL: &[Row] = &[
    ("path", Served, "a url without a path is ignored, as in keepalived"),
    ("status_code", Served, "codes and ranges; the default is 200-299"),
    (
        "virtualhost",
        Served,
        "defaults to the virtualhost of the check, the real server or the virtual server",
    ),
    ("digest", Served, "MD5 of the body, as genhash prints it"),
    (
        "regex",
        Served,
        "matched in linear time, so look-around and backreferences are refused; C escapes are \
         interpreted first, as in keepalived",
    ),
    ("regex_no_match", Served, "the check passes if the body does not match"),
    (
        "regex_options",
        Served,
        "caseless, multiline, dotall, extended, ungreedy, dollar_endonly, utf and ucp are \
         supported; firstline, alt_bsux and allow_empty_class are refused; other options have no \
         effect",
    ),
    ("regex_min_offset", Served, "a match must begin at this byte or later"),
    ("regex_max_offset", Served, "a match must begin at this byte or earlier"),
    ("tls_compliant", NoMeaning, "how the connection is closed does not affect the result"),
    ("regex_stack", NoMeaning, "it applies only to PCRE2, which Leasehold does not use"),
];

const SMTP: &[Row] = &[
    ("helo_name", Served, "the default is smtpchecker.keepalived.org"),
    (
        "host",
        Served,
        "takes connect_ip, connect_port, bindto, bind_port, bind_if and fwmark; all hosts must \
         pass",
    ),
];

const DNS: &[Row] = &[
    ("type", Served, "A, NS, CNAME, SOA, MX, TXT, AAAA, RRSIG or DNSKEY; the default is SOA"),
    ("name", Served, "the default is the DNS root"),
];

const MISC: &[Row] = &[
    ("misc_path", Served, "a check without this keyword is ignored, as in keepalived"),
    ("misc_timeout", Served, "defaults to the virtual server's delay_loop"),
    ("misc_dynamic", Served, "an exit status of 2 to 255 sets the weight to the status minus 2"),
    ("user", Served, "a user and an optional group; defaults to script_user"),
];

const UDP: &[Row] = &[
    ("payload", Served, "hexadecimal; a single digit is accepted as a byte"),
    (
        "require_reply",
        Served,
        "hexadecimal, with X for any digit; without a value, any reply passes",
    ),
    ("min_reply_length", Served, "the default is 0"),
    ("max_reply_length", Served, "the default is 255; values above 65507 are reduced to 65507"),
];

const FILE_CHECK: &[Row] = &[
    ("track_file", Served, "a check without this keyword is ignored, as in keepalived"),
    ("weight", Served, "-32767 to 32767 [reverse]; defaults to the weight of the track_file"),
];

const BFD: &[Row] = &[
    ("neighbor_ip neighbour_ip", Served, "a session to another director is ignored"),
    (
        "source_ip",
        Served,
        "used only to recognise a director's address; configure it in BIRD or FRR too",
    ),
    ("weight", Served, "-253 to 253 [reverse]"),
    ("vrrp checker", Served, "restricts the session to track_bfd (vrrp) or to BFD_CHECK (checker)"),
    (
        "min_rx min_tx idle_tx multiplier passive ttl hoplimit max_hops multihop",
        NoMeaning,
        "set it in BIRD or FRR, which runs the session",
    ),
];
