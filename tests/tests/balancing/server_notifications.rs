//! Notifications (scripts, FIFOs, mail and webhooks) when real servers and quorums go up or down.

use std::collections::BTreeSet;
use std::fs;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::path::Path;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::time::{Duration, Instant};

use leasehold_lab::cluster::{Cluster, Plan, SOON, instance};
use leasehold_lab::peers::web::Web;
use leasehold_lab::{Host, Result, Signal, find_binary};
use leasehold_tests::{Folder, next};
use serde_json::Value;

const VIP: &str = "192.168.1.100";
const REAL: &str = "192.168.1.9";

/// Writes a script that reports to `sink`. The script reports its first argument, the number of
/// further arguments, the `LEASEHOLD_*` variables and the user name.
fn script(folder: &Folder, sink: &Path) -> String {
    let text = format!(
        "#!/bin/sh\nwho=$1\nshift\n\
         echo \"$who $# $LEASEHOLD_KIND $LEASEHOLD_VIRTUAL_SERVER ${{LEASEHOLD_REAL_SERVER:--}} \
         $LEASEHOLD_STATE $LEASEHOLD_NODE $LEASEHOLD_EPOCH $(id -un) $LEASEHOLD_CAUSE\" > {}\n",
        sink.display()
    );
    folder.program("notify", &text).display().to_string()
}

/// Receives `number` lines. If some are missing, panics with the lines that did arrive.
fn several(receiver: &Receiver<String>, number: usize) -> Vec<String> {
    let mut all: Vec<String> = Vec::new();
    while all.len() < number {
        let line = receiver.recv_timeout(SOON);
        all.push(line.unwrap_or_else(|_| panic!("only these lines arrived: {all:#?}")));
    }
    all
}

/// Returns the unread lines of a pipe whose writers have exited.
fn rest(path: &Path, receiver: &Receiver<String>) -> Vec<String> {
    const END: &str = "the end";
    fs::write(path, format!("{END}\n")).expect("the pipe");
    std::iter::repeat_with(|| next(receiver)).take_while(|line| line != END).collect()
}

/// Receives two lines and sorts them, because scripts for different servers run concurrently.
fn next_two(receiver: &Receiver<String>) -> [String; 2] {
    let mut two = [next(receiver), next(receiver)];
    two.sort();
    two
}

/// Starts an SMTP relay on port 25 of `host`. Returns a receiver of the mails' subjects, except
/// those of the cluster's alerts.
fn relay(host: &Host) -> Result<Receiver<String>> {
    let listener = host.enter(|| TcpListener::bind("0.0.0.0:25"))?.expect("a port");
    let (sender, receiver) = sync_channel(1024);
    std::thread::spawn(move || {
        for stream in listener.incoming() {
            // Errors are ignored: the sender retries after a broken connection.
            let _ = stream.and_then(|stream| take_mail(&stream, &sender));
        }
    });
    Ok(receiver)
}

/// Starts a web server on port 80 of `host`. Returns a receiver of the posted JSON bodies.
fn webhook(host: &Host) -> Result<Receiver<Value>> {
    let listener = host.enter(|| TcpListener::bind("0.0.0.0:80"))?.expect("a port");
    let (sender, receiver) = sync_channel(1024);
    std::thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            let mut request = BufReader::new(&stream);
            request.by_ref().lines().map_while(|line| line.ok()).find(String::is_empty);
            let body = serde_json::Deserializer::from_reader(request).into_iter().next();
            let _ = sender.send(body.expect("a body").expect("JSON"));
            let _ = (&stream).write_all(b"HTTP/1.1 204 No Content\r\n\r\n");
        }
    });
    Ok(receiver)
}

