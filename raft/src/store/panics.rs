//! Distinguishes panics in the storage engine from other panics.
//!
//! redb panics on some damaged files. Release builds abort on a panic, so the panic cannot be
//! caught and returned as an error. Instead, each thread records which log it is using, and the
//! process's panic hook reads that record.

use std::cell::Cell;
use std::path::Path;
use std::sync::Arc;

use super::error::StoreError;

thread_local! {
    static IN_USE: Cell<Option<Origin>> = const { Cell::new(None) };
}

/// The file from which an engine's data was read.
#[derive(Clone)]
pub(super) struct Origin {
    path: Arc<Path>,
    /// The page cache may differ from the disk.
    is_in_doubt: bool,
}

impl Origin {
    pub(super) fn file(path: &Path) -> Self {
        Self { path: path.into(), is_in_doubt: false }
    }

    pub(super) fn doubtful_file(path: &Path) -> Self {
        Self { path: path.into(), is_in_doubt: true }
    }

    /// Runs `call`, which uses the engine. A panic inside it is reported as damage to this file.
    pub(super) fn enter<T>(&self, call: impl FnOnce() -> T) -> T {
        let outer = IN_USE.replace(Some(self.clone()));
        let result = call();
        IN_USE.set(outer);
        result
    }
}

/// For a panic hook: the damage to report, if this thread has panicked inside the storage engine.
#[must_use]
pub fn take_damage_behind_panic(message: &str) -> Option<StoreError> {
    // A thread that is ending may have lost its thread-local values.
    let origin = IN_USE.try_with(Cell::take).ok()??;
    // A failed assertion has several lines.
    let message = message.split_whitespace().collect::<Vec<_>>().join(" ");
    let damage =
        StoreError::damaged(&origin.path, format!("the storage engine panicked: {message}"));
    Some(if origin.is_in_doubt { damage.advise_reboot() } else { damage })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn advice_within(origin: &Origin) -> String {
        origin.enter(|| take_damage_behind_panic("left: 1\n right: 2")).unwrap().to_string()
    }

    #[test]
    fn only_a_panic_inside_the_engine_is_damage() {
        let message = advice_within(&Origin::file(Path::new("/log")));
        let expected =
            "/log: the store is damaged: the storage engine panicked: left: 1 right: 2; keep";
        assert!(message.starts_with(expected), "{message}");
        Origin::file(Path::new("/log")).enter(|| ());
        assert!(take_damage_behind_panic("elsewhere").is_none());
    }

    #[test]
    fn damage_that_may_be_only_in_the_page_cache_asks_for_a_reboot() {
        let message = advice_within(&Origin::doubtful_file(Path::new("/log")));
        assert!(message.contains("reboot the host"), "{message}");
    }
}
