//! An armed pair with real stores. Each run also checks that a director serves during the fault, that
//! no change is lost, and that the pair arms again. Needs root.

use std::path::Path;

use leasehold_jepsen::bench::pair::{Case, Site};
use leasehold_lab::peers::arbiter::Store;
use leasehold_lab::{Result, find_binary};

/// It allows for a busy machine. `bench pair` judges the time.
const OUTAGE_MAX_MS: f64 = 10_000.0;

fn assert_survives(store: Store, cases: &[Case]) -> Result<()> {
    let mut site = Site::start(find_binary()?, store, None)?;
    for case in cases {
        let seen = site.measure(*case)?;
        assert!(seen.duplicates == 0 && seen.outage_ms < OUTAGE_MAX_MS, "{case:?}: {seen:?}");
    }
    Ok(())
}

#[test]
fn with_the_ssh_arbiter_of_the_manual_a_pair_survives_a_power_loss_and_a_cut() -> Result<()> {
    assert_survives(Store::Ssh, &[Case::PowerLoss, Case::Cut])
}

#[test]
fn with_seaweedfs_a_pair_survives_a_power_loss() -> Result<()> {
    // `.ci/seaweedfs` installs the server where it can, and says so where it can't.
    if Path::new(env!("CARGO_MANIFEST_DIR")).join("../target/seaweedfs").exists() {
        assert_survives(Store::S3, &[Case::PowerLoss])?;
    }
    Ok(())
}
