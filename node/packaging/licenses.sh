#!/bin/sh
# Writes the list of the libraries in the static binary, and their licence texts, into FOLDER.
# Fails if a library has no text. Run it in the checkout's top folder.
#
#     sh node/packaging/licenses.sh FOLDER
set -eu
export LC_ALL=C
out="$1" common=/usr/share/common-licenses
amd64=x86_64-unknown-linux-gnu arm64=aarch64-unknown-linux-gnu
rust="$(rustc --print sysroot)/share/doc/rust"
libgcc="libgcc-$(gcc -dumpversion)-dev"

tree="$(cargo tree -p leasehold --locked --target $amd64 --target $arm64 --edges normal,no-proc-macro \
    --prefix none --no-dedupe --format '{p}: {l}')"
crates="$(echo "$tree" | grep -v -e ' (/' -e '^$' | sort -u)"
metadata="$(cargo metadata --locked --format-version 1 --filter-platform $amd64 --filter-platform $arm64)"
manifests="$(printf %s "$metadata" | jq -r '.packages[] | "\(.name) v\(.version): \(.manifest_path)"')"

# Prints FILE below a TITLE.
section() {
    printf '\n======== %s ========\n\n' "$1"
    cat "$2"
}

sections() {
    for file; do section "${file##*/}" "$file"; done
}

# Prints the folder of the first crate whose line in $manifests starts with these words.
crate_folder() {
    echo "$manifests" | sed -n "\\|^$1 |{s|^[^/]*||; s|/Cargo.toml\$||; p; q}"
}

# These crates are published without their repository's licence file.
substitute_text() {
    case "$1: $2" in
    'base64-simd: MIT' | 'vsimd: MIT') echo node/packaging/licenses/simd.txt ;;
    openraft*': MIT OR Apache-2.0') echo $common/Apache-2.0 ;;
    'tonic-prost: MIT') echo "$(crate_folder tonic)/LICENSE" ;;
    *)
        echo "licenses: the crate $1 ($2) has no licence file; add its text to substitute_text in $0" >&2
        exit 1
        ;;
    esac
}

crate_texts() {
    name="$1" version="$2" license="$3"
    folder="$(crate_folder "$name $version")"
    # Subfolders have the licences of code that the crate has taken from elsewhere.
    files="$(find "$folder" -name '.*' -prune -o -type f ! -empty ! -name '*.rs' ! -name '*.toml' -printf '%P\n')"
    files="$(echo "$files" | grep -iE '(^|/)((un)?licen[cs]e|copying|copyright|notice|authors)' | sort)"
    if ! echo "$files" | grep -qiE '^((un)?licen[cs]e|copying)'; then
        text="$(substitute_text "$name" "$license")"
        section "$name $version $license" "$text"
    fi
    echo "$files" | while read -r file; do
        [ -z "$file" ] || section "$name $version $file" "$folder/$file"
    done
}

install -D -m 644 -t "$out" LICENSE node/packaging/licenses/README.txt node/packaging/licenses/manual.txt
{
    dpkg-query -W -f 'glibc ${source:Version} (${Architecture}): LGPL-2.1-or-later\n' libc6-dev
    dpkg-query -W -f 'OpenSSL ${source:Version} (${Architecture}): Apache-2.0\n' libssl-dev
    echo "libgcc $(gcc -dumpfullversion): GPL-3.0-or-later WITH GCC-exception-3.1"
    echo "Rust's standard library $(rustc --version | cut -d ' ' -f 2): MIT OR Apache-2.0"
    echo "$crates"
} >"$out/libraries.txt"
sections /usr/share/doc/libc6-dev/copyright $common/LGPL-2.1 $common/GPL-2 >"$out/glibc.txt"
sections /usr/share/doc/libssl-dev/copyright $common/Apache-2.0 >"$out/openssl.txt"
sections "/usr/share/doc/$libgcc/copyright" $common/GPL-3 >"$out/libgcc.txt"
install -m 644 "$rust/COPYRIGHT-library.html" "$out/rust.html"
(cd "$rust/licenses" && sections Apache-2.0.txt BSD-2-Clause.txt LLVM-exception.txt MIT.txt Unicode-3.0.txt) >"$out/rust.txt"
echo "$crates" | while read -r name version license; do
    crate_texts "$name" "$version" "$license"
done >"$out/crates.txt"
