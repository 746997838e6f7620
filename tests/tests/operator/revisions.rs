//! Revisions of the configuration: history, diffs, rollback, conflicts, dry runs and `--follow`.

use std::fs;
use std::path::PathBuf;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use leasehold_lab::cluster::{Cluster, Plan, SOON};
use leasehold_lab::{LabError, Process, Program, Result, Signal, find_binary};
use serde_json::Value;

/// One instance and one virtual server. More real servers can be appended to the text.
fn document(weight: u16, more: &str) -> String {
    format!(
        "[instance.VI_1]\nvirtual_router_id = 51\ninterface = \"eth0\"\npriority = 100\n\
         virtual_ipaddress = [\"192.168.1.100/24\"]\n{more}\n\
         [[virtual_server]]\naddress = \"192.168.1.100:80\"\nlb_algo = \"rr\"\n\
         [[virtual_server.real_server]]\naddress = \"10.9.0.1:80\"\nweight = {weight}\n"
    )
}

struct Session {
    cluster: Cluster,
    /// The parent of the members' data directories, where the test writes its files.
    root: PathBuf,
}

impl Session {
    fn new() -> Result<Session> {
        let cluster = Cluster::start(&Plan::new(find_binary()?))?;
        let root = cluster.nodes()[0].data_dir.parent().expect("a parent").to_owned();
        Ok(Session { cluster, root })
    }

    /// Writes `text` to `NAME.toml` and returns the path.
    fn file(&self, name: &str, text: &str) -> String {
        let file = self.root.join(format!("{name}.toml"));
        fs::write(&file, text).expect("a file in the test's directory");
        file.display().to_string()
    }

    /// Applies `text` on `director` and returns the resulting revision.
    fn apply(&self, director: usize, text: &str, message: &str) -> Result<u64> {
        let file = self.file("document", text);
        let output = self.cluster.cli(director, &["apply", &file, "-m", message, "--json"])?;
        number(&json(&output), "revision")
    }

    fn history(&self, director: usize, args: &[&str]) -> Result<Value> {
        let output = self.cluster.cli(director, &[&["history", "--json"], args].concat())?;
        Ok(json(&output)["revisions"].clone())
    }

    /// Runs a command that must fail. Returns the command's error message, without the text that
    /// the lab adds.
    fn refused(&self, director: usize, args: &[&str]) -> String {
        let error = self.cluster.cli(director, args).expect_err("it is refused").to_string();
        let line = error.lines().find_map(|line| line.split_once("leasehold: "));
        line.map_or_else(|| error.clone(), |(_, line)| line.to_owned())
    }

    fn leader(&self) -> Result<usize> {
        self.cluster.wait_for("a leader", Cluster::leader)
    }

    fn follower(&self) -> Result<usize> {
        let leader = self.leader()?;
        Ok((0..3).find(|index| *index != leader).expect("there are three"))
    }
}

fn json(text: &str) -> Value {
    serde_json::from_str(text).unwrap_or_else(|error| panic!("{error}: {text}"))
}

fn number(of: &Value, key: &str) -> Result<u64> {
    of[key].as_u64().ok_or_else(|| LabError::Argument(format!("no {key} in {of}")))
}

fn entries(history: &Value) -> Vec<(u64, String, String)> {
    let text = |entry: &Value, key: &str| entry[key].as_str().unwrap_or_default().to_owned();
    let all = history.as_array().into_iter().flatten();
    all.map(|entry| {
        let revision = entry["revision"].as_u64().unwrap_or_default();
        (revision, text(entry, "author"), text(entry, "message"))
    })
    .collect()
}

const ROOT: &str = "uid 0 (root)";

fn entry(revision: u64, author: &str, message: &str) -> (u64, String, String) {
    (revision, author.to_owned(), message.to_owned())
}

#[test]
fn the_author_is_the_user_who_logged_in_and_not_the_user_that_the_caller_names() -> Result<()> {
    let session = Session::new()?;
    let member = session.cluster.member_cli(session.follower()?);
    let binary = find_binary()?;
    // The first command is what pam_loginuid does at a login.
    let script = format!(
        "echo $(id -u nobody) >/proc/self/loginuid && SUDO_USER=daemon {} --data-dir {} apply {}",
        binary.display(),
        member.data_dir.display(),
        session.file("document", &document(1, "")),
    );
    member.host.run("sh", &["-c", &script])?;
    let author = "uid 0 (root, login nobody)";
    assert_eq!(session.history(0, &[])?[0]["author"], author);
    session.cluster.eventually_prints(0, &["events"], author).map(drop)
}