fn take_mail(mut stream: &TcpStream, sender: &SyncSender<String>) -> std::io::Result<()> {
    stream.write_all(b"220 relay\r\n")?;
    let (mut data, mut subject) = (false, None);
    for line in BufReader::new(stream).lines() {
        let line = line?;
        // A header continues on lines that begin with a space (RFC 5322, 2.2.3).
        match (&mut subject, line.strip_prefix("Subject: ")) {
            (None, Some(text)) => subject = Some(text.to_owned()),
            (Some(text), _) if line.starts_with(' ') => text.push_str(&line),
            _ => {
                if let Some(text) = subject.take().filter(|text| !text.contains("] Leasehold ")) {
                    let _ = sender.send(text);
                }
            }
        }
        let reply = match line.as_str() {
            "." => "250 taken",
            "DATA" => "354 go on",
            "QUIT" => "221 bye",
            _ if data => continue,
            _ => "250 ok",
        };
        data = line == "DATA";
        stream.write_all(format!("{reply}\r\n").as_bytes())?;
    }
    Ok(())
}

/// Tests that count notifications use the profile `wan`, so that a busy machine loses no lease. Two
/// directors also get a witness, so that a majority remains when one of them stops.
fn start(directors: usize, profile: &'static str) -> Result<Cluster> {
    let witness = directors == 2;
    let plan = Plan { directors, witness, profile, ..Plan::new(find_binary()?) };
    let cluster = Cluster::start(&plan)?;
    for node in cluster.nodes() {
        node.host.sysctl("net.ipv4.ip_forward", "1")?;
    }
    Ok(cluster)
}

/// The address that a host has on the LAN.
fn address(host: &Host) -> Result<String> {
    let all = host.ip("-4 -o addr show dev eth0")?;
    let mine = all.split_whitespace().find_map(|action| action.split_once('/'));
    Ok(mine.expect("an address").0.to_owned())
}

fn epoch(cluster: &Cluster, instance: &str) -> u64 {
    let status = cluster.instance(instance).expect("a status");
    status["epoch"].as_u64().expect("an epoch")
}

