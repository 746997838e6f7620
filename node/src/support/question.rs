//! Asks the operator for a yes or a no.

use std::io::IsTerminal;

use anyhow::ensure;
use leasehold_daemon::support::out;

pub(crate) fn can_ask() -> bool {
    std::io::stdin().is_terminal() && std::io::stderr().is_terminal()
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
    out::note(question);
    // Nobody would see a question in a log.
    if !out::is_stderr_read_by_caller() && std::io::stdout().is_terminal() {
        out::data(question)?;
    }
    let mut reply = String::new();
    let has_reply = std::io::stdin().read_line(&mut reply)? > 0;
    ensure!(
        has_reply && agreements.contains(&reply.trim().to_lowercase().as_str()),
        "nothing was changed"
    );
    Ok(())
}
