//! A client that begins a request every 100 ms, however long earlier requests take.

use std::sync::Mutex;
use std::time::{Duration, Instant};

use anyhow::{Result, bail};

const INTERVAL: Duration = Duration::from_millis(100);
/// The fault comes after this many requests.
const BEFORE_FAULT: u32 = 10;
/// The service has recovered after this many good replies in a row.
const RECOVERED: usize = 60;
const MAX_REQUESTS: u32 = 1200;

/// When a request ended, and its reply.
pub(crate) type Outcome = (Instant, Option<String>);

/// Sends requests until the service has recovered from `fault`.
pub(crate) fn run(
    request: impl Fn() -> Option<String> + Sync,
    fault: impl FnOnce() -> Result<()> + Send,
) -> Result<Vec<Outcome>> {
    let (outcomes, begun) = (Mutex::new(Vec::<Outcome>::new()), Instant::now());
    let lock = || outcomes.lock().expect("no request panics");
    // Sleeps to keep the rate of requests.
    let wait_for_turn = |nth| std::thread::sleep((INTERVAL * nth).saturating_sub(begun.elapsed()));
    std::thread::scope(|scope| {
        let fault = scope.spawn(|| {
            wait_for_turn(BEFORE_FAULT);
            fault()
        });
        for nth in 0..MAX_REQUESTS {
            wait_for_turn(nth);
            if lock().iter().rev().take_while(|(_, reply)| reply.is_some()).count() >= RECOVERED {
                return fault.join().expect("the fault does not panic");
            }
            scope.spawn(|| {
                let reply = request();
                lock().push((Instant::now(), reply));
            });
        }
        bail!("the service did not recover")
    })?;
    Ok(lock().clone())
}

/// The failed requests, and the longest time between two replies.
pub(crate) fn summary(outcomes: &[Outcome]) -> String {
    let replied: Vec<_> =
        outcomes.iter().filter(|(_, reply)| reply.is_some()).map(|(at, _)| *at).collect();
    let outage = replied.windows(2).map(|pair| pair[1] - pair[0]).max().unwrap_or_default();
    format!("{} failed, {:.1} s", outcomes.len() - replied.len(), outage.as_secs_f64())
}
