//! Generates `docs/keepalived.md` from the keyword table.

use std::fmt::Write;

use crate::keepalived::keywords::{self, Block, Status};

const HEAD: &str = "\
# keepalived.conf in Leasehold

<!-- Generated from node/config/src/keepalived/keywords; a test checks it. Do not edit. -->

`leasehold import ds1=FILE ds2=FILE` builds one cluster configuration from the keepalived.conf of
each node, and prints it. `leasehold apply FILE.conf` applies one file to every director.

- An instance is identified by its name, which must be the same in every file. Each file that
  defines it gives that node's priority and interface. A director without the instance, or without
  a file, is a spare: it holds the instance only if no other director can.
- A file that is applied without a node name gives every director the same priority.
- The files must agree on adverts, VIPs, routes, rules, the members of sync groups, real servers,
  lb_kind and lvs_sync_daemon. Otherwise the import is refused, and the error names both positions.
  The instance's interface may have a different name on each node.
- If other settings differ, such as mail, `garp_*`, tracking and health checks, the first file is
  used, with a warning. A `bindto` that differs is dropped.
- Includes are read from this machine. If two nodes include the same file, there is a warning.
- If a keyword is given twice, Leasehold uses the same line as keepalived, with a warning.
- Virtual servers need a vrrp_instance, whose holder serves them. If there is none, a warning shows
  the block to add.
- mcast_src_ip and unicast_src_ip are kept per node. The unicast_peer and unicast_src_ip of all
  files are merged into one list of every director's address.
- A sync group has one lease, so its instances always move together. The group has one priority.
  The weights of all its instances apply to it, as with sync_group_tracking_weight.
- vrrp_strict is ignored. With it, keepalived drops packets to VIPs, and refuses authentication,
  unicast_peer, preempt_delay and repeated announcements. Leasehold applies these settings.
- If neither vrrp_version nor version is set, a fractional advert_int selects VRRPv3. With version
  2 the interval is rounded, as in keepalived.
- A virtual server is identified by its protocol and by its address and port, firewall mark or
  group. The holder of the VIP serves it.
- With DR and TUN a real server gets the virtual server's port, as in keepalived, because these
  methods can't change the port. Its checks still use the port as written.
- Every url of HTTP_GET and SSL_GET is requested in each check. keepalived requests one url per
  delay_loop, or faster with fast_recovery.
