//! An armed pair with a real store. Each case also checks that a director serves during the fault, that
//! no change is lost, and that the pair arms again. Needs root.

use leasehold_jepsen::bench::pair::{ArmedPair, Case};
use leasehold_lab::peers::arbiter::Store;
use leasehold_lab::{Result, find_binary};

/// It allows for a busy machine. `bench pair` judges the time.
const OUTAGE_MAX_MS: f64 = 2000.0;

#[test]
fn with_the_ssh_arbiter_of_the_manual_a_pair_survives_a_power_loss_and_a_cut() -> Result<()> {
    let mut site = ArmedPair::start(find_binary()?, Store::Ssh, None)?;
    for case in [Case::PowerLoss, Case::Cut] {
        let seen = site.measure(case)?;
        assert!(seen.duplicates == 0 && seen.outage_ms < OUTAGE_MAX_MS, "{case:?}: {seen:?}");
    }
    Ok(())
}
