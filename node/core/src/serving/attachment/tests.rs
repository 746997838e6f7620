//! One director against a model of the provider.

use leasehold_model::{AwsSettings, Cloud, Config, HetznerSettings, Instance};

use super::*;

const LEASE: Option<Epoch> = Some(Epoch(7));

#[derive(Default)]
struct Director {
    attachment: Attachment,
    now: BootNanos,
    is_here: bool,
    /// Further addresses, which stay here.
    others_here: usize,
    failing: &'static [Call],
    ignores_attach: bool,
    pages: u32,
    losses: usize,
}

impl Director {
    fn new(lease: Option<Epoch>) -> Self {
        Self::with(
            Intervals { read: Duration::from_secs(15), test: Duration::from_secs(80) },
            lease,
        )
    }

    fn with(intervals: Intervals, lease: Option<Epoch>) -> Self {
        let mut director = Self::default();
        director.attachment.handle_intervals(intervals, director.now);
        director.attachment.handle_lease(lease, director.now);
        director
    }

    /// Lets time pass, and returns the calls.
    fn run(&mut self, seconds: u64) -> Vec<Call> {
        let (until, mut calls) = (self.now.after(Duration::from_secs(seconds)), Vec::new());
        while let (call, at) = self.attachment.next_call()
            && at <= until
        {
            self.now = self.now.max(at);
            let outcome = match call {
                _ if self.failing.contains(&call) => Outcome::Failed("refused".to_owned()),
                Call::Read => Outcome::Read {
                    location: Location::of((!self.is_here).into(), 1 + self.others_here),
                    pages: self.pages,
                },
                Call::Attach | Call::Test => Outcome::Done,
            };
            self.is_here |=
                call == Call::Attach && outcome == Outcome::Done && !self.ignores_attach;
            self.losses +=
                usize::from(self.attachment.handle_outcome(call, outcome, self.now, self.now));
            calls.push(call);
            assert!(calls.len() < 10_000);
        }
        self.now = until;
        calls
    }

    fn severity(&self) -> Severity {
        self.attachment.condition().map_or(Severity::Warning, |found| found.severity)
    }

    fn code(&self) -> Option<Code> {
        self.attachment.condition().map(|found| found.code)
    }
}

#[test]
fn only_a_holder_attaches_and_it_repairs_a_late_call() {
    let mut director = Director::new(None);
    assert_eq!(director.run(79), [Call::Read, Call::Test]);
    director.attachment.handle_lease(LEASE, director.now);
    assert_eq!(director.run(0), [Call::Read, Call::Attach, Call::Read]);
    assert!(director.attachment.is_attached() && !director.attachment.status().is_settled);
    director.run(30);
    assert!(director.attachment.status().is_settled);
    director.is_here = false;
    director.attachment.handle_member_back(director.now);
    director.run(1);
    assert_eq!((director.is_here, director.losses), (true, 1));
    director.is_here = false;
    director.attachment.handle_lease(None, director.now);
    assert!(!director.run(1000).contains(&Call::Attach));
    assert_eq!((director.attachment.status().epoch, director.losses), (None, 1));
}

#[test]
fn an_outage_of_the_provider_never_ranks_a_standby_above_the_holder() {
    for failing in [&[Call::Read, Call::Test][..], &[Call::Test]] {
        for (offset, length) in
            (0..80).step_by(7).flat_map(|at| [5, 60, 100, 200, 900].map(|s| (at, s)))
        {
            let (mut holder, mut standby) = (Director::new(LEASE), Director::new(None));
            holder.run(79);
            standby.run(offset);
            for second in 0..length + 300 {
                for director in [&mut holder, &mut standby] {
                    director.failing = if second < length { failing } else { &[] };
                    director.run(1);
                }
                assert!(holder.severity() <= standby.severity(), "{offset} {length} {second}");
                assert!(holder.attachment.is_attached());
            }
            assert_eq!((holder.code(), standby.code()), (None, None));
        }
    }
}

