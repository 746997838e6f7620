//! What one of our nftables tables holds, and the scripts for `nft` that write or change it.
//!
//! An operator may save `nft list ruleset`, and load that file on top of our tables much later. If any
//! of it clashed with them, the whole file would fail, and the host would have no firewall. So no
//! table has a named map, and a name always stands for the same kind of set or chain.

use std::collections::{BTreeMap, BTreeSet};

/// The contents of a table of the family `inet`, or a part of them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Contents {
    /// The body of each set and each other object, by its kind and name.
    objects: BTreeMap<(&'static str, String), String>,
    chains: BTreeMap<String, Chain>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Chain {
    /// The type, hook and priority of a base chain.
    hook: Option<String>,
    rules: Vec<String>,
}

/// Turns one part of a table into another. It touches only the chains that differ, so the others keep
/// their counters and their turn in the round robin, and objects keep their state. Two objects of one
/// name may differ only in their elements.
#[derive(Debug)]
pub struct Change {
    before: Contents,
    pub after: Contents,
}

impl Contents {
    pub(crate) fn add_object(&mut self, kind: &'static str, name: &str, body: String) {
        self.objects.insert((kind, name.to_owned()), body);
    }

    pub(crate) fn add_chain(&mut self, name: &str, rules: Vec<String>) {
        self.chains.insert(name.to_owned(), Chain { hook: None, rules });
    }

    /// `hook` is what follows `type`, such as `nat hook output priority -100`.
    pub(crate) fn add_base_chain(&mut self, name: &str, hook: &str, rules: Vec<String>) {
        self.chains.insert(name.to_owned(), Chain { hook: Some(hook.to_owned()), rules });
    }

    pub(super) fn append(&mut self, other: Self) {
        self.objects.extend(other.objects);
        self.chains.extend(other.chains);
    }

    pub(super) fn without_objects(self) -> Self {
        Self { objects: BTreeMap::new(), ..self }
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.chains.is_empty()
    }

    pub fn chains(&self) -> impl Iterator<Item = &String> {
        self.chains.keys()
    }

    pub fn base_chains(&self) -> impl Iterator<Item = &String> {
        self.chains.iter().filter(|(_, chain)| chain.hook.is_some()).map(|(name, _)| name)
    }

    /// The number of rules of each chain that has any.
    pub fn rule_counts(&self) -> impl Iterator<Item = (&str, usize)> {
        let counts = self.chains.iter().map(|(name, chain)| (name.as_str(), chain.rules.len()));
        counts.filter(|(_, count)| *count > 0)
    }

    /// One transaction that replaces the `table`, whether or not it exists.
    #[must_use]
    pub fn script(&self, table: &str) -> String {
        format!("add table inet {table}\ndelete table inet {table}\n{}", self.new_table(table))
    }

    /// One transaction that adds a `table` which does not exist.
    #[must_use]
    pub fn new_table(&self, table: &str) -> String {
        self.block(table, |_| true)
    }

    /// An older `nft` knows only the objects that are declared here. One that exists stays as it is.
    fn block(&self, table: &str, has_chain: impl Fn(&str) -> bool) -> String {
        let objects = self
            .objects
            .iter()
            .map(|((kind, name), body)| format!("{kind} {name} {{\n{body}\n}}\n"));
        let chains = self.chains.iter().filter(|(name, _)| has_chain(name)).map(|(name, chain)| {
            let hook = chain.hook.as_ref().map(|hook| format!("type {hook};\n"));
            format!("chain {name} {{\n{}{}\n}}\n", hook.unwrap_or_default(), chain.rules.join("\n"))
        });
        format!("table inet {table} {{\n{}}}\n", String::from_iter(objects.chain(chains)))
    }
}

impl Change {
    #[must_use]
    pub fn new(before: Contents, after: Contents) -> Self {
        Self { before, after }
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.before == self.after
    }

    /// The chains that are added, changed or removed, each with the number of rules that it then has.
    #[must_use]
    pub fn chains(&self) -> BTreeMap<&str, usize> {
        let Self { before, after } = self;
        let names = BTreeSet::from_iter(before.chains.keys().chain(after.chains.keys()));
        let rules = |name| after.chains.get(name).map_or(0, |chain| chain.rules.len());
        let changed = names.into_iter().filter(|name| self.touches(name));
        changed.map(|name| (name.as_str(), rules(name))).collect()
    }

    /// One transaction.
    #[must_use]
    pub fn script(&self, table: &str) -> String {
        let Self { before, after } = self;
        let command = |verb, kind, name| format!("{verb} {kind} inet {table} {name}\n");
        let touched = || before.chains.keys().filter(|name| self.touches(name));
        let removed_chains = touched().filter(|name| !after.chains.contains_key(*name));
        let removed_objects = before.objects.keys().filter(|id| !after.objects.contains_key(*id));
        let mut text = String::from_iter(touched().map(|name| command("flush", "chain", name)));
        let differs =
            |(id, body): &(_, &String)| after.objects.get(*id).is_some_and(|new| new != *body);
        let refilled = before.objects.iter().filter(differs);
        text.extend(refilled.map(|((kind, name), _)| command("flush", kind, name)));
        text += &after.block(table, |name| self.touches(name));
        text.extend(removed_chains.map(|name| command("delete", "chain", name)));
        text.extend(removed_objects.map(|(kind, name)| command("delete", kind, name)));
        text
    }

    fn touches(&self, chain: &str) -> bool {
        self.before.chains.get(chain) != self.after.chains.get(chain)
    }
}
