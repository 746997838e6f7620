//! Tokens and client certificates are listed, and revoked singly.

use leasehold_lab::cluster::{Cluster, Plan, SOON};
use leasehold_lab::{Program, Result, Scratch, find_binary};
use serde_json::Value;

fn ids(cluster: &Cluster, kind: &str) -> Result<Vec<String>> {
    let list: Vec<Value> =
        serde_json::from_str(&cluster.cli(0, &[kind, "list", "--json"])?).expect("a list");
    Ok(list.iter().map(|item| item["id"].as_str().expect("an id").to_owned()).collect())
}

#[test]
fn a_revoked_certificate_is_shut_out_and_others_stay() -> Result<()> {
    let (mut cluster, scratch) = (Cluster::start(&Plan::new(find_binary()?))?, Scratch::new()?);
    let peer = cluster.peer_address(0)?;
    let issue = |cluster: &Cluster, member, file: &str| -> Result<String> {
        std::fs::write(
            scratch.join(file),
            cluster.cli(member, &["certificate", "create", "alice"])?,
        )
        .expect("a file");
        Ok(scratch.join(file).display().to_string())
    };
    cluster.stop(2)?;
    let (unlisted, laptop) = (issue(&cluster, 2, "unlisted")?, issue(&cluster, 0, "laptop")?);
    let [laptop_id] = ids(&cluster, "certificate")?.try_into().expect("one certificate");
    let desktop = issue(&cluster, 0, "desktop")?;
    let works = |file: &String| match cluster
        .cli(1, &["--connect", &peer, "--certificate", file, "status"])
    {
        Err(why) if why.to_string().contains("is revoked") => false,
        result => result.map(|_| true).expect("no other error"),
    };
    let follow = ["--connect", &peer, "--certificate", &laptop, "events", "--follow"];
    let stream = Program::new("events", find_binary()?).args(follow).start(&cluster.client)?;
    stream.wait_for_line(&laptop_id, SOON)?;

    cluster.cli(0, &["certificate", "revoke", &laptop_id])?;
    assert!(!stream.wait(SOON)?.success());
    assert_eq!([&laptop, &desktop, &unlisted].map(works), [false, true, true]);
    assert!(cluster.cli(0, &["certificate", "revoke", "alise"]).is_err());
    cluster.cli(0, &["certificate", "revoke", "alice"])?;
    assert!(
        cluster
            .cli(0, &["certificate", "revoke", "alice", "--json"])?
            .contains(r#""changed":false"#)
    );
    assert_eq!([&desktop, &unlisted, &issue(&cluster, 0, "new")?].map(works), [false, false, true]);
    Ok(())
}

#[test]
fn a_token_ends_by_revocation_or_with_its_issuer() -> Result<()> {
    let cluster = Cluster::start(&Plan::new(find_binary()?))?;
    cluster.cli(0, &["token", "create"])?;
    let kept = ids(&cluster, "token")?;
    cluster.cli(2, &["token", "create"])?;
    let token = cluster.cli(0, &["token", "create"])?;
    assert_eq!(ids(&cluster, "token")?.len(), 3);
    cluster.cli(0, &["member", "remove", "ds3"])?;
    cluster.cli(0, &["token", "revoke", token.trim()])?;
    assert_eq!(ids(&cluster, "token")?, kept);
    cluster.cli(0, &["token", "revoke", &kept[0]])?;
    assert!(ids(&cluster, "token")?.is_empty());
    cluster.eventually_prints(0, &["events"], &format!("revoked token {}", kept[0]))?;
    Ok(())
}
