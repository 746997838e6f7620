//! The configuration under test. It holds a number, which every change replaces. It also holds the
//! settings that the `churn` fault changes.
//!
//! The number is encoded as the VIP of an instance. No host has that instance's interface, so the
//! VIP is never bound. Every change writes a unique number.

use std::collections::VecDeque;
use std::net::Ipv4Addr;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use leasehold_lab::LabError;
use toml::{Table, Value};

/// The instance that holds the number.
const REGISTER: &str = "register";

/// The instance that [`Change::Check`] adds.
pub const CHECKED: &str = "checked";

/// The key under which each ballast virtual server repeats the document's number.
const ECHO: &str = "virtualhost";

/// The IPv4 address that encodes the number 0.
const BASE: u32 = 0x0a00_0000;

/// The queue's capacity. A run never requests this many changes at a time.
const ORDERS_MAX: usize = 16;

/// The instances, directors and VIP that a [`Change`] refers to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Layout {
    pub instances: Vec<String>,
    pub directors: Vec<String>,
    /// The wandering VIP. Configuration changes move this VIP between instances.
    pub wanderer: String,
}

/// One change of the configuration, expressed as the desired state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Change {
    Priority {
        instance: usize,
        director: usize,
        priority: u8,
    },
    /// Moves the wandering VIP to this instance, or removes it.
    Wander {
        to: Option<usize>,
    },
    /// Moves the wandering VIP to a new instance, which tracks port 80 and has a client check of it.
    /// The next `Wander` removes that instance.
    Check {
        /// The directors, by falling priority.
        order: Vec<usize>,
    },
}

/// The configuration as a TOML table, with accessors for the parts that the tests use.
#[derive(Clone, Debug)]
pub struct Document(Table);

impl Document {
    /// # Errors
    /// If `text` is not valid TOML.
    pub fn parse(text: &str) -> Result<Document, LabError> {
        let table = text.parse::<Table>();
        table.map(Document).map_err(|error| {
            LabError::Argument(format!("parsing the exported configuration: {error}"))
        })
    }

    /// A virtual server that only adds size, and is never installed in a kernel. Its `virtualhost`
    /// repeats the document's number.
    #[must_use]
    pub fn ballast(port: u16) -> String {
        format!(
            "[[virtual_server]]\naddress = \"192.0.2.1:{port}\"\ninstance = \"{REGISTER}\"\n\
             lb_algo = \"rr\"\n{ECHO} = \"0\"\nreal_server = [{{ address = \"192.0.2.2:80\" }}]\n"
        )
    }

    /// The document's number; 0 if it has none. A mix of two documents gives `u32::MAX`, which no
    /// client writes.
    #[must_use]
    pub fn value(&self) -> u64 {
        let address = self.instance(REGISTER).and_then(|table| table.get("virtual_ipaddress"));
        let address = address.and_then(Value::as_array).and_then(|all| all.first());
        let address = address.and_then(|entry| match entry {
            Value::String(text) => text.split('/').next()?.parse::<Ipv4Addr>().ok(),
            Value::Table(table) => {
                table.get("address")?.as_str()?.split('/').next()?.parse::<Ipv4Addr>().ok()
            }
            Value::Integer(_)
            | Value::Float(_)
            | Value::Boolean(_)
            | Value::Datetime(_)
            | Value::Array(_) => None,
        });
        let in_file = || self.0.get("file")?.get(REGISTER)?.get("file")?.as_str();
        let address = address.or_else(|| in_file()?.strip_prefix('/')?.parse().ok());
        let value = address.map_or(0, |address| u32::from(address).wrapping_sub(BASE));
        let mut echoes = self.virtual_servers().filter_map(|server| server.get(ECHO)?.as_str());
        u64::from(if echoes.all(|echo| echo.parse() == Ok(value)) { value } else { u32::MAX })
    }