#[test]
fn history_diff_and_rollback_survive_a_kill_of_all_daemons() -> Result<()> {
    let mut session = Session::new()?;
    let (leader, follower) = (session.leader()?, session.follower()?);
    let none = session.refused(follower, &["diff", "1"]);
    assert_eq!(none, "there is no revision 1: no configuration was ever applied");
    let first = session.apply(follower, &document(1, ""), "first")?;
    let second = session.apply(leader, &document(5, ""), "more weight\n\nfor Monday")?;
    let same = session.apply(leader, &document(5, ""), "nothing new")?;
    assert_eq!(same, second, "it is the document in force already");
    let expected = [entry(second, ROOT, "more weight\n\nfor Monday"), entry(first, ROOT, "first")];
    assert_eq!(entries(&session.history(follower, &[])?), expected);

    let table = session.cluster.cli(follower, &["history"])?;
    let lines: Vec<&str> = table.lines().collect();
    assert_eq!(lines.len(), 3, "{table}");
    assert!(lines[0].starts_with("REVISION") && lines[0].ends_with("MESSAGE"), "{table}");
    assert!(lines[1].starts_with(&second.to_string()), "{table}");
    assert!(lines[1].ends_with("uid 0 (root)  more weight"), "{table}");

    let difference = session.cluster.cli(follower, &["diff", &first.to_string()])?;
    let lines: Vec<&str> = difference.lines().collect();
    assert!(lines[0].starts_with(&format!("--- revision {first}\t")), "{difference}");
    assert!(lines[0].ends_with("\tuid 0 (root)\tfirst"), "{difference}");
    assert!(lines[1].starts_with(&format!("+++ revision {second}\t")), "{difference}");
    let changed: Vec<&&str> =
        lines[2..].iter().filter(|line| line.starts_with(['+', '-'])).collect();
    assert_eq!(changed, [&"+weight = 5"], "a weight of 1 is left out: {difference}");

    for index in 0..3 {
        session.cluster.daemon(index)?.kill_tree()?;
        session.cluster.mark_down(index);
    }
    for index in 0..3 {
        session.cluster.run(index)?;
    }
    session.cluster.wait_for_voters()?;
    assert_eq!(entries(&session.history(follower, &[])?), expected, "after all were killed");
    session.cluster.wait_for("every member to have it", |_| {
        let has = |index| {
            let local = session.history(index, &["--local"]);
            local.is_ok_and(|local| entries(&local) == expected)
        };
        (0..3).all(has).then_some(())
    })?;

    rollback(&session, first, second)
}

/// Rolls back to the first of two revisions, with commands that run on a follower.
fn rollback(session: &Session, first: u64, second: u64) -> Result<()> {
    let follower = session.follower()?;
    let old = session.cluster.cli(follower, &["export", "--revision", &first.to_string()])?;
    let dry = session.cluster.cli(follower, &["rollback", &first.to_string(), "--dry-run"])?;
    assert_eq!(
        dry,
        format!(
            "revision {first} would replace revision {second}\n\
             ~ virtual server 192.168.1.100:80\n    ~ real server 10.9.0.1:80\n        \
             weight: - 5\nnothing would move, based on the directors' current state\n"
        )
    );
    let expected = first.to_string();
    let args = ["rollback", expected.as_str(), "--if-revision", expected.as_str()];
    let conflict = session.refused(follower, &args);
    let start = format!(
        "the configuration is at revision {second}, not {first}: uid 0 (root) changed it at 20"
    );
    let end = format!(
        " UTC, \"more weight\"; run `leasehold diff {first}`, then redo your change on the \
         current revision"
    );
    assert!(conflict.starts_with(&start) && conflict.ends_with(&end), "{conflict}");

    let output = session.cluster.cli(follower, &["rollback", &expected, "--json"])?;
    let third = number(&json(&output), "revision")?;
    assert!(third > second);
    assert_eq!(session.cluster.cli(follower, &["export"])?, old);
    let all = entries(&session.history(follower, &["--limit", "1"])?);
    assert_eq!(all, [entry(third, ROOT, &format!("rollback to revision {first}"))]);

    let beyond = (third + 1000).to_string();
    let why = session.refused(follower, &["rollback", &beyond]);
    assert_eq!(why, format!("there is no revision {beyond} yet: the current revision is {third}"));
    let before = (first - 1).to_string();
    let why = session.refused(follower, &["export", "--revision", &before]);
    let oldest = format!("the oldest revision kept is {first}");
    assert_eq!(why, format!("revision {before} is not in the history: {oldest}"));
    empty(session, third)
}

