//! The command line protects and helps the operator: `apply` before an outage, advice without root,
//! and the completion of names.

use leasehold_lab::cluster::instance;
use leasehold_lab::{Result, Scratch, find_binary};
use leasehold_tests::{INSTANCE, serving};

#[test]
fn a_mistyped_interface_is_refused_or_asked_about() -> Result<()> {
    let (cluster, vip) = serving()?;
    let (good, node) = (instance(INSTANCE, 88, &[vip]), &cluster.nodes()[0]);
    let mistyped = good.replace("eth0", "eht0");
    let revision = || cluster.status(0).map(|status| status["cluster"]["revision"].clone());
    let before = revision();
    let refused = cluster.apply_with("toml", &mistyped, &["--keep-serving"]).unwrap_err();
    let why = "VI_1 would go down (no director can hold it: ds1: interface eht0 is down";
    assert!(refused.to_string().contains(why), "{refused}");

    let scratch = Scratch::new()?;
    let file = scratch.join("mistyped.toml");
    std::fs::write(&file, &mistyped).expect("a file");
    let apply = format!(
        "{} --data-dir {} apply {}",
        find_binary()?.display(),
        node.data_dir.display(),
        file.display()
    );
    let on_terminal = |reply: &str| {
        let line = format!("echo {reply} | script -qec '{apply}' /dev/null; true");
        node.host.run("sh", &["-c", &line])
    };
    let declined = on_terminal("n")?;
    assert!(declined.contains("Apply it anyway?") && revision() == before, "{declined}");

    cluster.apply_with("toml", &good.replace("= 100", "= 101"), &["--keep-serving"])?;
    let accepted = on_terminal("y")?;
    assert!(accepted.contains("anyway?") && accepted.contains("is now active"), "{accepted}");
    Ok(())
}

#[test]
fn bash_completes_names_and_a_user_without_root_is_told_so() -> Result<()> {
    let (cluster, _) = serving()?;
    let (node, binary) = (&cluster.nodes()[0], find_binary()?);
    let command = format!("{} --data-dir {}", binary.display(), node.data_dir.display());
    let complete = |words: &str| {
        let script = format!(
            "source <({command} completion bash); COMP_WORDS=({command} {words}); \
             COMP_CWORD=$((${{#COMP_WORDS[@]}} - 1)); _leasehold_with_names; echo ${{COMPREPLY[*]}}"
        );
        node.host.run("bash", &["-c", &script])
    };
    assert_eq!(complete("explain V")?, "VI_1\n");
    assert_eq!(complete("move VI_1 --to ds")?, "ds1 ds2 ds3\n");

    // The binary is passed as a descriptor, because its directory may be closed to other users.
    let line = format!(
        "setpriv --reuid 65534 --regid 65534 --clear-groups /proc/self/fd/3 --data-dir {} status \
         3<{} 2>&1; true",
        node.data_dir.display(),
        binary.display()
    );
    let advice = node.host.run("sh", &["-c", &line])?;
    assert!(advice.contains("as root") && !advice.contains("start it"), "{advice}");
    Ok(())
}
