//! docs/recipes/git.md: the jobs of a pull request and of a merge, on a host that is no member.

use std::fs;

use leasehold_lab::cluster::{Cluster, Plan, instance};
use leasehold_lab::{Host, Result, Scratch, find_binary};
use leasehold_tests::INSTANCE;
use leasehold_tests::recipes::Page;
use serde_json::Value;

const PASSWORD: &str = "s3same-9";

/// A checkout of the repository, with the certificates beside it.
struct Checkout {
    cluster: Cluster,
    folder: Scratch,
    page: Page,
}

impl Checkout {
    fn new() -> Result<Self> {
        let first = instance(INSTANCE, 51, &[[192, 168, 1, 100].into()])
            + &format!(
                "director.ds1.priority = 150\ntrack_script = {{ chk = {{}} }}\n\
                 [script.chk]\nscript = '/bin/true {PASSWORD}'\ntimeout_ms = 5000\nuser = 'root'\n"
            );
        let cluster = Cluster::from_backup(&Plan::new(find_binary()?), &first)?;
        cluster.settled_on(INSTANCE, 0)?;
        let this = Self { cluster, folder: Scratch::new()?, page: Page::recipe("git") };
        let director = &this.cluster.nodes()[0];
        let commands = this.page.commands("certificate create");
        let local = format!("leasehold --data-dir {}", director.data_dir.display());
        assert_eq!(this.run_on(&director.host, &commands.replace("leasehold", &local))?.0, 0);
        Ok(this)
    }

    /// The exit status of the first command that fails, and all output.
    fn run_on(&self, host: &Host, commands: &str) -> Result<(u8, String)> {
        let script = format!(
            "cd {}; leasehold() {{ {} \"$@\"; }}; COMMIT=4f2a9c1\n(set -e\n{commands}\n) 2>&1; echo \"#$?\"",
            self.folder.display(),
            find_binary()?.display()
        );
        let output = host.run("sh", &["-c", &script])?;
        let (output, status) = output.trim_end().rsplit_once('#').expect("the status");
        Ok((status.parse().expect("a number"), output.to_owned()))
    }

    fn run(&self, commands: &str) -> Result<(u8, String)> {
        self.run_on(&self.cluster.client, commands)
    }

    /// Runs the page's block that has `words`, and expects its exit `status`.
    #[track_caller]
    fn job(&self, words: &str, status: u8) -> Result<String> {
        let (found, output) = self.run(self.page.commands(words))?;
        assert_eq!(found, status, "{output}");
        Ok(output)
    }

    fn as_reviewer(&self, words: &str) -> Result<(u8, String)> {
        self.run(&format!("leasehold --connect 192.168.1.2 --certificate review.pem {words}"))
    }

    fn edit(&self, from: &str, to: &str) {
        let file = self.folder.join("cluster.toml");
        let text = fs::read_to_string(&file).expect("the file");
        assert!(text.contains(from), "{text}");
        fs::write(file, text.replacen(from, to, 1)).expect("the file");
    }
}

#[test]
fn a_pull_request_is_reviewed_and_merged_while_the_first_director_is_down() -> Result<()> {
    let mut git = Checkout::new()?;
    git.job("--exit-code", 0)?;
    git.edit("priority = 150", "priority = 50");
    git.job("--exit-code", 1)?;
    let review = git.job("leasehold check", 0)?;
    for text in ["+priority = 50", "150 -> 50", "VI_1: ds1 -> ", "did not try the change"] {
        assert!(review.contains(text), "{text}: {review}");
    }

    git.cluster.switch_off(0)?;
    git.cluster.wait_for("another holder", |this| this.holder(INSTANCE).filter(|nth| *nth != 0))?;
    let merge = git.page.commands("$COMMIT").replace("leasehold $cluster wait", "");
    assert_eq!(git.run(&merge)?.0, 0);
    git.job("--exit-code", 0)?;
    git.cluster.power_on(0)?;
    git.cluster.run(0)?;
    git.job("$COMMIT", 0)?;
    assert!(git.cluster.cli(1, &["history"])?.contains("client deploy"));
    // `diff` makes the daemon look at its file.
    for member in 0..3 {
        assert!(git.cluster.cli(member, &["diff"])?.contains("+priority = 150"));
    }
    git.cluster.eventually_prints(1, &["health"], "OK")?;
    let health = git.cluster.cli(1, &["health"])?;
    assert!(!health.contains("file_not_applied"), "{health}");

    let (status, why) =
        git.run("leasehold --connect 192.168.1.1,192.168.1.2 --certificate deploy.pem drain")?;
    assert!(status == 1 && why.contains("no default member"), "{why}");
    Ok(())
}

#[test]
fn a_reviewer_learns_no_secret_and_runs_nothing() -> Result<()> {
    let git = Checkout::new()?;
    let right_guess = git.job("leasehold check", 0)?;
    git.edit(PASSWORD, "a-guess");
    assert_eq!(git.job("leasehold check", 0)?, right_guess);

    let trace = git.folder.join("has-run");
    git.edit("/bin/true a-guess", &format!("/usr/bin/touch {}", trace.display()));
    for words in ["diff --file cluster.toml", "apply cluster.toml --dry-run --keep-serving --json"]
    {
        let (status, output) = git.as_reviewer(words)?;
        assert!(status == 0 && output.contains("/bin/true (hidden)"), "{output}");
        assert!(!output.contains(PASSWORD), "{output}");
    }
    assert!(!trace.exists());
    for words in ["export", "apply cluster.toml", "apply cluster.toml --force"] {
        let (status, why) = git.as_reviewer(words)?;
        assert!(status == 1 && why.contains("needs administer"), "{why}");
    }
    git.run(
        "leasehold --connect 192.168.1.2 --certificate deploy.pem apply cluster.toml --dry-run",
    )?;
    assert!(trace.exists(), "an administrator's dry run does try the script");
    Ok(())
}

#[test]
fn a_difference_and_an_error_come_as_json() -> Result<()> {
    let git = Checkout::new()?;
    let json = |words: &str| -> Result<(u8, Value)> {
        let (status, output) = git.as_reviewer(&format!("{words} --json 2>/dev/null"))?;
        Ok((status, serde_json::from_str(&output).expect(&output)))
    };
    git.edit("priority = 150", "priority = 50");
    let (status, found) = json("diff --file cluster.toml")?;
    assert_eq!(
        (status, &found["differs"], &found["hides_secrets"]),
        (0, &true.into(), &true.into())
    );
    assert_eq!(json("check cluster.toml")?.1["valid"], true);

    for (from, to) in
        [("priority = 50", "priority = 999"), ("[cluster.directors]", "[cluster.director]")]
    {
        git.edit(from, to);
        let (status, found) = json("check cluster.toml")?;
        assert!(status == 1 && found["valid"] == false, "{found}");
        assert!(found["errors"][0]["place"]["line"].as_u64() > Some(0), "{found}");
        let (status, found) = json("diff --file cluster.toml --exit-code")?;
        assert!(status == 2 && found["error"].is_string(), "{found}");
    }
    Ok(())
}
