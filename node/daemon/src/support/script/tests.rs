//! Tests with real programs, including misbehaving programs.

use std::fs;
use std::os::unix::fs::PermissionsExt;

use nix::unistd::geteuid;

use super::fixtures::{open_folder, script_user};
use super::*;

static STARTING: Semaphore = Semaphore::const_new(64);

async fn run(job: Job) -> Ended {
    super::run(job, &STARTING).await
}

const LONG: Duration = Duration::from_secs(20);

fn job(words: &[&str], timeout: Duration) -> Job {
    Job {
        argv: words.iter().map(ToString::to_string).collect(),
        run_as: RunAs { user: Some(script_user().name), group: None },
        env: Vec::new(),
        timeout,
        is_patient: false,
        start_by: None,
    }
}

fn shell(text: &str, timeout: Duration) -> Job {
    job(&["/bin/sh", "-c", text], timeout)
}

async fn await_gone(pid: &str) {
    let gone = async {
        // A zombie that init has not reaped yet counts as gone.
        let alive = || {
            let status = fs::read_to_string(format!("/proc/{pid}/status")).unwrap_or_default();
            !status.is_empty() && !status.contains("State:\tZ")
        };
        let mut interval = tokio::time::interval(Duration::from_millis(10));
        while alive() {
            interval.tick().await;
        }
    };
    timeout(LONG, gone).await.expect("the process outlived its time");
}

async fn await_text(path: &Path) -> String {
    let written = async {
        let mut interval = tokio::time::interval(Duration::from_millis(10));
        loop {
            interval.tick().await;
            if let Ok(text) = fs::read_to_string(path)
                && text.ends_with('\n')
            {
                return text.trim().to_owned();
            }
        }
    };
    timeout(LONG, written).await.expect("nothing was written")
}

#[tokio::test]
async fn the_exit_status_or_signal_is_returned() {
    assert_eq!(run(shell("exit 0", LONG)).await, Ended::Exited(0));
    assert_eq!(run(shell("exit 7", LONG)).await, Ended::Exited(7));
    assert_eq!(run(shell("kill -9 $$", LONG)).await, Ended::Signalled(9));
}

#[tokio::test]
async fn a_hung_program_is_killed_with_its_children() {
    let folder = open_folder();
    let (child, own) = (folder.path().join("child"), folder.path().join("own"));
    // Both the program and its child ignore SIGTERM.
    let text = format!(
        "trap '' TERM; sh -c \"trap '' TERM; echo \\$\\$ > {}; while :; do sleep 1; done\" & \
         echo $$ > {}; while :; do sleep 1; done",
        child.display(),
        own.display()
    );
    let begun = Instant::now();
    assert_eq!(run(shell(&text, Duration::from_secs(2))).await, Ended::TimedOut);
    let took = begun.elapsed();
    assert!(took >= Duration::from_millis(2900), "{took:?}: it was given no time to end");
    assert!(took < Duration::from_millis(5500), "{took:?}");
    let own = await_text(&own).await;
    assert!(!Path::new(&format!("/proc/{own}")).exists(), "it was not reaped");
    await_gone(&await_text(&child).await).await;
}

#[tokio::test]
async fn a_program_that_exits_on_sigterm_ends_the_grace_period() {
    let begun = Instant::now();
    let text = "sleep 60";
    assert_eq!(run(shell(text, Duration::from_millis(100))).await, Ended::TimedOut);
    assert!(begun.elapsed() < Duration::from_millis(900), "{:?}", begun.elapsed());
}

#[tokio::test]
async fn a_background_child_survives_the_normal_exit_of_a_program() {
    let folder = open_folder();
    let path = folder.path().join("pid");
    let text = format!("sleep 60 & echo $! > {}", path.display());
    let begun = Instant::now();
    assert_eq!(run(shell(&text, LONG)).await, Ended::Exited(0));
    assert!(begun.elapsed() < LONG / 2);
    let pid = await_text(&path).await;
    assert!(Path::new(&format!("/proc/{pid}")).exists(), "what it started was killed");
    let pid = Pid::from_raw(pid.parse().unwrap());
    nix::sys::signal::kill(pid, Signal::SIGKILL).unwrap();
}

#[tokio::test]
async fn dropping_the_future_kills_the_program() {
    let folder = open_folder();
    let path = folder.path().join("pid");
    let text = format!("sleep 60 & echo $! > {}; wait", path.display());
    let task = tokio::spawn(run(shell(&text, LONG)));
    let pid = await_text(&path).await;
    task.abort();
    await_gone(&pid).await;
}

