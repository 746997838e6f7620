//! A member restarts on a disk that another program keeps full.

use leasehold_lab::{Host, Result, Scratch, find_binary};

/// Runs in a mount namespace, which takes the file systems away at the end. `$0` is the binary.
const SCRIPT: &str = r#"
    mount -t tmpfs -o size=64m small "$1"
    mount -t tmpfs run /run
    leasehold="$0 --data-dir $1/data"
    $leasehold init --name ds1 --listen 127.0.0.1:7400 --profile lifetime
    for signal in TERM TERM KILL TERM; do
        timeout 60 $leasehold run --fence address-lifetime &
        until $leasehold token create; do kill -0 $!; sleep 0.1; done
        cat /dev/zero >>"$1/filler" || true
        kill -$signal "$(cat "$1/data/lock")"
        wait
        cat /dev/zero >>"$1/filler" || true
    done
"#;

#[test]
fn a_member_starts_and_commits_on_a_full_disk() -> Result<()> {
    let scratch = Scratch::new()?;
    let [binary, dir] = [find_binary()?, scratch.join("")].map(|path| path.display().to_string());
    Host::new("ds1")?.run("unshare", &["--mount", "sh", "-ec", SCRIPT, &binary, &dir]).map(drop)
}
