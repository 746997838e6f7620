//! Tests of the edits that concern `source_nat`.

use leasehold_model::SourceNat;

use super::*;

const SET: &str = "vs set 192.168.1.100:80";

fn with_second_vip() -> Config {
    edited(&config(BASE), "instance set VI_1 virtual_ipaddress+=192.168.1.101/24").config
}

#[test]
fn each_form_can_be_set() {
    let list = |all: &[&str]| SourceNat::Vips(all.iter().map(|it| it.parse().unwrap()).collect());
    let mut config = with_second_vip();
    for (assignment, form) in [
        ("=true", SourceNat::Masquerade),
        ("=VIP", SourceNat::OwnVip),
        ("=192.168.1.101", list(&["192.168.1.101"])),
        ("+=192.168.1.100", list(&["192.168.1.101", "192.168.1.100"])),
        ("-=192.168.1.101", list(&["192.168.1.100"])),
        ("=192.168.1.100,192.168.1.101", list(&["192.168.1.100", "192.168.1.101"])),
        ("=off", SourceNat::Off),
    ] {
        config = edited(&config, &format!("{SET} source_nat{assignment}")).config;
        assert_eq!(config.virtual_servers[0].source_nat, form, "{assignment}");
    }
}

#[test]
fn a_source_cannot_be_taken_from_its_service() {
    let listed = edited(&with_second_vip(), &format!("{SET} source_nat=192.168.1.101")).config;
    let own = edited(&listed, &format!("{SET} source_nat=vip")).config;
    for (before, line, why) in [
        (
            &listed,
            "instance set VI_1 virtual_ipaddress-=192.168.1.101",
            "not a VIP of instance VI_1",
        ),
        (&listed, &format!("{SET} source_nat-=192.168.1.101"), "source_nat is an empty list"),
        (&own, "instance set VI_1 virtual_ipaddress-=192.168.1.100", "source_nat can't use a VIP"),
    ] {
        let refusal = refused(before, line);
        assert!(refusal.contains(why), "{line}: {refusal}");
    }
}