- BFD sessions are [run by BIRD or FRR](routing.md#tracking-a-bfd-session), and have no effect until
  they are configured there. Sessions between directors are ignored.
- A line with an unfilled placeholder such as `<NETMASK>` is ignored, with a warning.
- Each unsupported setting is reported once, with file, line and column. Nothing is dropped silently.
- A mail address without a domain, such as `root`, gets `@localhost`, with a warning.
- If an address is repeated in its block, the first line is used, with a warning.
- A virtual server with port 0, or without a port, gets persistence_timeout 360 if it has none, as
  in keepalived.
- A number out of range, an invalid address and an unbalanced brace are errors. keepalived logs
  them and continues with a default.
- The block of an unknown keyword is skipped as a whole. keepalived reads its lines as if they
  were outside the block.
- nopreempt applies only with state BACKUP, as in keepalived. If the nodes differ, the settings of
  the node with the highest priority are used, because that node would preempt.
- `@id` lines (compared with the node name), `$NAME` definitions, `~SEQ` and `~LST` are supported.
  A condition that names none of the imported nodes gets a warning.
  `${_RANDOM}` and `${_ENV}` are refused, because their values differ between machines.
- `include` accepts wildcards and braces, and is relative to the including file. Unlike in
  keepalived, the line may have an `@id` and use definitions. A named file that does not exist is
  an error. A pattern without a match is a warning, or an error with includem, includew and includea.
- Patterns follow glob(3): hidden files match only an explicit dot, and `**` is the same as `*`.
  A match that is executable or not a regular file is skipped with a warning, as in keepalived. It
  is an error instead if the line has no wildcard, or uses a stricter variant of include.
  (keepalived stops with a stricter variant, and continues with plain include.) An unreadable file
  is always an error, because applying half a configuration would take VIPs down.
- Comments begin with `#` or `!` outside double quotes. `\\#` and `\\!` are literal characters, with
  a warning, because keepalived 2.2 drops the backslash and treats the rest as a comment. C escapes
  are interpreted in scripts, processes and regular expressions; elsewhere a backslash is literal.
  A backslash at the end of a line continues the line only in a definition, as in keepalived 2.
- Single quotes are quotes only in commands and in `regex`. Elsewhere, as in `auth_pass`, they are
  part of the word, as in keepalived.
- [Encodings and line ends](configuration.md#files) are handled as in a TOML document. A typographic
  quote in place of a plain quote is an error, and so is a NUL. A non-breaking space is read as a
  space, with a warning. A line may have any length; keepalived truncates long lines.
- A file is refused if it expands to more than 6 Mi characters, or to more than 1.5 Mi words, braces
  and lines. Blocks, includes and definitions may be nested at most 32 deep. A cluster has at most
  4096 instances, so the `~SEQ` example with 65024 instances in keepalived's manual is refused.

## Scripts

- If script_user is not set, the import writes keepalived's default into the configuration, with a
  warning: keepalived_script if this machine has that user, and otherwise root. Root runs only
  [files that only root can modify](notify.md#scripts). With enable_script_security no user is
  written, and each director uses keepalived_script, or else nobody.
- The files must agree on the user of each shared script, and on the default user. Writing the
  default explicitly, such as `script_user root`, is the same as omitting it.
- If notify_master, notify_backup, notify_fault or notify_stop of a sync group differs between the
  files, the script is moved to the first member instance that has no such script. There each
  director keeps its own. The import is refused if every member has such a script already, or if
  the group's `notify` differs.
- In `notify_master COMMAND USER GROUP`, and likewise in notify_up and quorum_up, a command with
  arguments must be quoted, as in keepalived 2.
- Each director keeps its own command of a vrrp_script and its own notify scripts of an instance.
- Scripts are run without a shell. Only a command such as `</dev/tcp/127.0.0.1/80` is passed to
  /bin/bash.
";

const BACK: &str = "
## Going back

`leasehold export --keepalived ds1` prints the keepalived.conf of the director ds1.
`leasehold export --keepalived ds1 --from cluster.toml` does the same from a TOML file, without a
daemon. Settings that keepalived can't express are listed on stderr, each with its path and the reason.

To return to keepalived: export a file for every director, and check each with `keepalived -t -f FILE`.
Stop Leasehold on all directors (`systemctl stop leasehold`, which releases the leases), and only
then start keepalived. Otherwise there are two masters, because keepalived does not obey the lease.
[vrrp.md](vrrp.md#moving-from-a-live-keepalived-pair) explains how to go back while the VIPs stay up.

- Importing all the files again gives the same configuration, except for the settings listed on stderr.
- Every director gets every instance, with state BACKUP, so that the priority decides. A spare gets
  priority 1, keepalived's lowest. It ranks below all others only if no other director has priority 1.
- keepalived serves virtual servers on every node, so `instance` of a virtual server is omitted.
- keepalived has no equivalent for `rise`, `damping`, webhooks, `drain_timeout_ms`, `dataplane`,
  SHA-256 digests, HTTP/2, certificate checks, an SNI name other than the virtualhost, or
  `foreign_master`.
- A name with a double quote or a control character can't be written: the export is refused, and the
  error names it. A command is omitted if keepalived would read its backslashes differently from a shell.
- If a script names no user, the export adds `script_user nobody`, so that it does not run as root.
- The export uses the keywords of keepalived 2.4.3. Version 2.2.7 lacks `v3_checksum_as_v2`, and accepts
  only whole seconds for `smtp_connect_timeout` and for `interval` and `timeout` of a vrrp_script.
- Lines are at most 1000 bytes long, because keepalived reads at most 1023 bytes of a line.
";

/// The documentation of every keyword.
#[must_use]
pub fn to_markdown() -> String {
    let mut out = HEAD.to_owned();
    out.push_str(BACK);
    let all: Vec<_> = keywords::all().collect();
    let count = |status| all.iter().filter(|keyword| keyword.status == status).count();
    let names: std::collections::BTreeSet<&str> = all.iter().map(|keyword| keyword.name).collect();
    let (served, later) = (count(Status::Supported), count(Status::NotYet));
    let never = count(Status::NotApplicable);
    let _ = write!(
        out,
        "\n## Keywords\n\nThe tables list {} keywords, some in several blocks: {served} entries \
         are supported, {later} are not supported yet, and {never} are not applicable.\n",
        names.len(),
    );
    let mut last: Option<Block> = None;
    for keyword in all {
        if last != Some(keyword.block) {
            let _ = write!(out, "\n## {}\n\n", keyword.block);
            out.push_str("| keyword | status | what happens |\n| --- | --- | --- |\n");
            last = Some(keyword.block);
        }
        let _ = writeln!(out, "| `{}` | {} | {} |", keyword.name, keyword.status, keyword.note);
    }
    out
}
