//! Compares two configurations setting by setting, in their TOML form.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use leasehold_model::{Config, Global, RealServer, VirtualServer};
use leasehold_node_config::document;
use leasehold_node_config::redact::Redactor;
use toml::{Table, Value};

use super::{Change, Setting, What};

/// The sections that differ: `global` first, then each kind of section sorted by name.
#[must_use]
pub fn changes(before: &Config, after: &Config) -> Vec<Change> {
    compare(before, after, to_table)
}

/// Like [`changes`], but the result neither shows a value that may be secret, nor depends on one.
#[must_use]
pub fn public_changes(before: &Config, after: &Config) -> Vec<Change> {
    compare(before, after, |config| {
        let mut table = to_table(config);
        Redactor::default().table(&mut table);
        table
    })
}

fn compare(before: &Config, after: &Config, to_table: fn(&Config) -> Table) -> Vec<Change> {
    let (less, more) = differing(before, after);
    let mut all = Vec::new();
    let (old, new) = (to_table(&less), to_table(&more));
    let none = Table::new();
    let [was, is] = [&old, &new].map(|all| Some(table(all, "global", &none)));
    let global = change("global", "", was, is);
    if !global.settings.is_empty() {
        all.push(global);
    }
    for kind in
        ["instance", "sync_group", "script", "endpoint", "process", "file", "virtual_server_group"]
    {
        let sections = pairs(table(&old, kind, &none), table(&new, kind, &none));
        for (name, was, is) in sections.filter(|(_, was, is)| was != is) {
            all.push(change(
                kind,
                name,
                was.and_then(Value::as_table),
                is.and_then(Value::as_table),
            ));
        }
    }
    for (name, was, is) in
        pairs(servers(&less, &old), servers(&more, &new)).filter(is_written_differently)
    {
        let real_servers = real_servers(real(was, &none), real(is, &none));
        let [was, is] = [was, is].map(|side| Some(without(side?.1, "real_server")));
        all.push(Change {
            real_servers,
            ..change("virtual_server", &name, was.as_ref(), is.as_ref())
        });
    }
    all
}

/// Returns both configurations with their equal sections removed. After a small change to a large
/// configuration, little is then left to serialize.
fn differing(before: &Config, after: &Config) -> (Config, Config) {
    let servers = after.virtual_servers.since(&before.virtual_servers);
    let servers: Vec<_> = servers.map(|difference| difference.key).collect();
    let of = |config: &Config, other: &Config| Config {
        global: if config.global == other.global {
            Global::default()
        } else {
            config.global.clone()
        },
        instances: differing_entries(&config.instances, &other.instances),
        sync_groups: differing_entries(&config.sync_groups, &other.sync_groups),
        scripts: differing_entries(&config.scripts, &other.scripts),
        endpoints: differing_entries(&config.endpoints, &other.endpoints),
        processes: differing_entries(&config.processes, &other.processes),
        files: differing_entries(&config.files, &other.files),
        groups: differing_entries(&config.groups, &other.groups),
        virtual_servers: config.virtual_servers.only(&servers),
    };
    (of(before, after), of(after, before))
}

fn differing_entries<T: Clone + PartialEq>(
    own: &BTreeMap<String, T>,
    other: &BTreeMap<String, T>,
) -> BTreeMap<String, T> {
    let differs = |(name, value): &(&String, &T)| other.get(*name) != Some(*value);
    own.iter().filter(differs).map(|(name, value)| (name.clone(), value.clone())).collect()
}

fn to_table(config: &Config) -> Table {
    document::to_toml(config).parse().expect("what is written is TOML: a property test reads it")
}

fn table<'a>(of: &'a Table, key: &str, none: &'a Table) -> &'a Table {
    of.get(key).and_then(Value::as_table).unwrap_or(none)
}

/// The keys of both sides in sorted order, each with its old and its new value.
fn pairs<K: Ord, V, M: IntoIterator<Item = (K, V)>>(
    old: M,
    new: M,
) -> impl Iterator<Item = (K, Option<V>, Option<V>)> {
    let mut all = BTreeMap::<K, (Option<V>, Option<V>)>::new();
    old.into_iter().for_each(|(key, was)| all.entry(key).or_default().0 = Some(was));
    new.into_iter().for_each(|(key, is)| all.entry(key).or_default().1 = Some(is));
    all.into_iter().map(|(key, (was, is))| (key, was, is))
}

fn change(kind: &str, name: &str, was: Option<&Table>, is: Option<&Table>) -> Change {
    let what = match (was, is) {
        (None, _) => What::Added,
        (Some(_), None) => What::Removed,
        (Some(_), Some(_)) => What::Changed,
    };
    let mut settings = Vec::new();
    let none = Table::new();
    collect(&mut settings, "", was.unwrap_or(&none), is.unwrap_or(&none));
    Change { kind: kind.to_owned(), name: name.to_owned(), what, settings, real_servers: vec![] }
}