#[test]
fn each_state_change_of_a_real_server_reaches_every_sink_once() -> Result<()> {
    let folder = Folder::writable();
    let ((sink, scripts), (all, all_lines)) = (folder.pipe("sink"), folder.private_pipe("all"));
    let (pipe, lines) = folder.private_pipe("pipe");
    let mut cluster = start(1, "wan")?;
    let real = Host::new("rs1")?;
    cluster.lan.attach(&real, "eth0", 9)?;
    let web = Web::start(&real)?;
    let mails = relay(&cluster.client)?;
    let program = script(&folder, &sink);
    let text = format!(
        "[global.alerts]\nscript_user = \"nobody\"\nnotify_fifo = \"{}\"\nlvs_notify_fifo = \"{}\"\n\
         smtp_server = \"{}\"\nnotification_email = [\"ops@example.com\"]\nsmtp_alert_checker = true\n\
         {}[[virtual_server]]\naddress = \"{VIP}:80\"\nlb_algo = \"rr\"\n\
         quorum_up = \"{program} quorum_up\"\nquorum_down = \"{program} quorum_down\"\n\
         [[virtual_server.real_server]]\naddress = \"{REAL}:80\"\n\
         notify_up = \"{program} notify_up\"\nnotify_down = \"{program} notify_down\"\n\
         check = [{{ type = \"tcp\", delay_loop_ms = 100, retry = 0 }}]\n",
        all.display(),
        pipe.display(),
        address(&cluster.client)?,
        instance("VI_1", 51, &[VIP.parse().expect("an address")]),
    );
    cluster.apply("toml", &text)?;
    let (rs, vs) = (format!("[{REAL}]:tcp:80"), format!("[{VIP}]:tcp:80"));
    // A real server that is up from the start causes no notification.
    assert_eq!(next(&lines), format!("VS {vs} UP"));
    assert!(next(&scripts).starts_with(&format!("quorum_up 0 VS {VIP}:80 - UP ds1 ")));
    assert_eq!(next(&mails), format!("[ds1] Virtualserver {vs} - UP"));
    // Wait for the MASTER line, because the fence may still be closed just after a grant.
    let master = "INSTANCE \"VI_1\" MASTER 100";
    let mut every = Vec::new();
    while every.last().is_none_or(|line| line != master) {
        every.push(next(&all_lines));
    }
    let epoch = epoch(&cluster, "VI_1");

    let check = |up: bool, why: &str| {
        let (action, state) = if up { ("up", "UP") } else { ("down", "DOWN") };
        let wanted = [format!("RS {rs} {vs} {state}"), format!("VS {vs} {state}")];
        assert_eq!([next(&lines), next(&lines)], wanted);
        let [notify, quorum] = next_two(&scripts);
        let start =
            format!("notify_{action} 0 RS {VIP}:80 {REAL}:80 {state} ds1 {epoch} nobody {why}");
        assert!(notify.starts_with(&start), "{notify:?} does not begin with {start:?}");
        let start =
            format!("quorum_{action} 0 VS {VIP}:80 - {state} ds1 {epoch} nobody the total weight");
        assert!(quorum.starts_with(&start), "{quorum:?} does not begin with {start:?}");
        let mailed = [
            format!("[ds1] Realserver {rs} of virtual server {vs} - {state}"),
            format!("[ds1] Virtualserver {vs} - {state}"),
        ];
        assert_eq!([next(&mails), next(&mails)], mailed);
    };
    drop(web);
    // The check's own error message follows the colon.
    check(false, "a health check failed: ");
    let web = Web::start(&real)?;
    check(true, "its checks pass");
    cluster.cli(0, &["rs", "disable", &format!("{VIP}:80"), &format!("{REAL}:80")])?;
    check(false, "an operator disabled it");
    cluster.cli(0, &["rs", "enable", &format!("{VIP}:80"), &format!("{REAL}:80")])?;
    check(true, "its checks pass");

    // Without `omega`, stopping the daemon sends no notifications about servers. Also check that
    // nothing was sent twice.
    cluster.daemon(0)?.kill(Signal::SIGTERM)?;
    cluster.daemon(0)?.wait(SOON)?;
    cluster.mark_down(0);
    drop(web);
    assert!(rest(&sink, &scripts).is_empty(), "a script too many");
    assert!(rest(&pipe, &lines).is_empty(), "a line too many");
    // No wait is needed: the relay passes on each mail at once, and the daemon has exited.
    assert_eq!(mails.try_recv().ok(), None, "a mail too many");
    // `notify_fifo` gets the lines about instances as well as those about servers.
    every.extend(rest(&all, &all_lines));
    let of_servers = every.iter().filter(|line| !line.starts_with("INSTANCE"));
    assert_eq!(of_servers.count(), 9, "{every:?}");
    Ok(())
}

