//! The `doctor` command: runs the checks, prints the findings, and exits with 1 if a check fails.

use std::path::Path;

use anyhow::{Context, bail};
use leasehold_daemon::support::out;
use leasehold_daemon::support::paths::{PINS, pin_dir};
use leasehold_daemon::support::status::decode;
use leasehold_dataplane::fence::Fence;
use leasehold_proto::control::{ExportRequest, StatusRequest};
use leasehold_raft::identity::Identity;

use crate::args::Doctor;
use crate::commands::doctor::{self, DaemonReport};
use crate::commands::need_root;
use crate::support::client::Target;
use crate::support::sheet::Sheet;

pub(crate) fn run(target: &Target, args: &Doctor) -> anyhow::Result<()> {
    need_root("doctor needs root: it loads the fence as a test")?;
    if let Some(path) = &args.remove_fence {
        return remove(target, path);
    }
    let report = target.call(async |mut client| {
        let brief = StatusRequest { without_virtual_servers: true, ..StatusRequest::default() };
        let status = client.status(brief).await?.into_inner().json;
        let own = ExportRequest { local: true, ..ExportRequest::default() };
        let toml = client.export(own).await?.into_inner().toml;
        Ok((status, toml))
    });
    let report = match report {
        Ok((status, toml)) => {
            // The other findings count even if the measurement fails.
            let survey = crate::commands::timing::measure(target)
                .ok()
                .map(|json| serde_json::from_str(&json));
            Ok(DaemonReport { status: decode(&status)?, toml, survey: survey.transpose()? })
        }
        Err(error) => Err(error.to_string()),
    };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let file = crate::commands::cluster_file::locate(target, None).ok();
    let mut found = runtime.block_on(doctor::examine(target.data_dir(), report.as_ref()));
    if let Some(file) = file {
        found.extend(runtime.block_on(doctor::arbiter::examine(&file, report.as_ref().ok())));
    }
    if args.json {
        out::data(&serde_json::to_string(&found)?)?;
    } else {
        let mut sheet = Sheet::for_stdout();
        for finding in &found {
            finding.add_to(&mut sheet);
        }
        out::data(&sheet.text)?;
    }
    let failures = found.iter().filter(|finding| finding.verdict == doctor::Verdict::Failure);
    match failures.collect::<Vec<_>>().as_slice() {
        [] => Ok(()),
        [failure] => bail!("a check failed: {}", failure.finding),
        [first, others @ ..] => bail!("{} checks failed: {}, ...", others.len() + 1, first.finding),
    }
}

fn remove(target: &Target, path: &Path) -> anyhow::Result<()> {
    if path.parent() != Some(Path::new(PINS)) || !path.is_dir() {
        bail!("{} is not a fence; give a directory in {PINS}", path.display());
    }
    let own = Identity::read(target.data_dir()).map(|(_, identity)| pin_dir(&identity));
    if own.is_ok_and(|own| own == path) {
        bail!(
            "{} is this member's own fence; to remove it, stop the daemon and run `leasehold \
             remove-fence`",
            path.display()
        );
    }
    Fence::remove(path).with_context(|| format!("removing {}", path.display()))?;
    out::data(&format!("removed {}", path.display()))
}
