#!/bin/sh
# Installs the files of every package and archive below ROOT. Run it in the checkout's top folder.
#
#     sh node/packaging/files.sh ROOT BINARY [NATIVE_BINARY]
#
# The native binary writes the manual pages and completions.
set -eu
root="$1" tool="${3:-$2}" doc=usr/share/doc/leasehold
umask 022
put() { install -D -m 644 "$1" "$root/$2"; }
put_output() {
    file="$1"
    shift
    put /dev/null "$file"
    "$@" >"$root/$file"
}
libraries() {
    dpkg-query -W -f 'glibc ${Version} (${Architecture}): LGPL-2.1-or-later\n' libc6-dev
    dpkg-query -W -f 'OpenSSL ${Version} (${Architecture}): Apache-2.0\n' libssl-dev
    crates="$(cargo tree --locked --edges normal,no-proc-macro --prefix none --no-dedupe --format '{p}: {l}')"
    echo "$crates" | grep -vF ' (/' | sort -u
}

install -D "$2" "$root/usr/bin/leasehold"
put node/systemd/leasehold.service usr/lib/systemd/system/leasehold.service
put node/systemd/leasehold-witness@.service usr/lib/systemd/system/leasehold-witness@.service
install -d "$root/etc/leasehold"
put node/packaging/leasehold.default etc/default/leasehold
put node/packaging/60-leasehold.conf usr/lib/sysctl.d/60-leasehold.conf
put node/packaging/firewalld.xml usr/lib/firewalld/services/leasehold.xml
"$tool" manual "$root/usr/share/man/man8"
put_output usr/share/bash-completion/completions/leasehold "$tool" completion bash
put_output usr/share/zsh/site-functions/_leasehold "$tool" completion zsh
put_output usr/share/fish/vendor_completions.d/leasehold.fish "$tool" completion fish
put_output $doc/libraries.txt libraries
cp -r README.md CHANGELOG.md LICENSE docs "$root/$doc/"
# The manual links to these.
cp --parents CONTRIBUTING.md node/packaging/compose.yaml node/systemd/leasehold.service proto/proto/control.proto "$root/$doc/"