#[test]
fn with_omega_the_new_holder_reports_up_and_the_old_holder_reports_down() -> Result<()> {
    let folder = Folder::writable();
    let ((sink, scripts), (pipe, lines)) = (folder.pipe("sink"), folder.private_pipe("pipe"));
    let mut cluster = start(2, "wan")?;
    let real = Host::new("rs1")?;
    cluster.lan.attach(&real, "eth0", 9)?;
    let _web = Web::start(&real)?;
    let program = script(&folder, &sink);
    let text = format!(
        "[global.alerts]\nscript_user = \"nobody\"\nvrrp_notify_fifo = \"{}\"\n{}\
         [[virtual_server]]\naddress = \"{VIP}:80\"\nlb_algo = \"rr\"\n\
         omega = true\nquorum_up = \"{program} quorum_up\"\nquorum_down = \"{program} quorum_down\"\n\
         [[virtual_server.real_server]]\naddress = \"{REAL}:80\"\n\
         notify_up = \"{program} notify_up\"\nnotify_down = \"{program} notify_down\"\n\
         check = [{{ type = \"tcp\", delay_loop_ms = 100, retry = 0 }}]\n",
        pipe.display(),
        instance("VI_1", 51, &[VIP.parse().expect("an address")]),
    );
    cluster.apply("toml", &text)?;
    let holder = cluster.settled("VI_1")?;
    // Wait for the MASTER line, because the fence may still be closed just after a grant.
    let master = "INSTANCE \"VI_1\" MASTER ";
    assert!(std::iter::repeat_with(|| next(&lines)).any(|line| line.starts_with(master)));
    let name = |index: usize| cluster.nodes()[index].name.clone();
    let (first, second) = (name(holder), name(1 - holder));
    let began = epoch(&cluster, "VI_1");
    let up = |who: &str, epoch: u64| {
        format!("quorum_up 0 VS {VIP}:80 - UP {who} {epoch} nobody initial state on this director")
    };
    let down = |who: &str, epoch: u64| {
        let rest = format!("DOWN {who} {epoch} nobody this director stopped serving it");
        [
            format!("notify_down 0 RS {VIP}:80 {REAL}:80 {rest}"),
            format!("quorum_down 0 VS {VIP}:80 - {rest}"),
        ]
    };
    assert_eq!(next(&scripts), up(&first, began));

    cluster.cli(holder, &["move", "VI_1", "--to", &second])?;
    let moved = cluster.wait_for("the move", |this| {
        (this.holder("VI_1")? == 1 - holder).then(|| epoch(this, "VI_1"))
    })?;
    let three: BTreeSet<_> = several(&scripts, 3).into_iter().collect();
    let wanted: BTreeSet<_> = down(&first, began).into_iter().chain([up(&second, moved)]).collect();
    assert_eq!(three, wanted);

    // A daemon that stops also releases the service, and waits for the scripts before it exits.
    cluster.daemon(1 - holder)?.kill(Signal::SIGTERM)?;
    cluster.daemon(1 - holder)?.wait(SOON)?;
    let mut all = several(&scripts, 4);
    let gone = down(&second, moved);
    for line in &gone {
        assert!(all.contains(line), "{line:?} is missing: {all:?}");
    }
    all.retain(|line| !gone.contains(line));
    all.sort();
    let [notify, quorum] = &all[..] else { panic!("the first serves again, and no more: {all:?}") };
    assert!(notify.starts_with(&format!("notify_up 0 RS {VIP}:80 {REAL}:80 UP {first} ")));
    assert!(quorum.starts_with(&format!("quorum_up 0 VS {VIP}:80 - UP {first} ")), "{quorum}");
    cluster.mark_down(1 - holder);
    Ok(())
}

/// Each real server's script hangs, and there are more such scripts than may run at once.
#[test]
fn hung_scripts_delay_no_check_lease_or_instance_notification() -> Result<()> {
    const MANY: u16 = 70;
    let folder = Folder::writable();
    let ((sink, scripts), (pipe, lines)) = (folder.pipe("sink"), folder.private_pipe("pipe"));
    let mut cluster = start(2, "relaxed")?;
    let real = Host::new("rs1")?;
    cluster.lan.attach(&real, "eth0", 9)?;
    let web = Web::start(&real)?;
    let real_server = |port: u16| {
        format!(
            "[[virtual_server.real_server]]\naddress = \"{REAL}:{port}\"\n\
             notify_down = \"/usr/bin/sleep 60\"\n\
             check = [{{ type = \"tcp\", delay_loop_ms = 100, warmup_ms = 0, retry = 0 }}]\n"
        )
    };
    let hanging: String = (1000..1000 + MANY).chain([80]).map(real_server).collect();
    let text = format!(
        "[global.alerts]\nscript_user = \"nobody\"\nlvs_notify_fifo = \"{}\"\n{}\
         notify = \"{}\"\n[[virtual_server]]\naddress = \"{VIP}:80\"\nlb_algo = \"rr\"\n{hanging}",
        pipe.display(),
        instance("VI_1", 51, &[VIP.parse().expect("an address")]),
        script(&folder, &sink),
    );
    cluster.apply("toml", &text)?;
    // Both directors report every real server on a closed port as down.
    let down = |line: &String| line.starts_with("RS ") && line.ends_with(" DOWN");
    let reported = std::iter::repeat_with(|| next(&lines)).filter(down).take(2 * usize::from(MANY));
    assert_eq!(reported.collect::<BTreeSet<_>>().len(), usize::from(MANY));
    let holder = cluster.settled("VI_1")?;
    let began = epoch(&cluster, "VI_1");
    // Health checks keep running.
    drop(web);
    let began_at = Instant::now();
    for _ in 0..2 {
        let line = format!("RS [{REAL}]:tcp:80 [{VIP}]:tcp:80 DOWN");
        assert!(std::iter::repeat_with(|| next(&lines)).take(4).any(|received| received == line));
    }
    // Checks run ten times a second, whereas waiting for a hung script would take 30 s.
    assert!(began_at.elapsed() < Duration::from_secs(5), "{:?}", began_at.elapsed());
    assert_eq!(epoch(&cluster, "VI_1"), began, "the lease is the same");
    // Notifications about instances keep working too.
    let next_holder = cluster.nodes()[1 - holder].name.clone();
    cluster.cli(holder, &["move", "VI_1", "--to", &next_holder])?;
    let expected = format!(" MASTER {next_holder} ");
    assert!(std::iter::repeat_with(|| next(&scripts)).any(|line| line.contains(&expected)));
    // On a stop, the daemon waits only a limited time for hung scripts.
    cluster.daemon(holder)?.kill(Signal::SIGTERM)?;
    cluster.daemon(holder)?.wait(SOON)?;
    cluster.mark_down(holder);
    Ok(())
}

