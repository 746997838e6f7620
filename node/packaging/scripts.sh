# What the deb and the RPM do on a running system. .ci/package copies this into their scripts.

before_restart() {
    # These maps identify an old version that removes its fence on a clean stop. Its open connections
    # would then send from a VIP that another director holds. Kill that daemon instead: its guard
    # hands the VIPs over, and the fence stays.
    for maps in /sys/fs/bpf/leasehold/*/layout1; do
        if [ -e "$maps/zones" ] && [ ! -e "$maps/settings" ]; then
            systemctl kill --kill-who=main --signal=KILL leasehold.service 2>/dev/null || true
        fi
    done
    unit=/etc/systemd/system/leasehold.service
    if [ -f "$unit" ] && [ ! -L "$unit" ]; then
        echo "leasehold: $unit overrides the package's unit; remove it, then run 'systemctl daemon-reload'" >&2
    fi
}

# Applies by prefix and not by file, so that an operator's own files still take precedence.
apply_sysctls() {
    all=/net/ipv4/conf/all
    /lib/systemd/systemd-sysctl --prefix=$all/arp_ignore --prefix=$all/arp_announce \
        --prefix=$all/promote_secondaries || true
}

# The daemon has stopped. A fence left by a crash would keep dropping the VIPs' traffic, and
# only the binary can remove it. If `close` fails, it prints the reason.
remove_fence() {
    leasehold close --all || true
}

# The package tools pass over the instances of a template unit.
witnesses() {
    [ ! -d /run/systemd/system ] || systemctl "$1" 'leasehold-witness@*.service' || true
}
