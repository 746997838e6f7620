//! Fuzzes the way of an advert from the socket to its instance.
//!
//! An input is a [`Kind`], an IPv6 hop limit, and the packet.

use std::net::Ipv6Addr;
use std::time::Duration;

use leasehold_model::{AuthHmac, HmacKey};
use leasehold_random::fuzz;

use super::super::checksum::Sum;
use super::super::signature::TRAILER;
use super::super::{
    Advert, Auth, Authenticator, DecodeOptions, Envelope, Expected, GROUP6, PROTOCOL_AH, Received,
    Validation, VrrpVersion, ah, decode, encode, validate,
};
use super::{advert, envelope, expected, sent};

const SECRET: [u8; 8] = *b"secret\0\0";
const SOURCE6: Ipv6Addr = Ipv6Addr::new(0xfe80, 0, 0, 0, 0, 0, 0, 1);
const NOW: Duration = Duration::from_secs(1_800_000_000);

type Kind = u8;
const IPV4: Kind = 4;
const IPV4_WITHOUT_PSEUDO_HEADER: Kind = 5;
const IPV6: Kind = 6;

fn received(input: &[u8]) -> Option<Received> {
    match input {
        [IPV6, hops, packet @ ..] => Some(Received::ipv6(SOURCE6, GROUP6, *hops, packet.to_vec())),
        _ => Received::ipv4(input.get(2..)?.to_vec()).ok(),
    }
}

fn authenticator() -> Authenticator {
    let keys = vec![HmacKey { id: 7, value: "Z".repeat(32) }];
    Authenticator::new(AuthHmac { keys, active_key: 7, ..AuthHmac::default() }, 1000)
}

/// An advert of every version, family, audience and authentication.
fn adverts() -> Vec<(Advert, Envelope)> {
    let group = envelope("192.0.2.1", "224.0.0.18");
    let peer = envelope("192.0.2.1", "192.0.2.2");
    let group6 = envelope("fe80::1", "ff02::12");
    let v2 = |auth| advert(VrrpVersion::V2, auth, &["192.0.2.100", "192.0.2.101"]);
    let v3 = |auth| advert(VrrpVersion::V3, auth, &["192.0.2.100", "192.0.2.101"]);
    let v6 = |auth| advert(VrrpVersion::V3, auth, &["fe80::100", "2001:db8::100"]);
    let ah = Auth::Ah { key: SECRET, sequence: 11 };
    let signed = Auth::Signed(authenticator().sign(NOW).unwrap());
    vec![
        (v2(Auth::None), group),
        (v2(Auth::Pass(SECRET)), group),
        (v2(ah), group),
        (v2(ah), peer),
        (v2(signed), group),
        (v3(Auth::None), group),
        (v3(Auth::None), Envelope { checksum_as_v2: true, ..group }),
        (v3(Auth::None), peer),
        (v3(signed), group),
        (v6(Auth::None), group6),
        (v6(signed), group6),
    ]
}

/// Corrects the IP length, the signature, the checksum and the authentication header, as far as the
/// packet has them.
fn repair(input: &mut [u8]) -> Option<()> {
    let kind = *input.first()?;
    if kind != IPV6 {
        let total = u16::try_from(input.get(2..)?.len()).ok()?;
        input.get_mut(4..6)?.copy_from_slice(&total.to_be_bytes());
    }
    let before = received(input)?;
    let packet = &mut input[2..];
    let ip_length = if kind == IPV6 { 0 } else { usize::from(packet[0] & 0xf) * 4 };
    let has_ah = kind != IPV6 && packet[9] == PROTOCOL_AH;
    let (ip, rest) = packet.split_at_mut(ip_length);
    let (header, vrrp) = rest.split_at_mut_checked(if has_ah { ah::HEADER } else { 0 })?;
    let mut summed = vrrp.len();
    if let Some((advert, _)) = before.split_trailer() {
        let trailer = authenticator().sign(NOW)?.trailer(before.source(), advert);
        vrrp[advert.len()..].copy_from_slice(&trailer);
        summed -= if kind == IPV6 { 0 } else { TRAILER };
    }
    vrrp.get_mut(6..8)?.fill(0);
    let sum = match vrrp[0] >> 4 == 2 || kind == IPV4_WITHOUT_PSEUDO_HEADER {
        true => Sum::default(),
        false => Sum::pseudo_header(before.source(), before.destination(), summed),
    };
    let sum = sum.add(&vrrp[..summed]).finish();
    vrrp[6..8].copy_from_slice(&sum.to_be_bytes());
    if has_ah {
        let value = ah::value(SECRET, ip, header, vrrp);
        header[ah::HEADER - ah::VALUE..].copy_from_slice(&value);
    }
    Some(())
}

fn accepts(instance: &Expected, packet: &Received) -> bool {
    let Validation::Advert { advert, source, .. } = validate(instance, packet) else {
        return false;
    };
    assert_eq!(source, packet.source());
    assert_eq!((advert.version, advert.vrid), (instance.version, instance.vrid));
    assert_eq!(packet.vrid(), Some(advert.vrid));
    let checksum_as_v2 = instance.checksum_as_v2;
    let options = DecodeOptions { key: Some(SECRET), checksum_as_v2 };
    assert_eq!(decode(packet, options).as_ref(), Ok(&advert));
    let destination = packet.destination();
    let envelope = Envelope { source, destination, ttl: packet.ttl(), id: 1, checksum_as_v2 };
    let again = sent(&advert, &envelope);
    assert!(again.bytes().len() <= packet.bytes().len());
    assert_eq!(decode(&again, options), Ok(advert));
    true
}

#[test]
fn fuzzed_adverts_are_dropped_or_encode_to_the_same_advert() {
    let mut valid = Vec::new();
    let mut instances = Vec::new();
    for (advert, envelope) in adverts() {
        let ipv4 = if envelope.checksum_as_v2 { IPV4_WITHOUT_PSEUDO_HEADER } else { IPV4 };
        let kind = if envelope.source.is_ipv6() { IPV6 } else { ipv4 };
        valid.push([vec![kind, 255], encode(&advert, &envelope).unwrap()].concat());
        if !matches!(advert.auth, Auth::Signed(_)) {
            instances.push(expected(&advert, &envelope));
        }
    }
    let check = |input: &[u8]| {
        let Some(mut packet) = received(input) else { return false };
        let mut receiver = authenticator();
        if receiver.accepts(&packet, NOW) {
            assert!(!receiver.accepts(&packet, NOW), "a replay");
            packet = packet.with_signature_accepted();
        }
        instances.iter().filter(|instance| accepts(instance, &packet)).count() > 0
    };
    fuzz::run(&valid, |input| _ = repair(input), check);
}
