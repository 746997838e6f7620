//! A web client that sends requests through a VIP, one at a time, as a user of the service would.

use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use leasehold_lab::peers::web::ask;
use leasehold_lab::{Host, LabError};

use crate::history::{F, Get, HistoryFull, Recorder};

const PAUSE: Duration = Duration::from_millis(200);

/// A running web client.
#[derive(Debug)]
pub struct WebClient {
    stopping: Arc<AtomicBool>,
    thread: JoinHandle<Result<(), HistoryFull>>,
}

impl WebClient {
    #[must_use]
    pub fn start(host: &Host, vip: IpAddr, recorder: &Arc<Recorder>) -> WebClient {
        let stopping = Arc::new(AtomicBool::new(false));
        let (stop_flag, host, recorder) =
            (Arc::clone(&stopping), host.clone(), Arc::clone(recorder));
        let thread = std::thread::spawn(move || {
            let me = recorder.fresh_process();
            while !stop_flag.load(Ordering::Relaxed) {
                recorder.invoke(me, F::Get(Get { vip, by: None }))?;
                match ask(&host, vip) {
                    Some(by) => recorder.ok(me, F::Get(Get { vip, by: Some(by) }))?,
                    // A request changes no state, so an unanswered request is recorded as failed,
                    // not as in doubt.
                    None => recorder.fail(me, F::Get(Get { vip, by: None }), "no answer")?,
                }
                std::thread::sleep(PAUSE);
            }
            Ok(())
        });
        WebClient { stopping, thread }
    }

    /// Stops the client after its current request.
    ///
    /// # Errors
    /// If the history was full, or the client panicked.
    pub fn stop(self) -> Result<(), LabError> {
        self.stopping.store(true, Ordering::Relaxed);
        let ended = self.thread.join();
        let ended = ended.map_err(|_| LabError::Argument("the web client panicked".to_owned()))?;
        ended.map_err(|refused| LabError::Argument(refused.to_string()))
    }
}
