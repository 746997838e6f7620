//! Which events are reported, in which order and wording.

use leasehold_model::{Family, Fwmark, Script};

use super::*;

/// A `World` with a `Reporter` attached.
struct Harness {
    world: World,
    served: BTreeSet<Name>,
    reporter: Reporter,
}

impl Harness {
    fn new(config: Config) -> Self {
        let served = served(&config, &groups(), &open(&[1]));
        Self { world: World::new(config), served, reporter: Reporter::default() }
    }

    /// The FIFO lines of the events since the last call.
    fn lines(&mut self) -> Vec<String> {
        self.events().iter().map(ToString::to_string).collect()
    }

    fn events(&mut self) -> Vec<Event> {
        let World { config, health, overrides, .. } = &self.world;
        self.reporter.handle_facts(&Facts { config, health, overrides, served: &self.served });
        std::iter::from_fn(|| self.reporter.poll_event()).collect()
    }

    fn configure(&mut self, change: impl FnOnce(&mut Config)) {
        change(&mut self.world.config);
        let World { config, health, overrides, now } = &mut self.world;
        health.handle_config(config, &Findings::new(), overrides, *now);
    }
}

const VS: &str = "[10.0.0.1]:tcp:80";

fn vs(word: &str) -> String {
    format!("VS {VS} {word}")
}

fn rs(number: u8, word: &str) -> String {
    format!("RS [10.1.0.{number}]:tcp:80 {VS} {word}")
}

#[test]
fn startup_reports_the_quorum_but_not_servers_that_start_up() {
    let mut harness = Harness::new(four());
    assert_eq!(harness.lines(), [vs("UP")]);
    harness.world.up(0);
    assert_eq!(harness.lines(), [""; 0], "it counted as up");
    harness.world.down(1);
    assert_eq!(harness.lines(), [rs(2, "DOWN")]);
    assert_eq!(harness.lines(), [""; 0], "each change once");
}

#[test]
fn an_alpha_server_is_reported_at_its_first_result() {
    let mut config = four();
    config.virtual_servers[0].alpha = true;
    config.virtual_servers[0].real_servers.iter_mut().for_each(|real| real.checks.push(tcp()));
    let mut harness = Harness::new(config);
    assert_eq!(harness.lines(), [""; 0], "no quorum yet, and no sorry server");
    harness.world.down(0);
    assert_eq!(harness.lines(), [rs(1, "DOWN")]);
    harness.world.up(1);
    assert_eq!(harness.lines(), [rs(2, "UP"), vs("UP")]);
    harness.world.up(0);
    assert_eq!(harness.lines(), [rs(1, "UP")]);
}

#[test]
fn a_missing_quorum_is_reported_if_there_is_a_sorry_server() {
    let mut config = four();
    let server = &mut config.virtual_servers[0];
    (server.alpha, server.sorry_server) = (true, sorry(false));
    server.real_servers.iter_mut().for_each(|real| real.checks.push(tcp()));
    let mut harness = Harness::new(config);
    let [event] = &harness.events()[..] else { panic!("one event") };
    assert_eq!((event.to_string(), event.cause), (vs("DOWN"), Cause::Initial));
    harness.world.up(0);
    assert_eq!(harness.lines(), [rs(1, "UP"), vs("UP")]);
}

#[test]
fn real_servers_come_before_their_quorum() {
    let mut harness = Harness::new(four());
    harness.lines();
    for index in [3, 1, 0, 2] {
        harness.world.down(index);
    }
    let down = |number| rs(number, "DOWN");
    assert_eq!(harness.lines(), [down(1), down(2), down(3), down(4), vs("DOWN")]);
    harness.world.up(3);
    assert_eq!(harness.lines(), [rs(4, "UP"), vs("UP")]);
}

