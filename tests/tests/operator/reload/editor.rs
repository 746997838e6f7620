//! `leasehold edit`, with scripts as editors.

use std::fs;

use leasehold_lab::cluster::Cluster;
use leasehold_lab::{Result, find_binary};
use leasehold_tests::{Folder, INSTANCE};

use super::{FILE, WITNESS, edit, read, revisions, serving};

/// Runs `command` with `script` as the editor, and returns all that it prints and its exit status.
/// Both can call `leasehold`. With `typed`, the command runs on a terminal.
fn run(cluster: &Cluster, host: usize, command: &str, script: &str, typed: Option<&str>) -> String {
    let (member, folder) = (cluster.member_cli(host), Folder::readable());
    let (binary, data_dir) = (find_binary().expect("the binary"), &member.data_dir);
    folder.program(
        "leasehold",
        &format!("#!/bin/sh\nexec {binary:?} --data-dir {data_dir:?} \"$@\"\n"),
    );
    folder.program("script-editor", &format!("#!/bin/sh\nshift\n{script}\n"));
    let command = typed.map_or_else(
        || command.to_owned(),
        |typed| format!("printf '{typed}' | script -qec '{command}' /dev/null"),
    );
    let line = format!(
        "export PATH={0}:$PATH XDG_STATE_HOME={0}/state SUDO_EDITOR= VISUAL= EDITOR='script-editor --wait'; {command} 2>&1; echo exit $?",
        folder.display()
    );
    member.host.run("sh", &["-c", &line]).expect("a shell")
}

pub(super) fn edit_with(cluster: &Cluster, host: usize, options: &str, script: &str) -> String {
    run(cluster, host, &format!("leasehold edit {options}"), script, None)
}

#[track_caller]
pub(super) fn assert_has(text: &str, parts: &[&str]) {
    assert!(parts.iter().all(|part| text.contains(part)), "{parts:?} in:\n{text}");
}

fn set(setting: &str) -> String {
    format!("leasehold instance set {INSTANCE} {setting}")
}

#[test]
fn an_edit_is_merged_with_a_pending_edit_and_with_changes_made_meanwhile() -> Result<()> {
    let cluster = serving()?;
    let host = &cluster.nodes()[1].host;
    let link = format!(
        "mv {FILE} {FILE}.real; ln -s cluster.toml.real {FILE}; chown 7:8 {FILE}; chmod 644 {FILE}"
    );
    edit(&cluster, 1, "= 150", "= 160 # the faster host");
    host.run("sh", &["-ec", &link])?;
    cluster.cli(0, &["instance", "set", INSTANCE, "advert_int_ms=2000"])?;
    let script = format!(
        "grep -q 2000 $1 && {} && sed -i 's/= 88/= 89/' $1; leasehold edit; stat -c 'mode %a' $1 $(dirname $1)",
        set("priority=90")
    );
    let said = edit_with(&cluster, 1, "-m renumbered", &script);
    assert_has(&said, &["another `leasehold edit`", "mode 600\nmode 700", "88 -> 89", "exit 0"]);
    assert_has(&cluster.cli(0, &["export"])?, &["= 160", "= 2000", "= 90", "= 89"]);
    assert_has(&cluster.cli(0, &["history"])?, &["renumbered"]);
    assert_has(&read(&cluster, 1), &["= 160 # the faster host", "profile = "]);
    assert_eq!(cluster.cli(1, &["diff"])?, "");
    assert_eq!(host.run("stat", &["-c", "%u:%g %a", &format!("{FILE}.real")])?, "7:8 644\n");
    assert!(!cluster.member_cli(1).data_dir.join("draft").exists());

    let before = revisions(&cluster)?;
    assert_has(&edit_with(&cluster, 0, "--json", "true"), &["\"changed\":false", "exit 0"]);
    assert_eq!((cluster.cli(0, &["diff"])?, revisions(&cluster)?), (String::new(), before));
    assert_has(&edit_with(&cluster, WITNESS, "", "true"), &["is a witness", "exit 1"]);
    Ok(())
}

#[test]
fn a_conflict_is_refused_until_the_operator_resolves_it() -> Result<()> {
    let cluster = serving()?;
    let script = format!("sed -i 's/= 150/= 160/' $1; {}", set("director.ds1.priority=170"));
    for script in [script.as_str(), "true"] {
        let said = edit_with(&cluster, 0, "", script);
        assert_has(&said, &["conflicts", "director.ds1.priority", "is kept in", "exit 1"]);
        assert_has(&cluster.cli(1, &["export"])?, &["= 170"]);
    }
    let said = edit_with(&cluster, 0, "", "head -1 $1; sed -i /CONFLICT/d $1");
    assert_has(&said, &["has 160, but it was changed to 170", "170 -> 160", "exit 0"]);
    Ok(())
}