/// A rollback to a revision that has no VIPs needs `--allow-empty`.
fn empty(session: &Session, before: u64) -> Result<()> {
    let file = session.file("empty", "");
    session.cluster.cli(0, &["apply", &file, "--allow-empty"])?;
    let all = entries(&session.history(0, &[])?);
    let empty = all[0].0.to_string();
    // Without a number, a script must say which revision it undoes.
    let why = session.refused(0, &["rollback"]);
    assert!(why.starts_with("rollback needs a revision or --if-revision"), "{why}");
    session.cluster.cli(0, &["rollback", "--if-revision", &empty])?;
    assert_eq!(entries(&session.history(0, &[])?)[0].2, format!("rollback to revision {before}"));
    let why = session.refused(0, &["rollback", &empty]);
    let what = "has no instances, so it would remove every VIP; use --allow-empty to confirm";
    assert_eq!(why, format!("revision {empty} {what}"));
    session.cluster.cli(0, &["rollback", &empty, "--allow-empty", "-m", "away"])?;
    assert_eq!(entries(&session.history(0, &[])?)[0].2, "away");
    Ok(())
}

#[test]
fn a_forwarded_change_has_the_client_certificate_as_its_author() -> Result<()> {
    let session = Session::new()?;
    let certificate = session.cluster.cli(0, &["member", "certificate", "ops"])?;
    let file = session.root.join("ops.pem");
    fs::write(&file, certificate).expect("a file in the test's directory");
    let file = file.display().to_string();
    // A follower forwards the call to the leader.
    let follower = session.follower()?;
    let address = session.cluster.peer_address(follower)?;
    let toml = session.file("document", &document(1, ""));
    let args =
        ["--connect", &address, "--certificate", &file, "apply", &toml, "--dry-run", "-m", "x"];
    session.cluster.cli(follower, &args)?;
    let args = ["--connect", &address, "--certificate", &file, "apply", &toml, "-m", "x"];
    session.cluster.cli(follower, &args)?;
    let all = entries(&session.history(follower, &[])?);
    assert_eq!((all[0].1.as_str(), all[0].2.as_str()), ("client ops", "x"));
    let long = "x".repeat(1025);
    let why = session.refused(follower, &["apply", &toml, "-m", &long]);
    assert_eq!(why, "the message is 1025 bytes long; the limit is 1024");
    Ok(())
}

const WRITERS: usize = 8;
const WRITES: usize = 4;

/// Each writer exports the document, adds a real server and applies the result. It retries after a
/// conflict.
#[test]
fn concurrent_writers_lose_no_update() -> Result<()> {
    let session = Session::new()?;
    let first = session.apply(0, &document(1, ""), "first")?;
    let conflicts = AtomicUsize::new(0);
    let write = |writer: usize| -> Result<()> {
        for step in 0..WRITES {
            let address = format!("10.9.{}.{}:80", writer + 1, step + 1);
            let (director, message) = ((writer + step) % 3, format!("adds {address}"));
            loop {
                let read = json(&session.cluster.cli(director, &["export", "--json"])?);
                let toml = read["toml"].as_str().expect("a document");
                let real = format!("\n[[virtual_server.real_server]]\naddress = \"{address}\"\n");
                let file = session.file(&format!("writer-{writer}"), &(toml.to_owned() + &real));
                let revision = number(&read, "revision")?.to_string();
                let args = ["apply", &file, "--if-revision", &revision, "-m", &message];
                let Err(error) = session.cluster.cli(director, &args) else { break };
                let late = format!(", not {revision}: uid 0 (root) changed it at 20");
                assert!(error.to_string().contains(&late), "{error}");
                conflicts.fetch_add(1, Ordering::Relaxed);
            }
        }
        Ok(())
    };
    std::thread::scope(|scope| {
        let write = &write;
        let writers: Vec<_> =
            (0..WRITERS).map(|writer| scope.spawn(move || write(writer))).collect();
        writers.into_iter().try_for_each(|thread| thread.join().expect("no panic"))
    })?;
    let conflicts = conflicts.into_inner();
    println!("{WRITERS} writers, {WRITES} writes each, {conflicts} conflicts");
    assert!(conflicts > 0, "they did not meet: that shows nothing");

    let export = session.cluster.cli(0, &["export"])?;
    let mut messages: Vec<String> =
        entries(&session.history(1, &[])?).into_iter().map(|(.., message)| message).collect();
    assert_eq!(messages.pop().as_deref(), Some("first"), "revision {first}");
    messages.sort();
    let mut expected = Vec::new();
    for (writer, step) in
        (1..=WRITERS).flat_map(|writer| (1..=WRITES).map(move |step| (writer, step)))
    {
        let address = format!("10.9.{writer}.{step}:80");
        assert!(export.contains(&format!("\"{address}\"")), "{address} is lost:\n{export}");
        expected.push(format!("adds {address}"));
    }
    expected.sort();
    assert_eq!(messages, expected, "each is one revision, and no other is");
    Ok(())
}