    /// Replaces the document's number. Its instance is never served, so the cluster promises no
    /// margin. Beside [`CHECKED`], an unused file therefore has the number, unless ballast needs the instance.
    #[must_use]
    pub fn with_value(mut self, value: u64) -> Document {
        let number = BASE.wrapping_add(u32::try_from(value & 0x00ff_ffff).unwrap_or(0));
        self.0.remove("file");
        if self.instance(CHECKED).is_some() && !self.has_ballast() {
            let path = format!("/{}", Ipv4Addr::from(number));
            self.0.extend(toml::toml! { file = { register = { file = path } } });
            self.instances_mut().remove(REGISTER);
            return self;
        }
        let mut register = Table::new();
        register.insert("virtual_router_id".to_owned(), Value::Integer(250));
        register.insert("interface".to_owned(), Value::String("none".to_owned()));
        let address = Value::String(Ipv4Addr::from(number).to_string());
        register.insert("virtual_ipaddress".to_owned(), Value::Array(vec![address]));
        self.instances_mut().insert(REGISTER.to_owned(), Value::Table(register));
        let servers = self.0.get_mut("virtual_server").and_then(Value::as_array_mut);
        for echo in servers.into_iter().flatten().filter_map(|server| server.get_mut(ECHO)) {
            *echo = Value::String((number - BASE).to_string());
        }
        self
    }

    #[must_use]
    pub fn has_ballast(&self) -> bool {
        self.virtual_servers().any(|server| server.get(ECHO).is_some())
    }

    /// Applies `change` to the document.
    #[must_use]
    pub fn with(mut self, change: &Change, layout: &Layout) -> Document {
        match change {
            Change::Priority { instance, director, priority } => {
                let name = &layout.instances[*instance];
                let director = layout.directors[*director].clone();
                let own = Value::Table(Table::from_iter([(
                    "priority".to_owned(),
                    Value::Integer(i64::from(*priority)),
                )]));
                if let Some(Value::Table(table)) = self.instances_mut().get_mut(name) {
                    let all = table.entry("director").or_insert_with(|| Value::Table(Table::new()));
                    if let Value::Table(all) = all {
                        all.insert(director, own);
                    }
                }
            }
            Change::Check { order } => return self.with_check(order, layout),
            Change::Wander { to } => {
                self.instances_mut().remove(CHECKED);
                self.0.remove("endpoint");
                for (nth, name) in layout.instances.iter().enumerate() {
                    let Some(Value::Table(table)) = self.instances_mut().get_mut(name) else {
                        continue;
                    };
                    let Some(Value::Array(all)) = table.get_mut("virtual_ipaddress") else {
                        continue;
                    };
                    all.retain(|address| !names(address, layout));
                    if *to == Some(nth) {
                        all.push(Value::String(layout.wanderer.clone()));
                    }
                }
            }
        }
        self
    }

    fn with_check(self, order: &[usize], layout: &Layout) -> Document {
        let mut document = self.with(&Change::Wander { to: None }, layout);
        let wanderer = layout.wanderer.as_str();
        let mut instance = toml::toml! {
            virtual_router_id = 53
            interface = "eth0"
            virtual_ipaddress = [wanderer]
            client_check = 80
            track_endpoint = { web = -20 }
        };
        let priorities = order.iter().rev().zip(100..).map(|(director, priority)| {
            (layout.directors[*director].clone(), toml::toml! { priority = priority }.into())
        });
        instance.insert("director".to_owned(), priorities.collect::<Table>().into());
        document.instances_mut().insert(CHECKED.to_owned(), instance.into());
        document.0.extend(toml::toml! { endpoint = { web = { url = "tcp://127.0.0.1:80" } } });
        document
    }

    /// Adds the virtual servers of `other`, in place of any with their addresses.
    pub(crate) fn with_virtual_servers_of(self, other: &Document) -> Document {
        let mut document = self.without_virtual_servers_of(other);
        if let Some(Value::Array(servers)) = document.0.get_mut("virtual_server") {
            servers.extend(other.virtual_servers().cloned());
        }
        document
    }