#[test]
fn neither_recovered_work_nor_a_forced_edit_undoes_another_change() -> Result<()> {
    let cluster = serving()?;
    // The editor's terminal is closed, and reports success.
    let died = edit_with(&cluster, 0, "", "cp $1 $1~; sed 's/= 88/= 89/' $1 >$1.save");
    assert_has(&died, &["has left work in", "is kept in", "exit 1"]);
    cluster.cli(1, &["instance", "set", INSTANCE, "director.ds1.priority=170"])?;
    let draft = cluster.member_cli(0).data_dir.join("draft/cluster.toml");
    fs::rename(&draft, draft.with_extension("bak")).expect("a draft");
    let said = edit_with(&cluster, 0, "", "mv $1.save $1");
    assert_has(&said, &["has left work in", "cluster.bak", "cluster.toml.save", "exit 1"]);
    fs::rename(draft.with_extension("bak"), &draft).expect("a draft");
    for script in ["true", "echo '# saved' >>$1"] {
        let said = edit_with(&cluster, 0, "--dry-run", script);
        assert_has(&said, &["has left work in", "cluster.toml.save", "is kept in", "exit 1"]);
    }
    assert_has(&edit_with(&cluster, 0, "", "mv $1.save $1"), &["has left", "exit 0"]);
    assert_has(&cluster.cli(0, &["export"])?, &["= 89", "= 170"]);

    assert_has(&edit_with(&cluster, 0, "", "sed -i.bak s/absent// $1"), &["exit 0"]);
    let refused = edit_with(&cluster, 0, "", "sed -i.bak 's/eth0/eht0/; 1i # a new card' $1");
    assert_has(&refused, &["would go down", "with VISUAL=true and --force", "exit 1"]);
    cluster.cli(1, &["instance", "set", INSTANCE, "director.ds1.priority=180"])?;
    for options in ["--dry-run", "--json"] {
        let command = format!("VISUAL=true leasehold edit --force {options}");
        assert_has(&run(&cluster, 0, &command, "false", None), &["would go down", "exit 0"]);
    }
    assert_has(&cluster.cli(0, &["export"])?, &["eht0", "= 180"]);
    assert_has(&read(&cluster, 0), &["eht0", "= 180", "# a new card"]);

    let emptied = edit_with(&cluster, 0, "", "sed -i '/^.instance/,$d' $1");
    assert_has(&emptied, &["remove every VIP", "--force", "exit 1"]);
    let forced = run(&cluster, 0, "leasehold edit --force", "true", Some("y\\n"));
    assert_has(&forced, &["Apply it?", "is now active", "exit 0"]);
    assert!(!cluster.cli(0, &["export"])?.contains(INSTANCE));
    Ok(())
}

#[test]
fn an_edit_that_is_not_applied_is_kept_and_leaves_the_file_alone() -> Result<()> {
    let cluster = serving()?;
    let file = read(&cluster, 0);
    for (options, script, said) in [
        ("", "sed -i 's/= 150/= 160/' $1; exit 3", "the editor `script-editor --wait` failed"),
        ("", ": >$1", "an empty file"),
        ("", "sed -i 's/= 88/= 888/' $1", "888"),
        ("", "sed -i 's/= 888/= 89/; s/eth0/eht0/' $1", "would go down"),
        ("--dry-run", "sed -i s/eht0/eth0/ $1", "88 -> 89"),
    ] {
        assert_has(&edit_with(&cluster, 0, options, script), &[said, "is kept in"]);
    }
    let killed = "sh -c 'export COMMAND=$$; exec leasehold edit'";
    run(&cluster, 0, killed, "echo '# unfinished' >>$1; kill -HUP $COMMAND", None);
    let declined = run(&cluster, 0, "leasehold edit", "true", Some("n\\n"));
    assert_has(&declined, &["resuming", "150 -> 160", "Apply it?", "is kept in", "exit 1"]);
    assert_has(&edit_with(&cluster, 0, "", "true"), &["only a terminal", "is kept in", "exit 1"]);
    assert_eq!((read(&cluster, 0), revisions(&cluster)?), (file, 1));

    let twice = "if grep -q oops $1; then sed -i /oops/d $1; else echo oops >>$1; fi";
    let accepted = run(&cluster, 0, "leasehold edit", twice, Some("\\ny\\n"));
    assert_has(&accepted, &["Edit it again?", "is now active", "exit 0"]);
    assert_has(&read(&cluster, 0), &["= 160", "= 89", "# unfinished"]);

    edit_with(&cluster, 0, "", "echo oops >>$1");
    assert_has(&edit_with(&cluster, 0, "--discard", "false"), &["is deleted", "exit 0"]);
    assert_has(&edit_with(&cluster, 0, "", "true"), &["nothing changed", "exit 0"]);
    Ok(())
}

