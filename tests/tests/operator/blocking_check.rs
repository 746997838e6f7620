//! A script that holds a validation up until the test lets it pass.

use std::path::PathBuf;

use leasehold_tests::Folder;

pub(super) struct BlockingCheck {
    pub(super) program: PathBuf,
    folder: Folder,
}

impl BlockingCheck {
    pub(super) fn new() -> Self {
        let folder = Folder::readable();
        let begun = folder.join("begun");
        let go = folder.join("go");
        let text =
            format!("#!/bin/sh\ntouch {begun:?}\nuntil test -e {go:?}; do sleep 0.1; done\n");
        Self { program: folder.program("check", &text), folder }
    }

    pub(super) fn has_begun(&self) -> bool {
        self.folder.join("begun").exists()
    }

    pub(super) fn let_pass(&self) {
        std::fs::write(self.folder.join("go"), "").expect("a file");
    }
}
