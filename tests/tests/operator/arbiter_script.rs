//! The packaged script that keeps an arbiter's records in a directory.

use std::process::{Child, Command, Stdio};

use leasehold_tests::{Folder, root};

/// Calls the script as sshd would.
fn start(shell: &[&str], records: &Folder, call: &str) -> Child {
    let mut command = Command::new("env");
    command.args(shell).arg(root().join("node/packaging/leasehold-arbiter")).arg(&**records);
    command.env("SSH_ORIGINAL_COMMAND", call).stdout(Stdio::piped()).stderr(Stdio::null());
    command.spawn().expect("a shell")
}

/// `None` if the call fails, and then it must print nothing.
fn answer(call: Child) -> Option<String> {
    let output = call.wait_with_output().expect("its output");
    assert_eq!(output.status.success(), !output.stdout.is_empty(), "{output:?}");
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).trim().to_owned())
}

#[test]
fn a_record_has_one_winner_and_other_words_are_refused() {
    for shell in [&["sh"][..], &["busybox", "sh"]] {
        let records = Folder::readable();
        let call = |words: &str| answer(start(shell, &records, words));
        for _ in 0..10 {
            assert_eq!(call("claim a 1").as_deref(), Some("missing"));
            assert_eq!(call("open a").as_deref(), Some("open"));
            let race = ["claim a 1", "claim a 2"].map(|words| start(shell, &records, words));
            let [first, second] = race.map(answer);
            assert!(matches!(first.as_deref(), Some("won 1" | "won 2")), "{first:?}");
            assert_eq!(call("open a"), None);
            assert_eq!([&second, &call("claim a 3"), &call("read a")], [&first; 3]);
            assert_eq!(call("delete a").as_deref(), Some("missing"));
        }
        for words in [
            "",
            "list a",
            "open",
            "open A",
            "open ./a",
            "delete *",
            "claim a",
            "open 0123456789abcdef0",
        ] {
            assert_eq!(call(words), None, "{words}");
        }
        assert_eq!(records.read_dir().unwrap().count(), 0);
    }
}

#[test]
fn nobody_hears_of_a_win_that_is_not_on_the_disk() {
    let (records, programs) = (Folder::readable(), Folder::readable());
    std::os::unix::fs::symlink("/bin/false", programs.join("sync")).unwrap();
    let path = format!("PATH={}:/usr/bin:/bin", programs.display());
    answer(start(&["sh"], &records, "open a")).unwrap();
    for words in ["claim a 1", "claim a 2", "read a"] {
        assert_eq!(answer(start(&[&path, "sh"], &records, words)), None);
    }
    assert_eq!(answer(start(&["sh"], &records, "read a")).as_deref(), Some("won 1"));
}
