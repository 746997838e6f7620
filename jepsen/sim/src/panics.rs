//! Records panics in the simulated cluster. A panic is a violation, whatever fault was injected.
//!
//! A panic hook is needed because tokio catches a task's panic. At most, the daemon learns that the
//! task ended.

use std::sync::{Mutex, PoisonError};

/// The first panic's message. A global is safe because each seed runs in its own process.
static FIRST: Mutex<Option<String>> = Mutex::new(None);

/// Installs a panic hook that records the first panic and then calls the previous hook.
pub(crate) fn watch() {
    let print = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        let text = panic.payload_as_str().unwrap_or("(the panic has no message)");
        FIRST.lock().unwrap_or_else(PoisonError::into_inner).get_or_insert_with(|| text.to_owned());
        print(panic);
    }));
}

/// Takes the message of the first panic since the previous call.
pub(crate) fn take() -> Option<String> {
    FIRST.lock().unwrap_or_else(PoisonError::into_inner).take()
}