/// Pairs each virtual server with its TOML table; the writer keeps them in the same order.
fn servers<'a>(
    config: &'a Config,
    written: &'a Table,
) -> BTreeMap<String, (&'a VirtualServer, &'a Table)> {
    let tables = written.get("virtual_server").and_then(Value::as_array).into_iter().flatten();
    let tables = tables.filter_map(Value::as_table);
    let named = config.virtual_servers.iter().zip(tables);
    named.map(|(server, table)| (server.name(), (server, table))).collect()
}

type RealServers<'a> = BTreeMap<SocketAddr, (&'a RealServer, &'a Table)>;

fn real<'a>(of: Option<(&'a VirtualServer, &'a Table)>, none: &'a Table) -> RealServers<'a> {
    let Some((server, table)) = of else { return BTreeMap::new() };
    let tables = table.get("real_server").and_then(Value::as_array);
    let mut tables = tables.into_iter().flatten().filter_map(Value::as_table);
    let each = server.real_servers.iter();
    each.map(|real| (real.address, (real, tables.next().unwrap_or(none)))).collect()
}

fn real_servers(old: RealServers<'_>, new: RealServers<'_>) -> Vec<Change> {
    let all = pairs(old, new).filter(is_written_differently).map(|(address, was, is)| {
        let [was, is] = [was, is].map(|side| Some(without(side?.1, "address")));
        change("real_server", &address.to_string(), was.as_ref(), is.as_ref())
    });
    all.collect()
}

/// One side of a comparison: an item and its TOML form, if that side has the item.
type Side<'a, T> = Option<(&'a T, &'a Table)>;

fn is_written_differently<K, T>((_, was, is): &(K, Side<'_, T>, Side<'_, T>)) -> bool {
    was.map(|(_, table)| table) != is.map(|(_, table)| table)
}

fn without(table: &Table, key: &str) -> Table {
    let mut table = table.clone();
    table.remove(key);
    table
}

/// Appends the differing keys in sorted order, recursing into tables.
fn collect(all: &mut Vec<Setting>, within: &str, old: &Table, new: &Table) {
    for (key, was, is) in pairs(old, new).filter(|(_, was, is)| was != is) {
        let name = if within.is_empty() { key.clone() } else { format!("{within}.{key}") };
        let none = Table::new();
        match (was, is) {
            (Some(Value::Array(was)), Some(Value::Array(is))) => list(all, &name, was, is),
            (Some(Value::Array(was)), None) => list(all, &name, was, &[]),
            (None, Some(Value::Array(is))) => list(all, &name, &[], is),
            (Some(Value::Table(was)), Some(Value::Table(is))) => collect(all, &name, was, is),
            (Some(Value::Table(was)), None) if !was.is_empty() => collect(all, &name, was, &none),
            (None, Some(Value::Table(is))) if !is.is_empty() => collect(all, &name, &none, is),
            (was, is) => all.push(Setting { name, before: was.map(show), after: is.map(show) }),
        }
    }
}

/// Reports each added and removed item, or the whole list if the remaining items were reordered.
fn list(all: &mut Vec<Setting>, name: &str, was: &[Value], is: &[Value]) {
    let gone = was.iter().filter(|item| !is.contains(item));
    let came = is.iter().filter(|item| !was.contains(item));
    let stayed = was.iter().filter(|item| is.contains(item));
    let name = || name.to_owned();
    if !stayed.eq(is.iter().filter(|item| was.contains(item))) {
        let whole = |of: &[Value]| Some(show(&Value::Array(of.to_vec())));
        all.push(Setting { name: name(), before: whole(was), after: whole(is) });
        return;
    }
    all.extend(gone.map(|item| Setting { name: name(), before: Some(show(item)), after: None }));
    all.extend(came.map(|item| Setting { name: name(), before: None, after: Some(show(item)) }));
}

/// Formats a value on one line; strings have no quotes.
fn show(value: &Value) -> String {
    match value {
        Value::String(text) => text.escape_debug().to_string(),
        Value::Integer(number) => number.to_string(),
        Value::Float(number) => number.to_string(),
        Value::Boolean(truth) => truth.to_string(),
        Value::Datetime(time) => time.to_string(),
        Value::Array(items) => {
            format!("[{}]", items.iter().map(show).collect::<Vec<_>>().join(", "))
        }
        Value::Table(table) if table.contains_key("address") && table.contains_key("prefix") => {
            address(table)
        }
        // A key of `auth_hmac`.
        Value::Table(table) if table.contains_key("id") && table.contains_key("value") => {
            format!("key {}", show(&table["id"]))
        }
        Value::Table(table) => {
            let items = table.iter().map(|(key, value)| format!("{key} = {}", show(value)));
            format!("{{ {} }}", items.collect::<Vec<_>>().join(", "))
        }
    }
}

/// Formats a VIP as `192.0.2.1/24 dev eth1`.
fn address(table: &Table) -> String {
    let of = |key: &str| table.get(key).map(show).unwrap_or_default();
    let more = table.iter().filter(|(key, _)| !["address", "prefix"].contains(&key.as_str()));
    let more: String = more.map(|(key, value)| format!(" {key} {}", show(value))).collect();
    format!("{}/{}{more}", of("address"), of("prefix"))
}
