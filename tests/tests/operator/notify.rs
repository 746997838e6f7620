//! Notifications when an instance changes state, and the example script for AWS.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use leasehold_lab::cluster::{Cluster, Plan, SOON, instance};
use leasehold_lab::{Result, find_binary};
use leasehold_tests::{Folder, next};

#[test]
fn every_change_is_notified_with_its_epoch_and_a_hung_script_delays_no_lease() -> Result<()> {
    let folder = Folder::writable();
    let (pipe, lines) = folder.private_pipe("pipe");
    let (sink, scripts) = folder.pipe("sink");
    let cluster = Cluster::start(&Plan { directors: 2, ..Plan::new(find_binary()?) })?;
    let program = folder.program(
        "notify",
        &format!(
            "#!/bin/sh\necho \"$LEASEHOLD_NODE $* $LEASEHOLD_EPOCH $LEASEHOLD_VIPS\" > {}\n",
            sink.display()
        ),
    );
    let vips = ["192.168.1.100", "192.168.1.101"].map(|vip| vip.parse().expect("an address"));
    let text = format!(
        "[global.alerts]\nnotify_fifo = \"{}\"\n{}notify = \"{}\"\n{}notify = \"/usr/bin/tail -f /dev/null\"\n",
        pipe.display(),
        instance("VI_1", 88, &vips[..1]),
        program.display(),
        instance("VI_2", 89, &vips[1..]),
    );
    cluster.apply("toml", &text)?;
    // Every script of VI_2 hangs. That must not affect the scripts of VI_1 or any lease.
    let holder = cluster.settled("VI_1")?;
    cluster.settled("VI_2")?;
    let name = &cluster.nodes()[holder].name;
    let mut epochs = Vec::new();
    for to in [1 - holder, holder] {
        let to = cluster.nodes()[to].name.clone();
        cluster.cli(holder, &["move", "VI_1", "--to", &to])?;
        let word = format!("{to} INSTANCE VI_1 MASTER 100 ");
        let line = std::iter::repeat_with(|| next(&scripts)).find(|line| line.starts_with(&word));
        let rest = line.expect("an endless line of lines");
        let (epoch, vips) = rest[word.len()..].split_once(' ').expect("an epoch and VIPs");
        assert_eq!(vips, "192.168.1.100");
        epochs.push(epoch.parse::<u64>().expect("a number"));
    }
    assert!(epochs.is_sorted_by(|earlier, later| earlier < later), "{epochs:?}");
    let status = cluster.status(holder).expect("the daemon answers");
    let held = status["instances"]
        .as_array()
        .expect("a list")
        .iter()
        .find(|entry| entry["name"] == "VI_1");
    let held = held.expect("VI_1 is there");
    assert_eq!(
        (held["holder"].as_str(), held["epoch"].as_u64()),
        (Some(name.as_str()), epochs.pop())
    );
    // The FIFO, which both directors share in this test, got the same transitions.
    let mut masters = 0;
    while masters < 3 {
        let line = next(&lines);
        masters += u32::from(line == "INSTANCE \"VI_1\" MASTER 100");
        let words: Vec<_> = line.split(' ').collect();
        assert_eq!((words.len(), words[0], words[3]), (4, "INSTANCE", "100"), "{line}");
    }
    Ok(())
}

#[test]
fn a_stop_is_notified_after_the_lease_is_released() -> Result<()> {
    let folder = Folder::writable();
    let (sink, scripts) = folder.pipe("sink");
    let mut cluster = Cluster::start(&Plan { directors: 1, ..Plan::new(find_binary()?) })?;
    // The script reports the state, and whether the VIP is still bound.
    let text = format!(
        "#!/bin/sh\necho \"$3 $(ip addr show | grep -c 192.168.1.100)\" > {}\n",
        sink.display()
    );
    let program = folder.program("notify", &text);
    let vip = "192.168.1.100".parse().expect("an address");
    cluster.apply(
        "toml",
        &format!("{}notify = \"{}\"\n", instance("VI_1", 88, &[vip]), program.display()),
    )?;
    for word in ["BACKUP", "MASTER"] {
        assert!(next(&scripts).starts_with(word));
    }
    cluster.daemon(0)?.kill(leasehold_lab::Signal::SIGTERM)?;
    assert_eq!(next(&scripts), "STOP 0");
    cluster.daemon(0)?.wait(SOON)?;
    cluster.mark_down(0);
    Ok(())
}

/// A fake `aws` command with just what the example needs. It keeps a table that rejects older
/// epochs, and records which interface has the address. If the file `late` exists, a newer claim
/// arrives while the address is being moved.
const AWS: &str = r#"#!/bin/sh
cd "$(dirname "$0")" || exit 1
echo "$1 $2" >> calls
values=
interface=
while [ $# -gt 0 ]; do
    case $1 in
        --expression-attribute-values) values=$2 ;;
        --network-interface-id) interface=$2 ;;
        update-item | get-item | assign-private-ip-addresses | associate-address) action=$1 ;;
    esac
    shift
done
case $action in
    update-item)
        epoch=$(echo "$values" | sed 's/.*"N":"\([0-9]*\)".*/\1/')
        to=$(echo "$values" | sed 's/.*"S":"\([^"]*\)".*/\1/')
        if [ "$(cat epoch)" -gt "$epoch" ]; then
            echo 'An error occurred (ConditionalCheckFailedException)' >&2
            exit 254
        fi
        echo "$epoch" > epoch
        echo "$to" > wanted
        ;;
    get-item) cat wanted ;;
    assign-private-ip-addresses)
        echo "$interface" > address
        if [ -e late ]; then mv late wanted; fi
        ;;
    associate-address) echo "$interface" > elastic ;;