#[tokio::test]
async fn output_goes_nowhere_and_blocks_nothing() {
    let text = "head -c 1000000 /dev/zero && head -c 1000000 /dev/zero >&2 && test -z \"$(cat)\"";
    assert_eq!(run(shell(text, LONG)).await, Ended::Exited(0));
}

#[tokio::test]
async fn a_program_inherits_no_groups_or_environment() {
    let folder = open_folder();
    let path = folder.path().join("seen");
    let text = "id -un; id -G; pwd; env | sort | tr '\\n' ' '; echo; echo end";
    let mut job = shell(&format!("({text}) > {}", path.display()), LONG);
    job.env = vec![("LEASEHOLD_EPOCH".to_owned(), "17".to_owned())];
    assert_eq!(run(job).await, Ended::Exited(0));
    let seen = await_text(&path).await;
    let lines: Vec<_> = seen.lines().collect();
    assert_eq!(lines[0], script_user().name);
    if script_user().uid != geteuid() {
        let nobody = User::from_name("nobody").unwrap().unwrap();
        assert_eq!(lines[1], nobody.gid.to_string(), "supplementary groups of root are left");
    }
    assert_eq!(lines[2], "/");
    let env = format!("LEASEHOLD_EPOCH=17 PATH={PATH} PWD=/");
    let is_set_by_bash = |word: &&str| word.starts_with("_=") || word.starts_with("SHLVL=");
    let words: Vec<_> = lines[3].split_whitespace().filter(|word| !is_set_by_bash(word)).collect();
    assert_eq!(words.join(" "), env);
}

#[tokio::test]
async fn a_failed_start_reports_the_reason() {
    let folder = open_folder();
    // If the script's user is root, a folder that everyone can write to would be refused first.
    fs::set_permissions(folder.path(), fs::Permissions::from_mode(0o755)).unwrap();
    let path = folder.path().join("plain");
    fs::write(&path, "#!/bin/sh\nexit 0\n").unwrap();
    fs::set_permissions(&path, fs::Permissions::from_mode(0o644)).unwrap();
    let message = |ended| {
        let Ended::Unusable(why) = ended else { panic!("{ended:?}") };
        why
    };
    let plain = path.display().to_string();
    let why = message(run(job(&[&plain], LONG)).await);
    assert!(why.contains(&plain) && why.contains("ermission denied"), "{why}");
    let why = message(run(job(&["no-such-program"], LONG)).await);
    assert!(why.contains("program no-such-program was not found"), "{why}");
    let mut unknown_user = shell("exit 0", LONG);
    unknown_user.run_as.user = Some("no-such-user".to_owned());
    let why = message(run(unknown_user).await);
    assert!(why.contains("user no-such-user does not exist"), "{why}");
}

#[tokio::test]
#[ignore = "needs root"]
async fn root_runs_only_what_root_alone_can_change() {
    let root = |words: &[&str]| {
        let mut job = job(words, LONG);
        job.run_as.user = Some("root".to_owned());
        job
    };
    assert_eq!(run(root(&["sh", "-c", "exit $(id -u)"])).await, Ended::Exited(0));
    let folder = open_folder();
    let path = folder.path().join("link");
    std::os::unix::fs::symlink("/bin/sh", &path).unwrap();
    let path = path.display().to_string();
    let ended = run(root(&[&path, "-c", "exit 0"])).await;
    let Ended::Unusable(why) = ended else { panic!("{ended:?}") };
    assert!(why.contains("writable by everyone") && why.contains("chmod go-w"), "{why}");
    // An unprivileged user may run the same path, since that gives an attacker no privileges.
    assert_eq!(run(job(&[&path, "-c", "exit 0"], LONG)).await, Ended::Exited(0));
}

