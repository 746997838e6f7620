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

install -D "$2" "$root/usr/bin/leasehold"
install -D node/packaging/leasehold-arbiter "$root/usr/libexec/leasehold-arbiter"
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
# Ansible looks here by default.
install -d "$root/usr/share/ansible/roles"
cp -r node/ansible/leasehold "$root/usr/share/ansible/roles/"
# These are outside the documentation, which minimal systems do not install.
sh node/packaging/licenses.sh "$root/usr/share/licenses/leasehold"
put "$root/usr/share/licenses/leasehold/libraries.txt" $doc/libraries.txt
cp -r docs "$root/$doc/"
rm -r "$root/$doc/docs/book.toml" "$root/$doc/docs/theme"
# The files outside docs/ that the manual links to.
xargs cp --parents -t "$root/$doc" <node/packaging/linked-files.txt
