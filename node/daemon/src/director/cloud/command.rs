//! Any other provider, through the operator's `attach` and `check` commands.

use std::time::Duration;

use anyhow::{Context, bail};
use leasehold_model::{CloudCommands, Script};
use leasehold_node_core::host::serving::attachment::{Location, Outcome};
use tokio::sync::Semaphore;
use tokio::time::timeout;

use super::provider::{Permit, Target};
use crate::support::script::{self, Ended, Job, Leftover, RunResult};

/// The exit status of `check` for addresses that are elsewhere: `OCF_NOT_RUNNING`. A program that
/// just fails exits with 1.
const ELSEWHERE: i32 = 7;

/// How many starts may hang at once.
static STARTING: Semaphore = Semaphore::const_new(16);

pub(super) struct Commands {
    settings: CloudCommands,
    target: Target,
    leftover: Option<Leftover>,
}

impl Commands {
    pub(super) fn new(settings: CloudCommands, target: Target) -> Self {
        Self { settings, target, leftover: None }
    }

    pub(super) async fn read(&mut self) -> anyhow::Result<Outcome> {
        let job = self.job(&self.settings.check)?;
        if let Some(leftover) = &mut self.leftover {
            timeout(job.timeout, leftover)
                .await
                .ok()
                .context("the last cloud command can't be killed")?;
            self.leftover = None;
        }
        let status = self.run("check", job, &[0, ELSEWHERE]).await?;
        let location = if status == 0 { Location::Here } else { Location::Elsewhere };
        Ok(Outcome::Read(location, 1))
    }

    pub(super) async fn attach(&mut self, permit: &Permit) -> anyhow::Result<Outcome> {
        let mut job = self.job(&self.settings.attach)?;
        job.env.push(("LEASEHOLD_EPOCH".to_owned(), permit.epoch.to_string()));
        job.start_by = Some(permit.deadline()?);
        self.run("attach", job, &[0]).await.map(|_| Outcome::Accepted)
    }

    pub(super) async fn test(&mut self) -> anyhow::Result<Outcome> {
        let job = self.job(&self.settings.attach)?;
        let limit = job.timeout;
        let checked = tokio::task::spawn_blocking(move || script::check_startable(&job));
        timeout(limit, checked).await??.context("cloud.attach can't start")?;
        Ok(Outcome::Tested(None))
    }

    fn job(&self, script: &Script) -> anyhow::Result<Job> {
        let Target { instance, director, interface, vips, alerts, .. } = &self.target;
        let vips = vips.iter().map(ToString::to_string).collect::<Vec<_>>().join(" ");
        let env =
            [("INSTANCE", instance), ("NODE", director), ("INTERFACE", interface), ("VIPS", &vips)]
                .map(|(name, value)| (format!("LEASEHOLD_{name}"), value.clone()));
        let limit = Duration::from_millis(self.settings.timeout_ms.into());
        Ok(Job { is_patient: true, ..Job::new(script, alerts, env.into(), limit)? })
    }

    async fn run(&mut self, setting: &str, job: Job, expected: &[i32]) -> anyhow::Result<i32> {
        let RunResult { ended, details, leftover, .. } = script::run_check(job, &STARTING).await;
        self.leftover = leftover;
        if let Ended::Exited(status) = ended
            && expected.contains(&status)
        {
            return Ok(status);
        }
        bail!("cloud.{setting} {ended}{details}")
    }
}