#[test]
fn during_a_silence_mail_waits_and_only_what_is_still_true_is_sent_afterwards() -> Result<()> {
    let folder = Folder::writable();
    let (pipe, lines) = folder.private_pipe("pipe");
    let cluster = start(1, "wan")?;
    let (mails, posts) = (relay(&cluster.client)?, webhook(&cluster.client)?);
    let client = address(&cluster.client)?;
    let text = format!(
        "[global.alerts]\nlvs_notify_fifo = \"{}\"\nsmtp_server = \"{client}\"\n\
         webhook = [\"http://{client}/\"]\n\
         notification_email = [\"ops@example.com\"]\n{}[[virtual_server]]\naddress = \"{VIP}:80\"\n\
         lb_algo = \"rr\"\nreal_server = [{{ address = \"{REAL}:81\" }}, {{ address = \"{REAL}:82\" }}, \
         {{ address = \"{REAL}:83\" }}]\n",
        pipe.display(),
        instance("VI_1", 51, &[VIP.parse().expect("an address")]),
    );
    cluster.apply("toml", &text)?;
    assert!(next(&lines).starts_with("VS "));
    // The FIFO gets its line at once, even while alerts are muted.
    let set = |action: &str, port: u16| -> Result<()> {
        cluster.cli(0, &["rs", action, &format!("{VIP}:80"), &format!("{REAL}:{port}")])?;
        assert!(next(&lines).starts_with(&format!("RS [{REAL}]:tcp:{port} ")));
        Ok(())
    };
    let assert_mail = |port: u16, state: &str| {
        let subject = next(&mails);
        assert!(subject.contains(&format!(":{port} ")) && subject.ends_with(state), "{subject}");
    };

    cluster.cli(0, &["silence", "2h", "-m", "new disks"])?;
    let status = cluster.cli(0, &["status"])?;
    assert!(status.contains("by uid 0 (root): new disks"), "{status}");
    set("disable", 81)?;
    set("disable", 82)?;
    set("enable", 81)?;
    cluster.cli(0, &["silence", "--end"])?;
    // Mails are sent in order, so a mail about port 81 would have arrived first.
    assert_mail(82, "DOWN");
    cluster.eventually_prints(0, &["events"], &format!("{REAL}:81 of {VIP}:80: disable"))?;

    // Webhooks are called at once, with a field that shows that alerts are muted.
    let mut posts = std::iter::from_fn(|| posts.recv_timeout(SOON).ok());
    let post = posts.find(|post| post["kind"] == "RS").expect("a post");
    assert_eq!((&post["state"], &post["silenced"]), (&"DOWN".into(), &true.into()), "{post}");

    // Muting also ends when its duration expires.
    cluster.cli(0, &["silence", "2s", "-m", "briefly"])?;
    set("enable", 82)?;
    assert_mail(82, "UP");
    assert_eq!(cluster.status(0).expect("a status")["cluster"]["silence"], Value::Null);
    Ok(())
}
