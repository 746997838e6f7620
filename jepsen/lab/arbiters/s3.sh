#!/bin/sh
# SeaweedFS as a pair's arbiter. Only the lab's hosts may run this: see ../src/peers/arbiter.rs.
set -eu
step=$1 address=$2 directory=$3
PATH=$(dirname "$0")/../../../target/seaweedfs/bin:$PATH
bucket=http://$address:8333/leasehold
key=lab secret=only-for-the-lab

# Sends a request without a body, signed with the given secret.
signed() {
    user=$key:$1
    shift
    curl --silent --show-error --noproxy '*' --max-time 5 --aws-sigv4 aws:amz:us-east-1:s3 --user "$user" \
        --header "x-amz-content-sha256: $(sha256sum </dev/null | cut -c -64)" "$@"
}

list() {
    listing=$(signed $secret --fail "$bucket")
    echo "$listing" | tr '<' '\n' | sed -n 's|^Key>pair/\(.\)|\1|p'
}

case $step in
install)
    command -v weed || { echo "SeaweedFS is not installed; run \`sh .ci/setup/programs seaweedfs\`" >&2 && exit 1; }
    ;;
serve)
    # Its parts talk through sockets with fixed names in /tmp, so each server needs its own /tmp.
    touch /run/weed
    exec unshare --mount sh -ec '
        mount --bind "$(command -v weed)" /run/weed
        mount --mkdir --bind "$0" /run/data
        mount -t tmpfs tmpfs /tmp
        exec env -C /run/data "$@"' "$directory" HOME=/run/data TMPDIR=/tmp \
        AWS_ACCESS_KEY_ID=$key AWS_SECRET_ACCESS_KEY=$secret AWS_EC2_METADATA_DISABLED=true \
        /run/weed -logtostderr server -dir=/run/data -ip="$address" -master.peers=none \
        -master.telemetry=false -master.telemetry.url= -master.volumeSizeLimitMB=8 -volume.max=30 \
        -s3 -s3.port.iceberg=0
    ;;
check)
    signed $secret -X PUT "$bucket"
    signed $secret --fail -X PUT "$bucket/check"
    [ "$(signed wrong --output /dev/null --write-out '%{http_code}' "$bucket/check")" = 403 ]
    [ "$(curl --silent --noproxy '*' --output /dev/null --write-out '%{http_code}' "$bucket/check")" = 403 ]
    ;;
connect)
    mkdir -p /etc/leasehold
    umask 077
    printf '[default]\naws_access_key_id = %s\naws_secret_access_key = %s\n' $key $secret >/etc/leasehold/s3-credentials
    printf '[cluster.arbiter]\ns3 = "%s/pair"\ncredentials_file = "/etc/leasehold/s3-credentials"\n' "$bucket"
    ;;
admit) ;;
list) list ;;
wipe)
    records=$(list)
    for record in $records; do
        signed $secret --fail -X DELETE "$bucket/pair/$record"
    done
    ;;
*) exit 2 ;;
esac