    pub(crate) fn without_virtual_servers_of(mut self, other: &Document) -> Document {
        if let Some(Value::Array(servers)) = self.0.get_mut("virtual_server") {
            servers.retain(|own| {
                other.virtual_servers().all(|server| server.get("address") != own.get("address"))
            });
        }
        self
    }

    fn virtual_servers(&self) -> impl Iterator<Item = &Value> {
        self.0.get("virtual_server").and_then(Value::as_array).into_iter().flatten()
    }

    /// The index of the instance that has the wandering VIP.
    #[cfg(test)]
    fn wanderer_is_in(&self, layout: &Layout) -> Option<usize> {
        layout.instances.iter().position(|name| {
            let all = self.instance(name).and_then(|table| table.get("virtual_ipaddress"));
            let mut all = all.and_then(Value::as_array).into_iter().flatten();
            all.any(|address| names(address, layout))
        })
    }

    #[must_use]
    pub fn text(&self) -> String {
        self.0.to_string()
    }

    fn instance(&self, name: &str) -> Option<&Table> {
        self.0.get("instance")?.as_table()?.get(name)?.as_table()
    }

    fn instances_mut(&mut self) -> &mut Table {
        let all = self.0.entry("instance").or_insert_with(|| Value::Table(Table::new()));
        if !all.is_table() {
            *all = Value::Table(Table::new());
        }
        all.as_table_mut().expect("the entry was just made a table")
    }
}

/// Whether `address` is the wandering VIP, in any form that a document allows.
fn names(address: &Value, layout: &Layout) -> bool {
    let bare = layout.wanderer.split('/').next().unwrap_or_default();
    address.to_string().split(['"', '/']).any(|part| part == bare)
}

/// Hands out a unique number for each write.
#[derive(Debug)]
pub struct Values(AtomicU64);

impl Values {
    #[must_use]
    pub fn after(last: u64) -> Values {
        Values(AtomicU64::new(last + 1))
    }

    pub fn fresh(&self) -> u64 {
        self.0.fetch_add(1, Ordering::Relaxed)
    }
}

/// Changes queued for a client to include in its next write. The changes are written one at a time
/// and in order, so that a retry never undoes a later change.
#[derive(Clone, Debug, Default)]
pub struct ChangeQueue(Arc<Mutex<Queue>>);

#[derive(Debug, Default)]
struct Queue {
    waiting: VecDeque<QueuedChange>,
    /// A client has taken a change and not yet finished it.
    is_out: bool,
}

/// A queued change, with a flag that is set once the change has been applied.
#[derive(Clone, Debug)]
pub struct QueuedChange {
    pub change: Change,
    done: Arc<AtomicBool>,
}

impl QueuedChange {
    #[must_use]
    pub fn is_done(&self) -> bool {
        self.done.load(Ordering::Relaxed)
    }
}

impl ChangeQueue {
    /// Queues a change. Returns `None` if the queue is full.
    #[must_use]
    pub fn push(&self, change: Change) -> Option<QueuedChange> {
        let order = QueuedChange { change, done: Arc::default() };
        let mut queue = self.queue();
        (queue.waiting.len() < ORDERS_MAX).then(|| {
            queue.waiting.push_back(order.clone());
            order
        })
    }

    /// Takes the first change. No other change can be taken until this one is [`done`](Self::done)
    /// or [`put_back`](Self::put_back).
    #[must_use]
    pub fn take(&self) -> Option<QueuedChange> {
        let mut queue = self.queue();
        if queue.is_out {
            return None;
        }
        let first = queue.waiting.pop_front();
        queue.is_out = first.is_some();
        first
    }

    pub fn done(&self, order: &QueuedChange) {
        order.done.store(true, Ordering::Relaxed);
        self.queue().is_out = false;
    }

    /// Puts a failed change back at the head of the queue.
    pub fn put_back(&self, order: QueuedChange) {
        let mut queue = self.queue();
        queue.waiting.push_front(order);
        queue.is_out = false;
    }

