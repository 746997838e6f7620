//! Chromium with a member's status page.

use std::fs::OpenOptions;
use std::io::Write;
use std::ops::Deref;
use std::path::Path;

use leasehold_lab::cluster::SOON;
use leasehold_lab::{Host, Process, Program, Result, Scratch};

use crate::http::HTTP;
use crate::root;

/// Its process prints a line whenever the page changes; see tests/data/page/browser.py.
pub struct Browser {
    process: Process,
    profile: Scratch,
}

impl Browser {
    /// Opens the page of the member on `host`. SIGUSR1 then leaves `pictures` in that directory.
    pub fn open(host: &Host, pictures: Option<&Path>) -> Result<Self> {
        let profile = Scratch::new()?;
        let program = Program::new("browser", "/usr/bin/python3")
            .arg(root().join("tests/data/page/browser.py"))
            .arg(&*profile)
            .arg(format!("http://{HTTP}/"));
        Ok(Self { process: program.args(pictures).start(host)?, profile })
    }

    /// Gives the browser a command, and returns the first page after it that has `text`.
    pub fn after(&self, command: &str, text: &str) -> Result<String> {
        let mark = self.mark();
        let file = OpenOptions::new().append(true).create(true).open(self.profile.join("commands"));
        file.and_then(|mut file| file.write_all(format!("{command}\n").as_bytes()))
            .expect("a file");
        self.wait_for_line_after(mark, text, SOON)
    }
}

impl Deref for Browser {
    type Target = Process;

    fn deref(&self) -> &Process {
        &self.process
    }
}
