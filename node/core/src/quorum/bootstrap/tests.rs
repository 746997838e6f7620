//! Simulates hosts that start, crash, are wiped and are cut apart, one message at a time.

use leasehold_random::Random;

use super::*;

fn member_of(cluster: &str) -> HostState {
    HostState::Member(MemberIdentity {
        cluster: cluster.to_owned(),
        node: NodeId(1),
        ca: String::new(),
    })
}

#[derive(Default)]
struct Host {
    /// The cluster in the data directory.
    disk: Option<u64>,
    is_up: bool,
    run: u64,
    bootstrap: Bootstrap,
    round: Vec<Reply>,
    /// The cluster that this host has decided to found or has been admitted to, but not saved yet.
    joining: Option<u64>,
}

struct World {
    members: Vec<ListedMember>,
    hosts: Vec<Host>,
    cut: BTreeSet<(usize, usize)>,
    counter: u64,
    /// A planted bug: the founder trusts a single round.
    skips_confirmation: bool,
}

impl World {
    fn new(count: usize) -> Self {
        let member = |nth| ListedMember {
            name: format!("{nth}"),
            address: String::new(),
            role: Role::Director,
        };
        Self {
            members: (0..count).map(member).collect(),
            hosts: (0..count).map(|_| Host::default()).collect(),
            cut: BTreeSet::new(),
            counter: 0,
            skips_confirmation: false,
        }
    }

    fn restart(&mut self, nth: usize, disk: Option<u64>, is_up: bool) {
        self.counter += 1;
        self.hosts[nth] = Host { disk, is_up, run: self.counter, ..Host::default() };
    }

    fn reply(&self, from: usize, to: usize) -> Result<HostState, String> {
        let host = &self.hosts[to];
        match (host.disk, host.joining) {
            _ if !host.is_up || self.cut.contains(&(from, to)) => Err("no answer".to_owned()),
            (Some(id), _) => Ok(member_of(&id.to_string())),
            (None, Some(_)) => Ok(HostState::Joining),
            (None, None) => Ok(HostState::Empty { run: host.run, members: self.members.clone() }),
        }
    }

    /// Lets a host send one inquiry, decide, or save its cluster.
    fn step(&mut self, nth: usize) {
        let host = &self.hosts[nth];
        if !host.is_up || host.disk.is_some() {
            return;
        }
        if host.joining.is_some() {
            return self.restart(nth, host.joining, true);
        }
        let mut others = (0..self.hosts.len()).filter(|other| *other != nth);
        if let Some(other) = others.nth(host.round.len()) {
            let reply = (self.members[other].clone(), self.reply(nth, other));
            return self.hosts[nth].round.push(reply);
        }
        self.counter += 1;
        let round = std::mem::take(&mut self.hosts[nth].round);
        let step = self.hosts[nth].bootstrap.handle_round(&self.members, &nth.to_string(), round);
        self.hosts[nth].joining = match step {
            Step::Found => Some(self.counter),
            Step::Confirm => self.skips_confirmation.then_some(self.counter),
            Step::Join(directors) => directors.iter().find_map(|(director, identity)| {
                let disk = self.hosts[director.name.parse::<usize>().unwrap()].disk;
                disk.filter(|id| id.to_string() == identity.cluster)
            }),
            Step::Wait(_) => None,
        };
    }

    fn clusters(&self) -> BTreeSet<u64> {
        self.hosts.iter().filter_map(|host| host.disk.or(host.joining)).collect()
    }

    /// Returns false as soon as two clusters exist.
    fn run_with_faults(&mut self, random: &mut Random) -> bool {
        let count = self.hosts.len();
        (0..3000).all(|_| {
            let [first, second] = [(); 2].map(|()| random.below(count));
            match random.below(40) {
                0..4 => self.restart(first, None, true),
                4 => self.restart(first, self.hosts[first].disk, random.below(4) > 0),
                5 => drop(self.cut.insert((first, second))),
                6..9 => self.cut.clear(),
                _ => (0..=random.below(4)).for_each(|_| self.step(first)),
            }
            self.clusters().len() <= 1
        })
    }
}

#[test]
fn no_order_of_starts_wipes_and_cuts_founds_two_clusters() {
    for seed in 0..200 {
        let count = 1 + usize::try_from(seed % 5).unwrap();
        let mut world = World::new(count);
        assert!(world.run_with_faults(&mut Random::new(seed)), "seed {seed}");
        world.cut.clear();
        (0..count).for_each(|nth| world.restart(nth, world.hosts[nth].disk, true));
        (0..50 * count).for_each(|turn| world.step(turn % count));
        assert!(world.hosts.iter().all(|host| host.disk.is_some()), "seed {seed}");
        assert_eq!(world.clusters().len(), 1, "seed {seed}");
    }
}

#[test]
fn the_simulation_finds_a_founder_that_trusts_a_single_round() {
    let is_safe = |seed| {
        World { skips_confirmation: true, ..World::new(3) }.run_with_faults(&mut Random::new(seed))
    };
    assert!(!(0..200).all(is_safe));
}

#[test]
fn another_list_and_a_witness_of_a_cluster_each_prevent_founding() {
    let mut members = World::new(3).members;
    members[2].role = Role::Witness;
    let other_list = HostState::Empty { run: 1, members: members[..2].to_vec() };
    let member = member_of("c1");
    let round = vec![(members[1].clone(), Ok(other_list)), (members[2].clone(), Ok(member))];
    let why = "the cluster file of 1 lists other members; the witness 2 is in cluster c1, of which \
               no director answers";
    assert_eq!(Bootstrap::default().handle_round(&members, "0", round), Step::Wait(why.to_owned()));
}
