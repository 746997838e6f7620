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

install -D "$2" "$root/usr/bin/leasehold"
put node/systemd/leasehold.service usr/lib/systemd/system/leasehold.service
put node/systemd/leasehold-witness@.service usr/lib/systemd/system/leasehold-witness@.service
put node/packaging/leasehold.default etc/default/leasehold
put node/packaging/60-leasehold.conf usr/lib/sysctl.d/60-leasehold.conf
put node/packaging/firewalld.xml usr/lib/firewalld/services/leasehold.xml
"$tool" manual "$root/usr/share/man/man8"
"$tool" completion bash | put /dev/stdin usr/share/bash-completion/completions/leasehold
"$tool" completion zsh | put /dev/stdin usr/share/zsh/site-functions/_leasehold
"$tool" completion fish | put /dev/stdin usr/share/fish/vendor_completions.d/leasehold.fish
{
    dpkg-query -W -f 'glibc ${Version}: LGPL-2.1-or-later\n' libc6-dev
    dpkg-query -W -f 'OpenSSL ${Version}: Apache-2.0\n' libssl-dev
    cargo tree --locked --edges normal,no-proc-macro --prefix none --no-dedupe --format '{p}: {l}'
} | grep -vF ' (/' | sort -u | put /dev/stdin $doc/libraries.txt
cp -r README.md CHANGELOG.md LICENSE docs node/packaging/compose.yaml "$root/$doc/"
