//! Keywords of virtual servers, real servers, their checks, and BFD.

use super::Block::{
    Bfd, BfdCheck, Checker, Dns, FileCheck, Http, Misc, RealServer, Smtp, Udp, Url, VirtualServer,
    VirtualServerGroup,
};
use super::Status::{NotApplicable, Supported};
use super::{Row, Table};

const INHERITED: &str =
    "the default for the checks in this block; a value in an inner block overrides it";

pub(super) const TABLE: Table = &[
    (
        VirtualServerGroup,
        &[(
            "fwmark",
            Supported,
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
        &[
            ("name", Supported, "the name of a bfd_instance"),
            ("alpha", Supported, "as in other checks"),
        ],
    ),
    (FileCheck, FILE_CHECK),
    (Bfd, BFD),
];

const VIRTUAL_SERVER: &[Row] = &[
    (
        "ip_family",
        Supported,
        "applies to fwmark; the default is the family of the first real server, as in keepalived",
    ),
    ("lb_algo lvs_sched", Supported, "the default is wlc; the kernel must have the scheduler"),
    (
        "lb_kind lvs_method",
        Supported,
        "NAT (the default), DR or TUN; TUN takes type ipip, gue port N or gre, and nocsum, csum \
         or remcsum",
    ),
    ("protocol", Supported, "the default is UDP, as in keepalived, with a warning"),
    ("weight", Supported, "the default for real servers"),
    ("persistence_timeout", Supported, "360 if no value is given; 0 turns persistence off"),
    (
        "persistence_granularity",
        Supported,
        "a netmask or a prefix length; without persistence_timeout it implies a timeout of 360, \
         as in keepalived",
    ),
    ("persistence_engine", Supported, "sip"),
    ("ops", Supported, "UDP only"),
    (
        "sh-port sh-fallback mh-port mh-fallback",
        Supported,
        "may come before or after lb_algo; keepalived ignores a flag that comes before lb_algo",
    ),
    ("flag-1 flag-2 flag-3", Supported, "the meaning depends on the scheduler"),
    (
        "delay_loop",
        Supported,
        "the default interval of the checks in this block; 60 seconds if not set",
    ),
    ("retry delay_before_retry connect_timeout warmup", Supported, INHERITED),
    ("alpha inhibit_on_failure", Supported, "the default for real servers"),
    ("virtualhost", Supported, "the default for checks"),
    (
        "omega",
        Supported,
        "only the serving director runs scripts, writes to FIFOs and sends mail. A director \
         reports all real servers and quorums as down whenever it stops serving, not only at \
         shutdown",
    ),
    ("quorum", Supported, "the default is 1"),
    ("hysteresis", Supported, "reduced to less than the quorum if necessary, as in keepalived"),
    ("quorum_up quorum_down", Supported, "run by every director; with omega, only by the holder"),
    ("sorry_server", Supported, "the port defaults to the virtual server's port"),
    (
        "sorry_server_inhibit sorry_server_lvs_method",
        Supported,
        "may come before or after sorry_server",
    ),
    (
        "ha_suspend",
        Supported,
        "checks pause on directors that do not hold the VIP; for a group, they pause if the \
         director holds none of the group's addresses",
    ),
    (
        "smtp_alert",
        Supported,
        "defaults to the global smtp_alert_checker or smtp_alert, or else off",
    ),
    ("snmp_name", NotApplicable, "Leasehold has no SNMP agent"),
    ("hashed", NotApplicable, "keepalived ignores it too"),
    (
        "real_server",
        Supported,
        "the port defaults to the virtual server's port; DR and TUN always use the virtual \
         server's port",
    ),
];

const REAL_SERVER: &[Row] = &[
    ("weight", Supported, "0 to 65535; the default is 1"),
    ("lvs_method", Supported, "defaults to the virtual server's method"),
    ("uthreshold lthreshold", Supported, "lthreshold must not be above uthreshold"),
    ("inhibit_on_failure alpha", Supported, "off overrides the virtual server's setting"),
    ("retry delay_before_retry connect_timeout delay_loop warmup", Supported, INHERITED),
    ("virtualhost", Supported, "the default for checks"),
    ("notify_up notify_down", Supported, "run by every director; with omega, only by the holder"),
    (
        "smtp_alert",
        Supported,
        "defaults to the global smtp_alert_checker or smtp_alert, or else on",
    ),
    ("snmp_name", NotApplicable, "Leasehold has no SNMP agent"),
    (
        "TCP_CHECK HTTP_GET SSL_GET SMTP_CHECK DNS_CHECK MISC_CHECK PING_CHECK UDP_CHECK FILE_CHECK",
        Supported,
        "every check must pass",
    ),
    ("BFD_CHECK", Supported, "becomes a misc check that queries BIRD or FRR once a second"),
];

const CHECKER: &[Row] = &[
    (
        "retry",
        Supported,
        "the default is 1 (3 in DNS_CHECK, 0 in MISC_CHECK); the first check is not retried, \
         as in keepalived",
    ),
    (
        "delay_before_retry",
        Supported,
        "the default is 1 second (3 seconds in HTTP_GET and SSL_GET, delay_loop in DNS_CHECK)",
    ),
    ("connect_timeout", Supported, "the default is 5 seconds"),
    ("delay_loop", Supported, "the default is 60 seconds"),
    ("connect_ip connect_port", Supported, "defaults to the real server's address and port"),
    ("alpha", Supported, "applies to this check; defaults to the real server's setting"),
    (
        "warmup",
        Supported,
        "the first check is delayed by a random time up to this value; without warmup it runs at \
         once",
    ),
    ("log_all_failures", Supported, "logs every failure, not only those that change the state"),
    ("bindto", Supported, "an address that every director has"),
    ("bind_port bind_if fwmark", Supported, "applies to the packets that the check sends"),
];

const HTTP: &[Row] = &[
    (
        "url",
        Supported,
        "one or more; every url is requested in each check, and must return the expected response",
    ),
    ("virtualhost", Supported, "the default for urls"),
    (
        "nb_get_retry",
        Supported,
        "the same as retry; in other checks it has no effect, as in keepalived 2",
    ),
    ("http_protocol", Supported, "1.0, 1.0C or 1.1; also 2, which keepalived does not have"),
    (
        "enable_sni sni_name",
        Supported,
        "only in SSL_GET; sni_name without a value means enable_sni, as in keepalived",
    ),
    (
        "tls_compliant",
        NotApplicable,
        "the result of a check does not depend on how its connection is closed",
    ),
    (
        "fast_recovery",
        NotApplicable,
        "Leasehold requests every url in each check, without a delay between them",
    ),
];

const URL: &[Row] = &[
    ("path", Supported, "a url without a path is ignored, as in keepalived"),
    ("status_code", Supported, "codes and ranges; the default is 200-299"),
    (
        "virtualhost",
        Supported,
        "defaults to the virtualhost of the check, the real server or the virtual server",
    ),
    ("digest", Supported, "MD5 of the body, as genhash prints it"),
    (
        "regex",
        Supported,
        "matched in linear time, so look-around and backreferences are refused; C escapes are \
         interpreted first, as in keepalived",
    ),
    ("regex_no_match", Supported, "the check passes if the body does not match"),
    (
        "regex_options",
        Supported,
        "caseless, multiline, dotall, extended, ungreedy, dollar_endonly, utf and ucp are \
         supported; firstline, alt_bsux and allow_empty_class are refused; other options have no \
         effect",
    ),
    ("regex_min_offset", Supported, "a match must begin at this byte or later"),
    ("regex_max_offset", Supported, "a match must begin at this byte or earlier"),
    (
        "tls_compliant",
        NotApplicable,
        "the result of a check does not depend on how its connection is closed",
    ),
    ("regex_stack", NotApplicable, "it applies only to PCRE2, which Leasehold does not use"),
];

const SMTP: &[Row] = &[
    ("helo_name", Supported, "the default is smtpchecker.keepalived.org"),
    (
        "host",
        Supported,
        "takes connect_ip, connect_port, bindto, bind_port, bind_if and fwmark; all hosts must \
         pass",
    ),
];

const DNS: &[Row] = &[
    ("type", Supported, "A, NS, CNAME, SOA, MX, TXT, AAAA, RRSIG or DNSKEY; the default is SOA"),
    ("name", Supported, "the default is the DNS root"),
];

const MISC: &[Row] = &[
    ("misc_path", Supported, "a check without this keyword is ignored, as in keepalived"),
    ("misc_timeout", Supported, "defaults to the virtual server's delay_loop"),
    ("misc_dynamic", Supported, "an exit status of 2 to 255 sets the weight to the status minus 2"),
    ("user", Supported, "a user and an optional group; defaults to script_user"),
];

const UDP: &[Row] = &[
    ("payload", Supported, "hexadecimal; a single digit is accepted as a byte"),
    (
        "require_reply",
        Supported,
        "hexadecimal, with X for any digit; without a value, any reply passes",
    ),
    ("min_reply_length", Supported, "the default is 0"),
    ("max_reply_length", Supported, "the default is 255; values above 65507 are reduced to 65507"),
];

const FILE_CHECK: &[Row] = &[
    ("track_file", Supported, "a check without this keyword is ignored, as in keepalived"),
    ("weight", Supported, "-32767 to 32767 [reverse]; defaults to the weight of the track_file"),
];

const BFD: &[Row] = &[
    ("neighbor_ip neighbour_ip", Supported, "a session to another director is ignored"),
    (
        "source_ip",
        Supported,
        "Leasehold uses it only to recognise a director's address; set it in BIRD or FRR too",
    ),
    ("weight", Supported, "-253 to 253 [reverse]"),
    (
        "vrrp checker",
        Supported,
        "restricts the session to track_bfd (vrrp) or to BFD_CHECK (checker)",
    ),
    (
        "min_rx min_tx idle_tx multiplier passive ttl hoplimit max_hops multihop",
        NotApplicable,
        "BIRD or FRR runs the BFD session, so configure this there",
    ),
];