#[test]
#[ignore = "needs root"]
fn every_component_of_a_path_is_checked() {
    let folder = tempfile::tempdir_in("/root").unwrap();
    let mode = |path: &Path, mode| {
        fs::set_permissions(path, fs::Permissions::from_mode(mode)).unwrap();
    };
    let (inner, program) = (folder.path().join("inner"), folder.path().join("inner/program"));
    fs::create_dir(&inner).unwrap();
    fs::write(&program, "").unwrap();
    mode(&inner, 0o755);
    mode(&program, 0o755);
    let link = folder.path().join("link");
    std::os::unix::fs::symlink("inner/../inner/program", &link).unwrap();
    let resolved = fs::canonicalize(&program).unwrap();
    assert_eq!(security::check(&program).unwrap(), resolved);
    assert_eq!(security::check(&link).unwrap(), resolved);
    let message = |path: &Path| security::check(path).unwrap_err().to_string();
    mode(&program, 0o757);
    assert!(message(&link).contains("inner/program is writable by everyone"));
    mode(&program, 0o755);
    mode(&inner, 0o777);
    assert!(message(&link).contains("inner is writable by everyone"));
    mode(&inner, 0o1777);
    assert_eq!(security::check(&link).unwrap(), resolved, "sticky, as /tmp is");
    fs::hard_link(&program, inner.join("twin")).unwrap();
    assert!(message(&link).contains("inner/program is a hard link"));
    mode(&inner, 0o775);
    assert!(message(&link).contains("inner is writable by its group"), "also where it is root's");
    std::os::unix::fs::chown(&inner, None, Some(65534)).unwrap();
    assert!(message(&link).contains("inner is writable by its group"));
    mode(&inner, 0o755);
    std::os::unix::fs::lchown(&link, Some(65534), None).unwrap();
    assert!(message(&link).contains("link belongs to user 65534"));
    std::os::unix::fs::symlink("loop", folder.path().join("loop")).unwrap();
    assert!(message(&folder.path().join("loop")).contains("symbolic links"));
}

#[test]
fn arguments_are_split_as_by_a_shell() {
    let words = |text| split(text).unwrap();
    assert_eq!(words("/usr/bin/killall -0  haproxy"), ["/usr/bin/killall", "-0", "haproxy"]);
    assert_eq!(
        words(r#"a 'b  c' "d \"e\" \f" g\ h "" i'j'k"#),
        ["a", "b  c", r#"d "e" \f"#, "g h", "", "ijk"]
    );
    assert_eq!(words("a $HOME *;b"), ["a", "$HOME", "*;b"]);
    assert_eq!(split(" \t"), Err(WordsError::Empty));
    assert_eq!(split("'' a"), Err(WordsError::Empty));
    for open in ["a 'b", "a \"b", "a \\", "\"\\"] {
        assert_eq!(split(open), Err(WordsError::OpenQuote(open.to_owned())));
    }
}

#[test]
fn a_script_without_a_user_runs_as_the_default_user() {
    let alerts = Alerts {
        script_user: Some("checker".to_owned()),
        script_group: Some("checkers".to_owned()),
        ..Alerts::default()
    };
    let run_as = |user: Option<&str>, group: Option<&str>, alerts: &Alerts| {
        let owned = |name: Option<&str>| name.map(ToOwned::to_owned);
        let script = Script { command: "true".to_owned(), user: owned(user), group: owned(group) };
        let RunAs { user, group } = Job::new(&script, alerts, vec![], LONG).unwrap().run_as;
        (user, group)
    };
    let some = |text: &str| Some(text.to_owned());
    assert_eq!(run_as(None, None, &alerts), (some("checker"), some("checkers")));
    assert_eq!(run_as(None, Some("g"), &alerts), (some("checker"), some("g")));
    // A script with its own user does not inherit `script_group`.
    assert_eq!(run_as(Some("u"), None, &alerts), (some("u"), None));
    assert_eq!(run_as(None, None, &Alerts::default()), (None, None));
    let (uid, _) = ids(&RunAs::default()).unwrap();
    assert!(!uid.is_root(), "the default user must not be root");
}

#[tokio::test]
async fn a_failure_reports_the_user_and_the_last_output() {
    let details = async |text| run_check(shell(text, LONG), &STARTING).await.details;
    let user = script_user().name;
    let message = details("echo first >&2; echo ' not permitted ' >&2; echo >&2; exit 1").await;
    assert_eq!(message, format!(" as user {user}: first / not permitted"));
    let message = details("seq 50000; echo why; exit 1").await;
    assert_eq!(
        message,
        format!(" as user {user}: 50000 / why"),
        "where standard error has nothing"
    );
    assert_eq!(details("exit 1").await, format!(" as user {user}"));
    assert_eq!(details("echo well >&2").await, "");
}

/// A script's background child keeps writing after the daemon has exited, so nothing reads the
/// child's output.
#[test]
fn a_background_child_neither_blocks_nor_dies_without_a_reader() {
    let folder = open_folder();
    let (go, done) = (folder.path().join("go"), folder.path().join("done"));
    let text = format!(
        "(until [ -e {} ]; do sleep 0.01; done; head -c 200000 /dev/zero >&2; \
         echo $? >{}) >/dev/null & exit 1",
        go.display(),
        done.display()
    );
    let runtime = || tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    assert_eq!(runtime().block_on(run(shell(&text, LONG))), Ended::Exited(1));
    fs::write(&go, "").unwrap();
    assert_eq!(runtime().block_on(await_text(&done)), "1", "the write failed without blocking");
}
