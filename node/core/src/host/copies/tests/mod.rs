//! Three directors, each with a table that stands for its kernel's.

mod rules;
mod simulation;
mod time_wait;

use std::net::Ipv4Addr;
use std::time::Duration;

use leasehold_dataplane_core::connection::{Id, Kind, Source, State as RecordState};
use leasehold_dataplane_core::service::{Health, desired};
use leasehold_node_config::document::parse_toml;
use leasehold_raft_core::state::{Lease, Member};

use super::*;

const GROUP: GroupId = GroupId(1);
const VIP: [u8; 4] = [192, 0, 2, 9];
const NODES: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];

const CONFIG: &str = "[instance.web]\nvirtual_router_id = 1\ninterface = 'eth0'\n\
    virtual_ipaddress = ['192.0.2.9/24']\n\
    [[virtual_server]]\naddress = '192.0.2.9:80'\nreal_server = ['10.0.0.1:80', '10.0.0.2:80']\n";

struct Director {
    copies: Copies,
    kernel: BTreeMap<Id, Record>,
    /// The written entries of closed connections, and when they expire.
    time_waits: Vec<(Record, BootNanos)>,
    told: BTreeSet<ClientConnection>,
}

struct Site {
    directors: Vec<Director>,
    state: State,
    scope: Scope,
    now: BootNanos,
}

/// A connection with source NAT from the VIP.
fn connection(nth: u32) -> Record {
    let client = (Ipv4Addr::from(0x6440_0000 + nth), 40_000).into();
    let record = Record::new(Kind::Tcp, client, (VIP, 80).into(), ([10, 0, 0, 1], 80).into());
    Record { source: (VIP, 1024 + (nth * 7 % 60_000) as u16).into(), ..record }
}

fn client(record: &Record) -> ClientConnection {
    ClientConnection::new(record.vip, record.client)
}

impl Director {
    fn new(node: NodeId) -> Self {
        Self {
            copies: Copies::new(node),
            kernel: BTreeMap::new(),
            time_waits: Vec::new(),
            told: BTreeSet::new(),
        }
    }

    fn records(&self) -> Vec<Record> {
        self.copies.store.after(GROUP, None).map(|stored| stored.record).collect()
    }

    /// Does a slice of the work in the kernel.
    fn work(&mut self, now: BootNanos) {
        for record in self.copies.take_writes(now).records {
            self.kernel.insert(record.id(), record);
        }
        if let Some((records, left)) = self.copies.take_time_waits(now) {
            self.time_waits.extend(records.into_iter().map(|record| (record, now.after(left))));
        }
        for record in self.copies.take_erasures(now) {
            self.kernel.remove(&record.id());
        }
        if self.copies.take_scan(now) {
            self.copies.handle_scanned(&Vec::from_iter(self.kernel.values().copied()), now);
            self.copies.handle_scan_end(true, now);
        }
        self.told.extend(self.copies.take_told());
    }
}

impl Site {
    /// The first director holds the group.
    fn new() -> Self {
        let config = Arc::new(parse_toml("a.toml", CONFIG).0.unwrap());
        let groups = Arc::new([("web".to_owned(), GROUP)].into());
        let mut state = State { config, groups, ..State::default() };
        for node in NODES {
            let member =
                serde_json::json!({"name": format!("ds{node}"), "address": "", "role": "director"});
            let member: Member = serde_json::from_value(member).unwrap();
            state.members.insert(node, member);
        }
        let table = desired(
            &state.config,
            &state.groups,
            &[GROUP].into(),
            &Health::default(),
            &state.overrides,
        );
        let vips = Arc::new([(VIP.into(), GROUP)].into());
        let scope = Scope { table: Arc::new(table), vips, ..Scope::default() };
        let mut site =
            Self { directors: NODES.map(Director::new).into(), state, scope, now: BootNanos(1) };
        site.grant(0);
        site.run(100);
        site
    }

    fn holder(&self) -> usize {
        NODES.iter().position(|node| self.state.leases[&GROUP].holder == Some(*node)).unwrap()
    }

    /// No director knows yet.
    fn commit_grant(&mut self, to: usize) {
        let epoch = Epoch(self.state.leases.get(&GROUP).map_or(1, |lease| lease.epoch.0 + 1));
        self.state
            .leases
            .insert(GROUP, Lease { holder: Some(NODES[to]), epoch, ..Lease::default() });
    }

    fn grant(&mut self, to: usize) {
        self.commit_grant(to);
        (0..NODES.len()).for_each(|nth| self.apply(nth));
    }

    fn apply(&mut self, nth: usize) {
        let open = (self.holder() == nth).then(|| (GROUP, self.state.leases[&GROUP].epoch));
        let copies = &mut self.directors[nth].copies;
        copies.handle_applied(Arc::new(self.state.clone()), self.now);
        copies.handle_services(Arc::new(self.scope.clone()), open.into_iter().collect(), self.now);
    }

    /// The daemon starts again. Its kernel keeps its entries.
    fn restart(&mut self, nth: usize) {
        self.directors[nth].copies = Copies::new(NODES[nth]);
        self.state.members.get_mut(&NODES[nth]).unwrap().incarnation += 1;
    }

    /// The holder's kernel changes an entry, and tells of that.
    fn event(&mut self, record: Record) {
        let holder = self.holder();
        let Director { copies, kernel, .. } = &mut self.directors[holder];
        match record.state {
            RecordState::Closed | RecordState::TimeWait | RecordState::Lost => {
                kernel.remove(&record.id())
            }
            RecordState::Opening
            | RecordState::Established
            | RecordState::HalfClosed
            | RecordState::MaybeClosed => kernel.insert(record.id(), record),
        };
        copies.handle_event(record, Source::Conntrack, self.now);
    }

    fn run(&mut self, ms: u64) {
        self.run_without(None, ms);
    }

    /// Every call arrives at once, except that those to the `frozen` director never end.
    fn run_without(&mut self, frozen: Option<usize>, ms: u64) {
        for _ in 0..ms / 10 {
            self.now = self.now.after(Duration::from_millis(10));
            for (nth, sender) in NODES.into_iter().enumerate() {
                self.directors[nth].work(self.now);
                if (self.now.0 / 10_000_000).is_multiple_of(50) {
                    self.directors[nth].copies.handle_tick(self.now);
                }
                for (node, parts) in self.directors[nth].copies.take_calls(self.now) {
                    let to = node.0 as usize - 1;
                    if frozen != Some(to) {
                        let answer =
                            self.directors[to].copies.handle_parts(sender, &parts, self.now);
                        self.directors[nth].copies.handle_outcome(
                            node,
                            Outcome::Answered(answer),
                            self.now,
                        );
                    }
                }
            }
        }
    }
}
