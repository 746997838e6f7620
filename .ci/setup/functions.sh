# What the demo and the tiers of tests share. They source this file in the repository's root.

PATH="$PATH:/usr/sbin:/sbin"
target="$(realpath -m "${CARGO_TARGET_DIR:-target}")"

if ! command -v cargo >/dev/null; then
    echo "$0: cargo is not in PATH; install Rust 1.95 or later, from https://rustup.rs" >&2
    exit 1
fi

# step NAME COMMAND...: runs the command, and prints how long it took.
step() (
    name="$1" start="$(date +%s)" result=passed
    shift
    echo "== $name"
    "$@" || result=FAILED
    echo "== $name: $result after $(($(date +%s) - start)) s"
    [ $result = passed ]
)

# Root in an unprivileged container or in a user namespace fails this too.
is_privileged() {
    unshare --net --mount sh -c 'mount -t bpf bpf /sys/fs/bpf && echo 0 >/proc/sys/net/ipv4/ip_forward' 2>/dev/null
}

require_privileges() {
    is_privileged && return
    echo "$0: needs root, with the right to make network namespaces and to load BPF; sh .ci/test needs neither" >&2
    exit 1
}

# Runs a command with /sys/fs/bpf mounted. systemd mounts it at boot; on other hosts it is unmounted
# again, unless another run keeps it busy with its open descriptor.
with_bpf_file_system() (
    if ! mountpoint -q /sys/fs/bpf; then
        mount -t bpf bpf /sys/fs/bpf || exit
        trap 'exec 9<&-; umount /sys/fs/bpf 2>/dev/null || true' EXIT
        trap 'exit 1' HUP INT TERM
    fi
    exec 9</sys/fs/bpf
    "$@" 9<&-
    # As the last command, the line above could replace this shell, and close the descriptor.
    exit
)
