//! The recipe for Kubernetes, beside the keepalived and HAProxy of kubeadm's guide.

use anyhow::Result;
use leasehold_tests::booted::BootedHost;
use leasehold_tests::recipes::kubernetes::{ControlPlane, Fault};

pub(crate) fn print_table() -> Result<()> {
    println!("| system | fault | kubectl | failed calls | watches | cut watches |");
    println!("| --- | --- | --- | --- | --- | --- |");
    print_rows("Leasehold", &ControlPlane::behind_leasehold()?)?;
    print_rows("keepalived and HAProxy", &ControlPlane::behind_keepalived_and_haproxy()?)
}

fn print_rows(system: &str, plane: &ControlPlane) -> Result<()> {
    for fault in Fault::ALL {
        let name = match fault {
            Fault::Kill => "the API server is killed",
            Fault::Hang => "the API server hangs",
            Fault::PowerLoss => "power loss",
            Fault::EtcdStall => "etcd stalls for 8 s",
        };
        let seen = plane.suffer(fault)?;
        println!(
            "| {system} | {name} | {:.1} s | {} | {:.1} s | {} of 3 |",
            seen.calls.as_secs_f64(),
            seen.failed_calls,
            seen.watches.as_secs_f64(),
            seen.cut_watches
        );
    }
    plane.recipe.site.all().for_each(BootedHost::discard_journal);
    Ok(())
}
