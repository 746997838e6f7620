//! Asks the operator a question.

use std::fs;
use std::io::IsTerminal;
use std::path::{Path, PathBuf};

use anyhow::ensure;
use leasehold_daemon::support::out;

/// How many programs of a pipeline are followed.
const PIPELINE_MAX: usize = 8;

pub(crate) fn can_ask() -> bool {
    std::io::stdin().is_terminal() && std::io::stderr().is_terminal()
}

/// Whether stderr is a terminal, or a pipeline that `tee` or `cat` shows on a terminal. A script that
/// captures the output has a pipe too, and would wait for the answer to a question that nobody sees.
pub(crate) fn is_stderr_shown() -> bool {
    let file = |process: &Path, fd: &str| fs::read_link(process.join("fd").join(fd)).ok();
    let reader_of = |output: Option<PathBuf>| {
        let pipe = output.filter(|name| name.to_string_lossy().starts_with("pipe:"))?;
        let mut processes = fs::read_dir("/proc").ok()?.flatten().map(|entry| entry.path());
        processes.find(|process| file(process, "0").as_ref() == Some(&pipe))
    };
    let shows_on_terminal = |process: PathBuf| {
        let program = fs::read_to_string(process.join("comm")).unwrap_or_default();
        let output = file(&process, "1").unwrap_or_default().display().to_string();
        matches!(program.trim(), "tee" | "cat")
            && ["/dev/pts/", "/dev/tty", "/dev/console"].iter().any(|name| output.starts_with(name))
    };
    let first = reader_of(file(Path::new("/proc/self"), "2"));
    let pipeline = std::iter::successors(first, |process| reader_of(file(process, "1")));
    std::io::stderr().is_terminal() || pipeline.take(PIPELINE_MAX).any(shows_on_terminal)
}

/// Fails unless the operator agrees.
pub(crate) fn ask_yes(question: &str) -> anyhow::Result<()> {
    ask(&format!("{question} [y/N]"), &["y", "yes"])
}

/// Like [`ask_yes`], but an empty line agrees too.
pub(crate) fn offer(question: &str) -> anyhow::Result<()> {
    ask(&format!("{question} [Y/n]"), &["y", "yes", ""])
}

fn ask(question: &str, agreements: &[&str]) -> anyhow::Result<()> {
    let reply = read_reply(question)?.map(|reply| reply.to_lowercase());
    ensure!(reply.is_some_and(|reply| agreements.contains(&reply.as_str())), "nothing was changed");
    Ok(())
}

/// `None` at the end of the input.
pub(crate) fn read_reply(question: &str) -> anyhow::Result<Option<String>> {
    out::note(question);
    // Nobody would see a question in a log.
    if !is_stderr_shown() && std::io::stdout().is_terminal() {
        out::data(question)?;
    }
    let mut reply = String::new();
    Ok((std::io::stdin().read_line(&mut reply)? > 0).then(|| reply.trim().to_owned()))
}
