#!/bin/sh
# OpenSSH as a pair's arbiter. Only the lab's hosts may run this: see ../src/peers/arbiter.rs.
set -eu
step=$1 address=$2 directory=$3
root=$(dirname "$0")/../../..
home=/var/lib/arbiter

page() {
    sed -n "/^## A directory over ssh/,/^## /{s/192\.168\.1\.50/$address/;p}" "$root/docs/reference/arbiter.md"
}

# Prints the page's code block that has the given text.
block() {
    page | awk -v text="$1" '
        /^```/ { if (inside && index(lines, text)) { printf "%s", lines; found = 1 } inside = !inside; lines = ""; next }
        { lines = lines $0 "\n" }
        END { exit !found }'
}

# Runs the page's command that begins with the given word.
follow() {
    command=$(page | grep -o "$1 [^\`]*")
    sh -ec "$command" >&2
}

case $step in
install)
    useradd --no-log-init --home-dir $home --shell /bin/sh arbiter
    install -d -o arbiter $home $home/.ssh /var/lib/leasehold-arbiter "$directory/records"
    install -D "$root/node/packaging/leasehold-arbiter" /run/bin/leasehold-arbiter
    # The packaged script, with a second line that notes each call.
    install -o arbiter -m 644 /dev/null /run/calls
    sed -i '1a echo "${SSH_ORIGINAL_COMMAND%% *}" >>/run/calls' /run/bin/leasehold-arbiter
    ssh-keygen -q -t ed25519 -N '' -f /run/host-key
    mkdir -m 755 /run/sshd
    ;;
serve)
    # A host shares /usr with this machine, and has its /var/lib in memory.
    exec unshare --mount sh -ec '
        mount --bind /run/bin /usr/local/bin
        mount --bind "$0/records" /var/lib/leasehold-arbiter
        exec /usr/sbin/sshd -De -f /usr/share/openssh/sshd_config -h /run/host-key' "$directory"
    ;;
check) ssh-keyscan -t ed25519 "$address" | grep -q . ;;
connect)
    mkdir -p /etc/leasehold
    follow ssh-keygen
    follow ssh-keyscan
    block HostName >/etc/leasehold/arbiter-ssh
    cp /etc/leasehold/arbiter-key.pub "$directory/key"
    block '[cluster.arbiter]'
    ;;
admit) block PUBLIC_KEY | sed "s|PUBLIC_KEY|$(cat "$directory/key")|" >>$home/.ssh/authorized_keys ;;
calls) cat /run/calls ;;
list) ls "$directory/records" ;;
wipe) rm -f "$directory"/records/* ;;
*) exit 2 ;;
esac