    fn queue(&self) -> MutexGuard<'_, Queue> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn layout() -> Layout {
        Layout {
            instances: vec!["VI_1".to_owned(), "VI_2".to_owned()],
            directors: vec!["ds1".to_owned(), "ds2".to_owned()],
            wanderer: "192.168.1.102/24".to_owned(),
        }
    }

    fn document() -> Document {
        Document::parse(
            "[instance.VI_1]\nvirtual_ipaddress = [\"192.168.1.100/24\", \"192.168.1.102/24\"]\n\
             [instance.VI_2]\nvirtual_ipaddress = [\"192.168.1.101/24\"]\n",
        )
        .expect("the sample is TOML")
    }

    #[test]
    fn a_revision_that_was_applied_in_part_has_a_number_that_nobody_wrote() -> Result<(), LabError>
    {
        let whole = Document::parse(&[1, 2].map(Document::ballast).concat())?.with_value(7);
        assert_eq!(whole.value(), 7);
        let torn = Document::parse(&whole.text().replacen("\"7\"", "\"6\"", 1))?;
        assert_eq!(torn.value(), u64::from(u32::MAX));
        Ok(())
    }

    #[test]
    fn a_number_is_written_replaced_and_read_back_also_from_text() {
        assert_eq!(document().value(), 0);
        let written = document().with_value(70_000).with_value(70_001);
        assert_eq!(
            Document::parse(&written.text()).map(|parsed| parsed.value()).ok(),
            Some(70_001)
        );
    }

    #[test]
    fn the_wanderer_is_in_one_instance_or_in_none() {
        let there = |to| document().with(&Change::Wander { to }, &layout());
        assert_eq!(document().wanderer_is_in(&layout()), Some(0));
        for to in [Some(0), Some(1), None] {
            assert_eq!(there(to).wanderer_is_in(&layout()), to);
            assert!(there(to).text().contains("192.168.1.100/24"));
        }
    }

    #[test]
    fn the_wandering_vip_is_recognized_in_every_form_and_no_other_address_is() {
        for form in [
            "\"192.168.1.102\"",
            "\"192.168.1.102/24\"",
            "{ address = \"192.168.1.102\", prefix = 24 }",
        ] {
            let text = format!("[instance.VI_1]\nvirtual_ipaddress = [{form}, \"1.2.3.4\"]\n");
            let document = Document::parse(&text).expect("the sample is TOML");
            let gone = document.clone().with(&Change::Wander { to: None }, &layout());
            assert_eq!(document.wanderer_is_in(&layout()), Some(0), "{form}");
            assert_eq!(gone.wanderer_is_in(&layout()), None, "{form}");
        }
        let other = "[instance.VI_1]\nvirtual_ipaddress = [\"192.168.1.10\"]\n";
        let other = Document::parse(other).expect("the sample is TOML");
        assert_eq!(other.wanderer_is_in(&layout()), None);
    }

    #[test]
    fn a_priority_change_is_set_for_one_director() {
        let change = Change::Priority { instance: 1, director: 0, priority: 7 };
        let text = document().with(&change, &layout()).with(&change, &layout()).text();
        assert!(text.contains("[instance.VI_2.director.ds1]\npriority = 7"), "{text}");
    }

    #[test]
    fn changes_are_taken_one_at_a_time_and_a_returned_change_is_next() {
        let orders = ChangeQueue::default();
        for to in [Some(0), Some(1)] {
            assert!(orders.push(Change::Wander { to }).is_some());
        }
        let first = orders.take().expect("a change was queued");
        assert!(orders.take().is_none(), "a second change must wait for the first");
        orders.put_back(first.clone());
        assert_eq!(orders.take().map(|order| order.change), Some(first.change.clone()));
        orders.done(&first);
        assert!(first.is_done());
        let second = orders.take().map(|order| order.change);
        assert_eq!(second, Some(Change::Wander { to: Some(1) }));
        for _ in 0..ORDERS_MAX {
            let _ = orders.push(Change::Wander { to: None });
        }
        assert!(orders.push(Change::Wander { to: None }).is_none());
    }
}