#[test]
fn each_event_has_its_script_its_mail_and_its_cause() {
    let script = |command: &str| {
        Some(Script { command: command.to_owned(), user: None, group: None }.into())
    };
    let mut config = four();
    let server = &mut config.virtual_servers[0];
    (server.quorum, server.smtp_alert) = (4, Some(true));
    (server.quorum_up, server.quorum_down) = (script("/quorum-up"), script("/quorum-down"));
    let real = &mut server.real_servers[0];
    (real.notify_up, real.notify_down) = (script("/up"), script("/down"));
    real.smtp_alert = Some(false);
    let mut harness = Harness::new(config);
    let mut look = |change: &dyn Fn(&mut World) -> bool| {
        change(&mut harness.world);
        let summary =
            |event: Event| (event.script.expect("one").command, event.smtp_alert, event.cause);
        harness.events().into_iter().map(summary).collect::<Vec<_>>()
    };
    let expected = |command: &str, mail, cause| (command.to_owned(), Some(mail), cause);
    let state = Cause::State;
    assert_eq!(look(&|_| false), [expected("/quorum-up", true, Cause::Initial)]);
    assert_eq!(
        look(&|world| world.down(0)),
        [
            expected("/down", false, state(RealServerState::Failed)),
            expected("/quorum-down", true, Cause::Quorum)
        ]
    );
    assert_eq!(
        look(&|world| world.up(0)),
        [
            expected("/up", false, state(RealServerState::Up)),
            expected("/quorum-up", true, Cause::Quorum)
        ]
    );
    assert_eq!(
        look(&|world| {
            world.set_override(0, Some(Override::Disable));
            true
        })[0],
        expected("/down", false, state(RealServerState::Disabled))
    );
}

#[test]
fn draining_is_not_a_failure_but_can_lose_the_quorum() {
    let mut config = four();
    config.virtual_servers[0].quorum = 4;
    let mut harness = Harness::new(config);
    harness.lines();
    harness.world.set_override(0, Some(Override::Drain));
    assert_eq!(harness.lines(), [vs("DOWN")]);
    harness.world.set_override(0, None);
    assert_eq!(harness.lines(), [vs("UP")]);
}

#[test]
fn a_held_server_is_reported_down_once() {
    let mut config = four();
    config.virtual_servers[0].damping = damping(1);
    let mut harness = Harness::new(config);
    harness.lines();
    for (at, up) in [(1, rs(1, "UP")), (2, String::new())] {
        harness.world.now = seconds(at);
        harness.world.down(0);
        assert_eq!(harness.lines(), [rs(1, "DOWN")]);
        harness.world.up(0);
        assert_eq!(
            harness.lines(),
            Some(up).into_iter().filter(|up| !up.is_empty()).collect::<Vec<_>>()
        );
    }
    let World { config, health, overrides, .. } = &mut harness.world;
    health.handle_timeout(config, overrides, seconds(32));
    assert_eq!(harness.lines(), [rs(1, "UP")]);
}

#[test]
fn a_removed_server_is_reported_down_with_its_last_script() {
    let script = Script { command: "/down".to_owned(), user: None, group: None };
    let mut config = four();
    config.virtual_servers[0].real_servers[0].notify_down = Some(script.clone().into());
    let mut harness = Harness::new(config);
    harness.lines();
    harness.world.down(1);
    harness.lines();
    harness.configure(|config| drop(config.virtual_servers[0].real_servers.drain(..2)));
    let [event] = &harness.events()[..] else { panic!("the second was down before") };
    assert_eq!(event.to_string(), rs(1, "DOWN"));
    assert_eq!((&event.script, event.cause), (&Some(script), Cause::Removed));
    harness.reporter.handle_removed(&[harness.world.server().key()].into());
    harness.configure(|config| config.virtual_servers = Vec::new().into());
    assert_eq!(harness.lines(), [rs(3, "DOWN"), rs(4, "DOWN"), vs("DOWN")]);
    assert!(harness.reporter.reported.is_empty());
    harness.configure(|config| *config = four());
    assert_eq!(harness.lines(), [vs("UP")], "it begins again");
}

