//! Tests of the virtual machine: its environment, output, exit status and time limit.

use std::path::Path;
use std::time::Duration;

use leasehold_lab::Result;
use leasehold_lab::vm::{Job, inside};

const TRACE: &str = "/leasehold-vm-was-here";

#[test]
fn a_program_in_the_vm_sees_the_hosts_files_but_cannot_change_them() -> Result<()> {
    let script = format!(
        "modprobe ip_vs && ipvsadm -Ln && ip netns add x && ip -n x link add br0 type bridge && \
         [ \"$LEASEHOLD_TOLD\" = \"it's so\" ] && touch {TRACE} && \
         seq 1000 && exit 3"
    );
    let variable = ("LEASEHOLD_TOLD".to_owned(), "it's so".to_owned());
    let job = Job { env: vec![variable], ..Job::new(["sh", "-c", &script]) };
    assert!(!inside());
    let ended = job.run()?;
    assert_eq!(ended.status, 3, "{}", ended.output);
    let last: Vec<String> = (901..=1000).map(|nth| nth.to_string()).collect();
    assert_eq!(ended.output.lines().collect::<Vec<_>>(), last, "the last hundred lines");
    assert!(!Path::new(TRACE).exists(), "a file written in the VM reached the host");
    Ok(())
}

#[test]
fn a_signal_is_reported_as_128_plus_its_number() -> Result<()> {
    assert_eq!(Job::new(["sh", "-c", "kill -KILL $$"]).run()?.status, 137);
    Ok(())
}

#[test]
fn a_job_is_killed_at_its_time_limit() {
    let limit = Duration::from_secs(15);
    let endless = Job { limit, ..Job::new(["sh", "-c", "echo here it is; while :; do :; done"]) };
    let error = endless.run().expect_err("it never ends").to_string();
    assert!(error.contains("last program output"), "{error}");
    assert!(error.contains("here it is"), "{error}");
}