#[test]
fn an_operator_behind_tee_is_asked_and_is_told_every_new_failure() -> Result<()> {
    let cluster = serving()?;
    cluster.nodes().iter().try_for_each(|node| node.host.sysctl("net.ipv4.ip_forward", "0"))?;
    let script = r#"cat >>$1 <<END
track_endpoint = { closed = -10 }
[endpoint.closed]
url = "tcp://127.0.0.1:9"
[[virtual_server]]
address = "192.168.1.100:80"
real_server = [{ address = "192.168.1.8:80", check = [{ type = "tcp", connect_timeout_ms = 200 }] }]
END"#;
    let command = "SUDO_EDITOR=$EDITOR EDITOR=false leasehold edit 2>&1 | tee /dev/null";
    let said = run(&cluster, 0, command, script, Some("n\\n"));
    let (before_question, _) = said.split_once("Apply it?").expect(&said);
    assert_has(before_question, &["endpoint closed", "192.168.1.8:80 fails", "ip_forward is 0"]);
    assert!(!said.contains("no VIP") && revisions(&cluster)? == 1, "{said}");

    // A script that is started on a terminal is not asked if nobody would see the question.
    for quiet in [">/dev/null 2>&1", "</dev/null", "2>&1 | tail -1"] {
        edit_with(&cluster, 0, "--discard", "false");
        let command = format!("SUDO_EDITOR=false leasehold edit {quiet}");
        let said = run(
            &cluster,
            0,
            &command,
            "sed -i 's/= 150/= 151/;t;s/= 151/= 152/;t;s/= 152/= 153/' $1",
            Some("n\\n"),
        );
        assert_has(&said, &["exit 0"]);
    }
    assert_has(&cluster.cli(0, &["export"])?, &["= 153"]);
    Ok(())
}

#[test]
fn what_an_editor_saves_after_its_end_is_resumed_and_undoes_nothing() -> Result<()> {
    let cluster = serving()?;
    let draft = cluster.member_cli(0).data_dir.join("draft");
    let late = read(&cluster, 0).replace("= 88", "= 89");
    let save = || {
        fs::create_dir_all(&draft).expect("a folder");
        fs::write(draft.join("cluster.toml"), &late).expect("a draft");
    };
    let on_terminal = || run(&cluster, 0, "leasehold edit", "true", Some("y\\n"));
    assert_has(&on_terminal(), &["has ended at once", "exit 0"]);
    save();
    cluster.cli(1, &["instance", "set", INSTANCE, "director.ds1.priority=170"])?;
    assert_has(&on_terminal(), &["resuming", "88 -> 89", "exit 0"]);
    // The edit is applied, so nothing shows any more what this text began with.
    save();
    assert_has(&on_terminal(), &["conflicts with another change in the whole file", "exit 1"]);
    assert_has(&cluster.cli(0, &["export"])?, &["= 89", "= 170"]);
    Ok(())
}

#[test]
fn an_editing_command_asks_again_if_the_revision_has_changed_during_its_question() -> Result<()> {
    let cluster = serving()?;
    let operator = format!(
        "for try in $(seq 300); do grep -qs anyway $SAID && break; sleep 0.1; done; {} >&2; printf 'y\\nn\\n'",
        set("virtual_ipaddress+=192.168.1.101/24")
    );
    let command = format!(
        "SAID=$XDG_STATE_HOME.said; ({operator}) | script -qfec 'leasehold instance rm {INSTANCE} --allow-empty' $SAID"
    );
    let said = run(&cluster, 0, &command, "false", None);
    assert_eq!(said.matches("anyway?").count(), 2, "{said}");
    assert_has(&said, &["192.168.1.101 of VI_1 would be removed", "exit 1"]);
    assert_has(&cluster.cli(0, &["export"])?, &["192.168.1.101"]);
    Ok(())
}

#[test]
fn an_edit_follows_a_rollback_and_the_members_and_needs_a_quorum() -> Result<()> {
    let mut cluster = serving()?;
    let said = edit_with(&cluster, 0, "--confirm-within 2s", "sed -i 's/= 150/= 160/' $1");
    assert_has(&said, &["it is rolled back in 2s", "exit 0"]);
    cluster.eventually_prints(0, &["history"], "was not confirmed")?;
    let witness = cluster.nodes()[WITNESS].name.clone();
    cluster.stop(WITNESS)?;
    cluster.cli(0, &["member", "remove", &witness])?;
    let said = edit_with(&cluster, 0, "", "sed -i '/^profile/a quorum = \"fixed\"' $1");
    assert_has(&said, &["quorum: auto -> fixed", "exit 0"]);
    let file = read(&cluster, 0);
    assert!(file.contains("= 150") && !file.contains(&witness), "{file}");

    cluster.daemon(1)?.kill_tree()?;
    cluster.mark_down(1);
    let said = edit_with(&cluster, 0, "", "echo opened");
    assert!(said.ends_with("exit 1\n") && !said.contains("opened"), "{said}");
    Ok(())
}