esac
"#;

struct Cloud(Folder);

impl Cloud {
    fn new() -> Self {
        let folder = Folder::writable();
        folder.program("aws", AWS);
        for file in ["epoch", "wanted", "address", "elastic", "calls"] {
            let start = if file == "epoch" { "0" } else { "" };
            fs::write(folder.join(file), start).expect("a file");
            let mode = fs::Permissions::from_mode(0o666);
            fs::set_permissions(folder.join(file), mode).expect("its mode");
        }
        Self(folder)
    }

    fn read(&self, file: &str) -> String {
        fs::read_to_string(self.0.join(file)).expect("a file").trim().to_owned()
    }

    fn search_path(&self) -> String {
        format!("{}:/usr/bin:/bin", self.0.display())
    }

    fn run(&self, epoch: u64, interface: &str) -> Output {
        self.run_with(epoch, &[interface, "eipalloc-1"], "10.0.0.100 2001:db8::1")
    }

    fn run_with(&self, epoch: u64, arguments: &[&str], vips: &str) -> Output {
        Command::new(script())
            .arg("leases")
            .args(arguments)
            .env_clear()
            .env("PATH", self.search_path())
            .env("LEASEHOLD_CLUSTER", "c1")
            .env("LEASEHOLD_INSTANCE", "VI_1")
            .env("LEASEHOLD_EPOCH", epoch.to_string())
            .env("LEASEHOLD_VIPS", vips)
            .output()
            .expect("the example runs")
    }
}

fn script() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/examples/aws-move.sh")
}

#[test]
fn the_example_for_aws_moves_for_a_later_epoch_and_refuses_an_earlier_one() {
    let cloud = Cloud::new();
    let places = || (cloud.read("address"), cloud.read("elastic"));
    let on = |interface: &str| (interface.to_owned(), interface.to_owned());
    assert_eq!(cloud.run(7, "eni-1").status.code(), Some(0));
    assert_eq!(places(), on("eni-1"));
    assert_eq!(cloud.run(9, "eni-2").status.code(), Some(0));
    assert_eq!(places(), on("eni-2"));
    let before = cloud.read("calls");
    let refused = cloud.run(8, "eni-1");
    assert_eq!(refused.status.code(), Some(3), "{}", String::from_utf8_lossy(&refused.stderr));
    assert_eq!(places(), on("eni-2"));
    assert_eq!(
        cloud.read("calls"),
        format!("{before}\ndynamodb update-item"),
        "nothing else is done"
    );
    assert_eq!(cloud.run(9, "eni-2").status.code(), Some(0), "it can be run again");
}

#[test]
fn without_vips_the_example_for_aws_moves_the_elastic_ip_or_fails() {
    let cloud = Cloud::new();
    assert_eq!(cloud.run_with(7, &["eni-1"], "").status.code(), Some(2));
    assert_eq!(cloud.run_with(7, &["eni-1", "eipalloc-1"], "").status.code(), Some(0));
    assert_eq!(cloud.read("elastic"), "eni-1");
}

/// The script is delayed between its claim and its move. It detects the newer claim and moves the
/// address to the newer holder.
#[test]
fn the_example_for_aws_corrects_a_late_move() {
    let cloud = Cloud::new();
    fs::write(cloud.0.join("late"), "eni-2\n").expect("a file");
    let late = cloud.run(7, "eni-1");
    assert_eq!(late.status.code(), Some(3), "{}", String::from_utf8_lossy(&late.stderr));
    assert_eq!((cloud.read("address"), cloud.read("elastic")), ("eni-2".into(), "eni-2".into()));
}

#[test]
fn the_example_for_aws_runs_as_notify_master() -> Result<()> {
    let cloud = Cloud::new();
    let (_, done) = cloud.0.pipe("done");
    // Use a copy, because the scripts' user may have no access to the checkout.
    let copy = cloud.0.program("move", &fs::read_to_string(script()).expect("the example"));
    let wrapper = cloud.0.program(
        "wrapper",
        &format!(
            "#!/bin/sh\nPATH={} {} leases \"eni-$LEASEHOLD_NODE\"\necho $? > {}\n",
            cloud.search_path(),
            copy.display(),
            cloud.0.join("done").display()
        ),
    );
    let cluster = Cluster::start(&Plan { directors: 2, ..Plan::new(find_binary()?) })?;
    let vip = "192.168.1.100".parse().expect("an address");
    let text = instance("VI_1", 88, &[vip]);
    cluster.apply("toml", &format!("{text}notify_master = \"{}\"\n", wrapper.display()))?;
    // Each grant runs the script again, and the last run decides where the address is.
    let follows = || {
        assert_eq!(next(&done), "0");
        cluster.wait_for("the address to follow the lease", |cluster| {
            let holder = cluster.holder("VI_1")?;
            let place = format!("eni-{}", cluster.nodes()[holder].name);
            (cloud.read("address") == place).then_some(holder)
        })
    };
    let holder = follows()?;
    let next_holder = 1 - holder;
    cluster.cli(holder, &["move", "VI_1", "--to", &cluster.nodes()[next_holder].name])?;
    assert_eq!(follows()?, next_holder);
    Ok(())
}
