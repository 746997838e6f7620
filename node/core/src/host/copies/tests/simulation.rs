//! Random traffic, moves and restarts, while calls fail, come late or come twice, and logs lag.

use leasehold_random::Random;

use super::*;

/// A call on its way, with whether its caller still waits for it.
struct Call {
    from: usize,
    to: usize,
    parts: Vec<Part>,
    is_awaited: bool,
}

struct Run {
    site: Site,
    random: Random,
    calls: Vec<Call>,
    /// The connections whose clients have not closed them.
    open: BTreeMap<Id, Record>,
    opened: u32,
}

impl Run {
    fn step(&mut self) {
        let nth = self.random.below(NODES.len());
        let holder = self.site.holder();
        self.site.now = self.site.now.after(Duration::from_millis(self.random.in_range(0, 20)));
        match self.random.below(10) {
            // A holder's VIP is bound only after it has applied its lease.
            0..=2 if self.site.directors[holder].copies.open.contains_key(&GROUP) => self.traffic(),
            3 => self.site.apply(nth),
            4..=6 => self.deliver(),
            _ => {
                let director = &mut self.site.directors[nth];
                let now = self.site.now;
                director.work(now);
                director.copies.handle_tick(now);
                self.calls.extend(director.copies.take_calls(now).into_iter().map(
                    |(node, parts)| Call {
                        from: nth,
                        to: node.0 as usize - 1,
                        parts,
                        is_awaited: true,
                    },
                ));
            }
        }
    }

    fn traffic(&mut self) {
        if self.open.is_empty() || self.random.chance(60) {
            self.opened += 1;
            let record = connection(self.opened);
            self.site.event(record.with_state(RecordState::Opening));
            self.site.event(record);
            self.open.insert(record.id(), record);
            return;
        }
        // The hold keeps a connection from closing before its entry is written.
        let id = *self.open.keys().nth(self.random.below(self.open.len())).unwrap();
        let holder = &self.site.directors[self.site.holder()];
        if !holder.copies.is_restoring() && holder.kernel.contains_key(&id) {
            let record = self.open.remove(&id).unwrap();
            self.site.event(record.with_state(RecordState::Closed));
        }
    }

    fn deliver(&mut self) {
        if self.calls.is_empty() {
            return;
        }
        let call = self.calls.swap_remove(self.random.below(self.calls.len()));
        let directors = &mut self.site.directors;
        let now = self.site.now;
        let answer = self
            .random
            .chance(90)
            .then(|| directors[call.to].copies.handle_parts(NODES[call.from], &call.parts, now));
        let outcome =
            answer.filter(|_| self.random.chance(90)).map_or(Outcome::Failed, Outcome::Answered);
        if call.is_awaited {
            directors[call.from].copies.handle_outcome(NODES[call.to], outcome, now);
        }
        if self.random.chance(20) {
            self.calls.push(Call { is_awaited: false, ..call });
        }
    }

    /// Runs until the `next` holder has everything, as a planned move does.
    fn wait_for_copy(&mut self, next: usize) {
        for _ in 0..100_000 {
            let holder = &self.site.directors[self.site.holder()].copies;
            let now = self.site.now;
            let incarnation = self.site.state.members[&NODES[next]].incarnation;
            let standby =
                holder.standbys.get(&NODES[next]).filter(|it| it.incarnation == incarnation);
            if standby.is_some_and(|it| !it.is_behind(now))
                && holder.is_delivered(GROUP, now)
                && !holder.is_restoring()
            {
                return;
            }
            self.step();
        }
        panic!("the copy never became current");
    }
}

#[test]
fn planned_moves_keep_every_connection_and_the_copies_end_up_equal() {
    for seed in 0..40 {
        let random = Random::new(seed);
        let mut run =
            Run { site: Site::new(), random, calls: Vec::new(), open: BTreeMap::new(), opened: 0 };
        for _ in 0..8 {
            (0..200).for_each(|_| run.step());
            let next = (run.site.holder() + 1 + run.random.below(2)) % NODES.len();
            if run.random.chance(30) {
                run.site.restart(next);
                run.calls.iter_mut().for_each(|call| call.is_awaited &= call.from != next);
            }
            run.wait_for_copy(next);
            let former = run.site.holder();
            run.site.commit_grant(next);
            run.site.apply(former);
            run.site.apply(next);
            while run.site.directors[next].copies.is_restoring() {
                run.site.directors[next].work(run.site.now);
            }
            let kernel = &run.site.directors[next].kernel;
            assert!(
                run.open.iter().all(|(id, record)| kernel.get(id) == Some(record)),
                "seed {seed}"
            );
        }
        while !run.calls.is_empty() {
            run.deliver();
        }
        (0..NODES.len()).for_each(|nth| run.site.apply(nth));
        run.site.run(3000);
        let held = run.site.directors[run.site.holder()].records();
        assert!(
            run.open.len() > 20 && run.open.values().all(|it| held.contains(it)),
            "seed {seed}"
        );
        for director in &run.site.directors {
            assert_eq!((director.records(), director.told.len()), (held.clone(), 0), "seed {seed}");
        }
    }
}