#[test]
fn a_holder_without_access_ranks_lower_soon_unless_it_has_the_addresses() {
    let (mut serving, mut new) = (Director::new(LEASE), Director::new(LEASE));
    serving.run(0);
    for director in [&mut serving, &mut new] {
        director.failing = &[Call::Read];
        director.run(2);
        assert_eq!(director.code(), None);
        director.run(3);
        assert_eq!(director.code(), Some(Code::CloudFailed));
    }
    assert_eq!((serving.severity(), new.severity()), (Severity::Warning, Severity::Suspect));
    serving.run(100);
    assert_eq!(serving.severity(), Severity::Suspect);
}

#[test]
fn a_director_that_failed_to_attach_waits_longer_each_time() {
    let mut director = Director { failing: &[Call::Attach], ..Director::new(None) };
    for pause in [60, 120, 240] {
        director.attachment.handle_lease(Some(Epoch(pause)), director.now);
        director.run(4);
        director.attachment.handle_lease(None, director.now);
        director.run(pause - 1);
        assert_eq!(director.code(), Some(Code::CloudFailed));
        director.run(81);
        assert_eq!(director.code(), Some(Code::CloudAttachFailed));
        assert_eq!(director.severity() == Severity::Suspect, pause > 60);
        director.run(CLOUD_DOUBT_LASTS.as_secs());
        let left = director.attachment.condition().map(|found| found.severity);
        assert_eq!(left, (pause > 60).then_some(Severity::Notice));
    }
}

#[test]
fn a_director_that_has_only_some_addresses_reports_them_unconfirmed() {
    for failing in [&[Call::Attach][..], &[]] {
        let mut director =
            Director { failing, ignores_attach: true, others_here: 1, ..Director::new(LEASE) };
        for lease in [LEASE, None] {
            director.attachment.handle_lease(lease, director.now);
            director.run(100);
            let status = director.attachment.status();
            assert_eq!((status.epoch, status.is_confirmed), (LEASE, false));
        }
    }
}

#[test]
fn a_call_without_effect_is_repeated_and_then_counts_as_a_failure() {
    let mut director = Director { ignores_attach: true, ..Director::new(LEASE) };
    let attaches = director.run(29).into_iter().filter(|call| *call == Call::Attach).count();
    assert!((2..8).contains(&attaches), "{attaches}");
    assert_eq!((director.code(), director.attachment.is_attached()), (None, false));
    director.run(31);
    assert_eq!(director.code(), Some(Code::CloudFailed));
}

#[test]
fn polling_takes_at_most_a_tenth_of_the_allowance_even_beside_a_flapping_member() {
    const HOURS: u32 = 24;
    let routes = AwsSettings { route_tables: vec![String::new(); 2], ..AwsSettings::default() };
    let hetzner = || Cloud::Hetzner(HetznerSettings::default());
    for (cloud, pages, per_test, per_hour) in
        [(Cloud::Aws(routes), 1, 3, 18_000), (hetzner(), 1, 0, 3600), (hetzner(), 3, 0, 3600)]
    {
        for (instances, directors) in [(1, 2), (1, 3), (10, 5)] {
            let instance =
                Instance { cloud: Some(cloud.clone().into()), ..Instance::new(1, "eth0") };
            let all = (0..instances).map(|nth: u32| (nth.to_string(), instance.clone()));
            let config = Config { instances: all.collect(), ..Config::default() };
            let mut requests = 0;
            for nth in 0..directors {
                let intervals = Intervals::of(&cloud, &config, directors);
                let mut director =
                    Director { pages, ..Director::with(intervals, LEASE.filter(|_| nth == 0)) };
                for _ in 0..HOURS * 60 {
                    director.attachment.handle_member_back(director.now);
                    let calls = director.run(60).into_iter();
                    requests += calls
                        .map(|call| if call == Call::Test { per_test } else { pages })
                        .sum::<u32>();
                }
            }
            let percent = requests * instances * 100 / (per_hour * HOURS);
            assert_eq!(percent, 9, "{cloud:?} {instances} {directors}");
        }
    }
}