fn follow(session: &Session, director: usize, args: &[&str]) -> Result<Process> {
    let node = &session.cluster.nodes()[director];
    Program::new("history --follow", find_binary()?)
        .arg("--data-dir")
        .arg(&node.data_dir)
        .args(["history", "--follow"])
        .args(args)
        .start(&node.host)
}

#[test]
fn a_watch_reports_every_revision_and_ends_when_its_node_stops() -> Result<()> {
    let mut session = Session::new()?;
    let follower = session.follower()?;
    let first = session.apply(0, &document(1, ""), "first")?;
    let all = follow(&session, follower, &[])?;
    let line = all.wait_for_line("first", SOON)?;
    assert!(line.starts_with(&format!("{first}  20")), "{line}");
    let summary = "UTC  uid 0 (root)  [+instance VI_1, +virtual server 192.168.1.100:80]  first";
    assert!(line.ends_with(summary), "{line}");

    let second = session.apply(0, &document(5, ""), "second")?;
    let line = all.wait_for_line("second", SOON)?;
    assert!(line.starts_with(&format!("{second}  ")), "{line}");
    assert!(line.ends_with("[~virtual server 192.168.1.100:80]  second"), "{line}");
    // With `--from`, the output starts after that revision. `--json` makes it machine-readable.
    let late = follow(&session, follower, &["--from", &first.to_string(), "--json"])?;
    let event = json(&late.wait_for_line("second", SOON)?);
    assert_eq!(event["revision"], second);
    let item = &event["changed"][0];
    assert_eq!((&item["kind"], &item["what"]), (&"virtual_server".into(), &"changed".into()));
    assert!(!late.output().iter().any(|line| line.contains("first")));

    session.cluster.daemon(follower)?.kill(Signal::SIGTERM)?;
    for watcher in [&all, &late] {
        watcher
            .wait_for_line("leasehold: this member is stopping; connect to another member", SOON)?;
        assert_eq!(watcher.wait(SOON)?.code(), Some(1));
    }
    session.cluster.daemon(follower)?.wait(Duration::from_secs(10))?;
    session.cluster.mark_down(follower);
    Ok(())
}

#[test]
fn a_dry_run_lists_changes_and_moves() -> Result<()> {
    let session = Session::new()?;
    session.apply(0, &document(1, ""), "first")?;
    let holder = session.cluster.settled("VI_1")?;
    let (from, to) = (holder, (holder + 1) % 3);
    let name = |index: usize| session.cluster.nodes()[index].name.clone();
    let (from, to) = (name(from), name(to));
    let more = format!(
        "[instance.VI_1.director.{to}]\npriority = 200\n[instance.VI_2]\nvirtual_router_id = 52\n\
         interface = \"eth9\"\npriority = 100\nvirtual_ipaddress = [\"192.168.1.101/24\"]\n"
    );
    let file = session.file("document", &document(1, &more));
    let follower = session.follower()?;
    let revision = entries(&session.history(0, &[])?)[0].0;
    let output = session.cluster.cli(follower, &["apply", &file, "--dry-run"])?;
    let expected = format!(
        "{file} would replace revision {revision}\n\
         ~ instance VI_1\n    director.{to}.priority: + 200\n\
         + instance VI_2: 192.168.1.101/24\n\
         would move, based on the directors' current state:\n  \
         VI_1: {from} -> {to} ({to} has the higher priority)\n  \
         VI_2: nobody -> nobody (no director can hold it: ds1: interface eth9 is down or missing; \
         ds2: interface eth9 is down or missing; ds3: interface eth9 is down or missing)\n"
    );
    assert_eq!(output, expected);
    let plan = json(&session.cluster.cli(follower, &["apply", &file, "--dry-run", "--json"])?);
    assert_eq!(plan["revision"], revision);
    assert_eq!(plan["plan"]["moves"][0]["to"], to.as_str());
    assert_eq!(plan["plan"]["changes"][1]["name"], "VI_2");
    assert_eq!(entries(&session.history(0, &[])?).len(), 1, "nothing was changed");

    // The VIP moves as the dry run predicted.
    session.cluster.cli(follower, &["apply", &file, "-m", "as planned"])?;
    session.cluster.wait_for(&format!("VI_1 to be at {to}"), |this| {
        (this.holder("VI_1").map(&name)? == to).then_some(())
    })
}
