//! `leasehold ipvs`: prints the kernel's IPVS table in the layout of `ipvsadm`.

use leasehold_daemon::support::out;
use leasehold_proto::control::KernelTableRequest;
use serde_json::Value;

use crate::args::{Ipvs, Numbers};
use crate::support::client::Target;

pub(crate) fn ipvs(target: &Target, args: &Ipvs) -> anyhow::Result<()> {
    let request = KernelTableRequest {};
    let answer = target.ask(async |mut client| client.kernel_table(request).await)?;
    if args.json {
        return out::data(&answer.json);
    }
    let table: Value = serde_json::from_str(&answer.json)?;
    out::data(&text(&table, args.numbers()))
}

fn text(table: &Value, numbers: Numbers) -> String {
    let version = str_or_dash(&table["version"]);
    let size = &table["connection_table_size"];
    let (of_service, of_server) = match numbers {
        Numbers::Connections => {
            ("Scheduler Flags", "           Forward Weight ActiveConn InActConn")
        }
        Numbers::Totals => ("              Conns   InPkts  OutPkts  InBytes OutBytes", ""),
        Numbers::Rates => ("                CPS    InPPS   OutPPS    InBPS   OutBPS", ""),
    };
    let mut text = format!("IP Virtual Server version {version} (size={size})\n");
    text += &format!("Prot LocalAddress:Port {of_service}\n  -> RemoteAddress:Port{of_server}\n");
    for service in sorted(&table["services"]) {
        let protocol = prot(service);
        let address = str_or_dash(&service["address"]);
        text += &match stats(service, numbers) {
            Some(stats) => format!("{protocol}  {address:<27}{stats}\n"),
            None => format!("{protocol}  {address} {}\n", options(service)),
        };
        for server in sorted(&service["real_servers"]) {
            let [address, forward] = ["address", "forward"].map(|key| str_or_dash(&server[key]));
            let [weight, active, inactive] =
                ["weight", "active", "inactive"].map(|key| server[key].to_string());
            text += &match stats(server, numbers) {
                Some(stats) => format!("  -> {address:<27}{stats}\n"),
                None => {
                    format!("  -> {address:<28} {forward:<7} {weight:<6} {active:<10} {inactive}\n")
                }
            };
        }
    }
    text
}

fn sorted(list: &Value) -> Vec<&Value> {
    let mut items: Vec<_> = list.as_array().into_iter().flatten().collect();
    items.sort_by_key(|item| (str_or_dash(&item["protocol"]), str_or_dash(&item["address"])));
    items
}

fn prot(service: &Value) -> String {
    match service["protocol"].as_str() {
        Some("fwmark") => "FWM".to_owned(),
        Some(other) => other.to_uppercase(),
        None => "-".to_owned(),
    }
}

fn options(service: &Value) -> String {
    let mut words = vec![str_or_dash(&service["scheduler"])];
    if service["family"] == "inet6" && service["protocol"] == "fwmark" {
        words.insert(0, "IPv6".to_owned());
    }
    let flags: Vec<_> =
        service["flags"].as_array().into_iter().flatten().map(str_or_dash).collect();
    let (ops, flags): (Vec<_>, Vec<_>) = flags.into_iter().partition(|flag| flag == "ops");
    if !flags.is_empty() {
        words.push(format!("({})", flags.join(",")));
    }
    if let Some(persistence) = service["persistence"].as_object() {
        words.push(format!("persistent {}", persistence["timeout_s"]));
        let prefix = persistence["prefix"].as_u64().unwrap_or_default();
        match service["family"].as_str() {
            Some("inet") if prefix != 32 => {
                let bits = u32::MAX.checked_shl(32 - u32::try_from(prefix).unwrap_or(32));
                let mask = std::net::Ipv4Addr::from_bits(bits.unwrap_or(0));
                words.push(format!("mask {mask}"));
            }
            Some("inet6") if prefix != 128 => words.push(format!("mask {prefix}")),
            Some(_) | None => {}
        }
        if let Some(engine) = persistence["engine"].as_str() {
            words.push(format!("pe {engine}"));
        }
    }
    words.extend(ops);
    words.join(" ")
}

fn stats(of: &Value, numbers: Numbers) -> Option<String> {
    let suffix = match numbers {
        Numbers::Connections => return None,
        Numbers::Totals => "",
        Numbers::Rates => "_per_s",
    };
    let names = ["connections", "in_packets", "out_packets", "in_bytes", "out_bytes"];
    let values = names.map(|name| of["stats"][format!("{name}{suffix}")].as_u64().unwrap_or(0));
    Some(values.map(|value| format!(" {:>8}", short(value))).concat())
}

/// Abbreviates a number to fit eight columns, as `ipvsadm` does.
fn short(number: u64) -> String {
    match number {
        0..=99_999_999 => number.to_string(),
        100_000_000..=99_999_999_999 => format!("{}K", number / 1000),
        100_000_000_000..=99_999_999_999_999 => format!("{}M", number / 1_000_000),
        _ => format!("{}G", number / 1_000_000_000),
    }
}

fn str_or_dash(value: &Value) -> String {
    value.as_str().unwrap_or("-").to_owned()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_table_has_the_layout_of_ipvsadm() {
        let real = |address: &str, active: u64| {
            json!({"address": address, "forward": "Tunnel", "weight": 1, "active": active,
                   "inactive": 4, "stats": {"connections": 7}})
        };
        let table = json!({
            "version": "1.2.1", "connection_table_size": 4096,
            "services": [{
                "protocol": "tcp", "address": "192.168.1.184:80", "family": "inet",
                "scheduler": "sh", "flags": ["flag-2", "ops"],
                "persistence": {"timeout_s": 50, "prefix": 24, "engine": null},
                "stats": {"connections": 123_456_789_u64},
                "real_servers": [real("192.168.56.183:80", 12), real("192.168.1.183:80", 0)],
            }],
        });
        assert_eq!(
            text(&table, Numbers::Connections),
            "\
IP Virtual Server version 1.2.1 (size=4096)
Prot LocalAddress:Port Scheduler Flags
  -> RemoteAddress:Port           Forward Weight ActiveConn InActConn
TCP  192.168.1.184:80 sh (flag-2) persistent 50 mask 255.255.255.0 ops
  -> 192.168.1.183:80             Tunnel  1      0          4
  -> 192.168.56.183:80            Tunnel  1      12         4
"
        );
        let totals = text(&table, Numbers::Totals);
        let line = "TCP  192.168.1.184:80             123456K        0        0        0        0";
        assert!(totals.contains(line), "{totals}");
    }
}