#[test]
fn omega_reports_down_when_serving_stops_and_up_when_it_resumes() {
    let mut config = four();
    config.virtual_servers[0].omega = true;
    config.virtual_servers[0].real_servers.truncate(2);
    let mut harness = Harness::new(config);
    let served = std::mem::take(&mut harness.served);
    assert_eq!(harness.lines(), [""; 0], "not served here yet");
    harness.served.clone_from(&served);
    assert_eq!(harness.lines(), [vs("UP")]);
    harness.world.down(0);
    assert_eq!(harness.lines(), [rs(1, "DOWN")]);
    harness.served.clear();
    let events = harness.events();
    assert!(events.iter().all(|event| event.cause == Cause::GivenUp));
    let lines: Vec<_> = events.iter().map(ToString::to_string).collect();
    assert_eq!(lines, [rs(2, "DOWN"), vs("DOWN")]);
    harness.world.up(0);
    assert_eq!(harness.lines(), [""; 0], "no event while it is not served");
    let World { config, health, overrides, .. } = &harness.world;
    let facts = Facts { config, health, overrides, served: &harness.served };
    let server = &config.virtual_servers[0];
    harness.reporter.handle_real_server(&facts, server, &server.real_servers[0]);
    assert_eq!(harness.reporter.poll_event(), None);
    harness.served = served;
    assert_eq!(harness.lines(), [rs(1, "UP"), rs(2, "UP"), vs("UP")]);
}

#[test]
fn without_omega_every_director_reports_changes() {
    let mut harness = Harness::new(four());
    harness.served.clear();
    assert_eq!(harness.lines(), [vs("UP")]);
    harness.world.down(0);
    assert_eq!(harness.lines(), [rs(1, "DOWN")]);
}

#[test]
fn one_real_server_can_be_reported_alone() {
    let mut config = four();
    config.virtual_servers[0].quorum = 4;
    let mut harness = Harness::new(config);
    harness.lines();
    harness.world.down(0);
    harness.world.down(1);
    let World { config, health, overrides, .. } = &harness.world;
    let facts = Facts { config, health, overrides, served: &harness.served };
    let server = &config.virtual_servers[0];
    harness.reporter.handle_real_server(&facts, server, &server.real_servers[1]);
    let lines: Vec<_> = std::iter::from_fn(|| harness.reporter.poll_event()).collect();
    let lines: Vec<_> = lines.iter().map(ToString::to_string).collect();
    assert_eq!(lines, [rs(2, "DOWN"), vs("DOWN")]);
    assert_eq!(harness.lines(), [rs(1, "DOWN")]);
}

#[test]
fn servers_are_formatted_as_in_keepalived() {
    let event = |service, subject| Event {
        server: (service, Protocol::Udp),
        subject,
        up: true,
        cause: Cause::Quorum,
        script: None,
        smtp_alert: None,
    };
    let real = Subject::RealServer(at("[2001:db8::1]:53"));
    let address = Service::Address(at("[2001:db8::9]:53"));
    let mark = Service::Fwmark(Fwmark { mark: 7, family: Family::Inet6 });
    let group = Service::Group("web".to_owned());
    for (event, line, mail) in [
        (
            event(address.clone(), real),
            "RS [2001:db8::1]:udp:53 [2001:db8::9]:udp:53 UP",
            "Realserver [2001:db8::1]:udp:53 of virtual server [2001:db8::9]:udp:53 - UP",
        ),
        (
            event(address, Subject::VirtualServer),
            "VS [2001:db8::9]:udp:53 UP",
            "Virtualserver [2001:db8::9]:udp:53 - UP",
        ),
        (
            event(mark, real),
            "RS [2001:db8::1]:none:53 FWM 7 UP",
            "Realserver [2001:db8::1]:none:53 of virtual server FWM 7 - UP",
        ),
        (event(group, Subject::VirtualServer), "VS [web]:0 UP", "Virtualserver [web]:0 - UP"),
    ] {
        assert_eq!((event.to_string().as_str(), event.mail_subject().as_str()), (line, mail));
    }
}
