//! A panic on any thread ends the process. The guard and the fence then stop the VIPs' traffic.
//!
//! The hook never returns, so nothing unwinds. Test builds thus behave like release builds, which
//! abort.

use std::time::Duration;

use leasehold_raft::store::take_damage_behind_panic;

use crate::support::{log, out};

/// The time limit for printing the panic: standard error may be a pipe that nobody reads.
const PRINT_TIMEOUT: Duration = Duration::from_millis(500);

/// Installs the panic hook. A panic in the storage engine means a damaged Raft log: the hook prints
/// one line of advice and exits with 1. Any other panic is a bug: the hook prints Rust's report and
/// aborts.
pub fn install_hook() {
    let report = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        match take_damage_behind_panic(panic.payload_as_str().unwrap_or("without a message")) {
            Some(damage) => end_after(exit_with_failure, || {
                log::flush();
                out::fail(&damage.into());
            }),
            None => end_after(std::process::abort, || report(panic)),
        }
    }));
}

fn end_after(end: fn() -> !, print: impl FnOnce()) -> ! {
    let deadline = std::thread::Builder::new().spawn(move || {
        std::thread::sleep(PRINT_TIMEOUT);
        end()
    });
    // If the timer thread could not be started, print the message anyway.
    drop(deadline);
    print();
    end()
}

fn exit_with_failure() -> ! {
    std::process::exit(1)
}

#[cfg(test)]
mod tests {
    use std::io::Read;
    use std::os::unix::fs::FileExt;
    use std::os::unix::process::ExitStatusExt;
    use std::path::Path;
    use std::process::{Command, ExitStatus, Stdio};

    use leasehold_raft::store::{Engine, Op, RedbEngine};

    use super::*;

    const IS_CHILD: &str = "LEASEHOLD_TEST_PANICS";

    /// Runs the calling test again in a child process, which installs the hook and runs `work` in
    /// an empty directory. The child's standard error is read only after it has exited.
    fn in_a_child(work: fn()) -> (ExitStatus, String) {
        if std::env::var_os(IS_CHILD).is_some() {
            install_hook();
            // Without the hook, this thread would survive the panic in `work` and exit with 0.
            drop(std::thread::spawn(work).join());
            std::process::exit(0);
        }
        let directory = tempfile::tempdir().unwrap();
        let mut child = Command::new(std::env::current_exe().unwrap())
            .args(["--exact", std::thread::current().name().unwrap(), "--nocapture"])
            .env(IS_CHILD, "1")
            .env("RUST_BACKTRACE", "0")
            .current_dir(directory.path())
            .stdout(Stdio::null())
            .stderr(Stdio::piped())
            .spawn()
            .unwrap();
        let mut stderr = child.stderr.take().unwrap();
        let (ended, end) = std::sync::mpsc::sync_channel(1);
        std::thread::spawn(move || ended.send(child.wait().unwrap()));
        let status = end.recv_timeout(Duration::from_secs(60)).expect("the child ends");
        let mut printed = String::new();
        stderr.read_to_string(&mut printed).unwrap();
        (status, printed)
    }

    #[test]
    fn a_panic_on_any_thread_aborts_the_process() {
        let (status, printed) = in_a_child(|| panic!("a bug"));
        assert_eq!(status.signal(), Some(libc::SIGABRT), "{printed}");
        assert!(printed.contains("a bug") && !printed.contains("damaged"), "{printed}");
    }

    #[test]
    fn a_panic_ends_the_process_though_nobody_reads_its_report() {
        let (status, _) = in_a_child(|| panic!("{}", "more than a pipe holds ".repeat(100_000)));
        assert_eq!(status.signal(), Some(libc::SIGABRT));
    }

    #[test]
    fn a_log_that_is_damaged_while_it_is_open_ends_the_process_with_advice() {
        let (status, printed) = in_a_child(|| {
            let path = Path::new("./log.redb");
            let mut engine = RedbEngine::create(path).unwrap();
            // Write more data than the engine's cache holds.
            let append = |index| Op::Append { index, record: vec![0; 1000] };
            engine.write(&(0..8000).map(append).collect::<Vec<_>>()).unwrap();
            let file = std::fs::File::options().write(true).open(path).unwrap();
            for page in (4096..file.metadata().unwrap().len()).step_by(4096) {
                // Corrupt the page's entry count.
                file.write_all_at(&[0xff; 2], page + 2).unwrap();
            }
            drop(engine.read(0, 8000));
        });
        assert_eq!((status.code(), printed.lines().count()), (Some(1), 1), "{printed}");
        assert!(printed.starts_with("leasehold: ./log.redb: the store is damaged"), "{printed}");
        assert!(printed.contains("leasehold member remove NAME"), "{printed}");
    }
}
