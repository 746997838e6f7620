//! Validation of adverts: one packet for each drop reason, and packets that are accepted.

use super::super::VrrpVersion::{V2, V3};
use super::super::checksum::Sum;
use super::super::{Advert, Auth, Envelope, Expected, Reason, Received, Validation, validate};
use super::super::{DecodeOptions, Malformed, Sequence, decode, encode};
use super::{advert, arrived, envelope, expected, ip, sent};

const KEY: [u8; 8] = *b"12345678";
const VIP: &[&str] = &["192.0.2.100"];

fn group() -> Envelope {
    envelope("192.0.2.1", "224.0.0.18")
}

fn reason(result: &Validation) -> Option<Reason> {
    match result {
        Validation::Dropped(reason) => Some(*reason),
        Validation::Advert { note, .. } => *note,
    }
}

/// Validates `theirs` against the settings of `ours`. Returns the drop reason, if any.
fn validated(ours: &Advert, theirs: &Advert) -> Option<Reason> {
    reason(&validate(&expected(ours, &group()), &sent(theirs, &group())))
}

/// Encodes the advert, modifies it with `spoil`, and then fixes its length and checksum.
fn changed(ours: &Advert, spoil: impl FnOnce(&mut Vec<u8>)) -> Received {
    let mut bytes = encode(ours, &group()).unwrap();
    spoil(&mut bytes);
    let total = bytes.len() as u16;
    bytes[2..4].copy_from_slice(&total.to_be_bytes());
    arrived(with_checksum(bytes, 20), &group())
}

/// Recomputes the VRRP checksum, without the pseudo-header.
fn with_checksum(mut bytes: Vec<u8>, start: usize) -> Vec<u8> {
    bytes[start + 6..start + 8].copy_from_slice(&[0, 0]);
    let checksum = Sum::default().add(&bytes[start..]).finish();
    bytes[start + 6..start + 8].copy_from_slice(&checksum.to_be_bytes());
    bytes
}

/// Validates the advert after `spoil` has modified it, and returns the reason, if any.
fn validated_after(ours: &Advert, spoil: impl FnOnce(&mut Vec<u8>)) -> Option<Reason> {
    reason(&validate(&expected(ours, &group()), &changed(ours, spoil)))
}

#[test]
fn invalid_field_values_fail_to_decode() {
    let plain = DecodeOptions { key: None, checksum_as_v2: true };
    let two = advert(V2, Auth::None, VIP);
    let three = advert(V3, Auth::None, VIP);
    let read = |advert: &Advert, at: usize, value: u8| {
        decode(&changed(advert, |bytes| bytes[at] = value), plain)
    };
    assert_eq!(read(&two, 21, 0), Err(Malformed::BadVrid));
    assert_eq!(read(&two, 25, 0), Err(Malformed::BadInterval));
    assert_eq!(read(&three, 25, 0), Err(Malformed::BadInterval));
    assert_eq!(read(&two, 24, 9), Err(Malformed::BadAuthType(9)));
    // RFC 9568, 5.2.6: reserved bits are ignored.
    assert_eq!(read(&three, 24, 0xf0), Ok(three));

    // A version 2 advert over IPv6 is well-formed, but version 2 supports only IPv4.
    let bytes = encode(&two, &group()).unwrap();
    let six = envelope("fe80::1", "ff02::12");
    let mut bytes = bytes[20..].to_vec();
    bytes[3] = 0;
    bytes.truncate(8);
    let received = arrived(with_checksum(bytes, 0), &six);
    assert_eq!(decode(&received, plain), Err(Malformed::BadVersion(2)));

    // The IP header's total length is less than the packet's length.
    let mut bytes = encode(&two, &group()).unwrap();
    bytes[3] -= 4;
    assert_eq!(Received::ipv4(bytes), Err(Malformed::TrailingBytes(4)));
}

#[test]
fn a_foreign_advert_counts_with_any_priority() {
    for priority in [0, 1, 255] {
        let ours = advert(V2, Auth::None, VIP);
        let theirs = Advert { priority, ..ours.clone() };
        let result = validate(&expected(&ours, &group()), &sent(&theirs, &group()));
        let source = ip("192.0.2.1");
        assert_eq!(result, Validation::Advert { advert: theirs, source, note: None });
    }
}

#[test]
fn length_and_kind() {
    let ours = advert(V2, Auth::None, VIP);
    assert_eq!(validated_after(&ours, |_| {}), None);
    assert_eq!(validated_after(&ours, |bytes| bytes.truncate(39)), Some(Reason::Truncated));
    assert_eq!(validated_after(&ours, |bytes| bytes.push(0)), Some(Reason::TrailingBytes));
    let hmac = |bytes: &mut Vec<u8>| bytes.extend([&[1, 7][..], &[0; 26]].concat());
    assert_eq!(validated_after(&ours, hmac), Some(Reason::AuthHmac));
    assert_eq!(validated_after(&ours, |bytes| bytes.extend([0; 28])), Some(Reason::TrailingBytes));
    assert_eq!(validated_after(&ours, |bytes| bytes[20] = 0x22), Some(Reason::Type));
    assert_eq!(validated_after(&ours, |bytes| bytes[20] = 0x41), Some(Reason::Version));
    assert_eq!(validated_after(&ours, |bytes| bytes[21] = 0), Some(Reason::VridUnknown));
    assert_eq!(validated_after(&ours, |bytes| bytes[24] = 3), Some(Reason::AuthType));
    assert_eq!(validated_after(&ours, |bytes| bytes[25] = 0), Some(Reason::Interval));
}

#[test]
fn malformed_ip_headers_are_rejected() {
    let packet = encode(&advert(V2, Auth::None, VIP), &group()).unwrap();
    let with = |at: usize, value: u8| {
        let mut bytes = packet.clone();
        bytes[at] = value;
        Received::ipv4(bytes).map_err(Reason::from).unwrap_err()
    };
    assert_eq!(with(0, 0x65), Reason::IpHeader, "version 6");
    assert_eq!(with(0, 0x44), Reason::IpHeader, "a header of sixteen bytes");
    assert_eq!(with(0, 0x4f), Reason::Truncated, "longer than the packet");
    assert_eq!(with(9, 17), Reason::IpHeader, "UDP");
    assert_eq!(Received::ipv4(vec![]), Err(Malformed::TooShort { need: 20, have: 0 }));
}

#[test]
fn an_ip_header_with_options_is_skipped() {
    let ours = advert(V3, Auth::None, VIP);
    let mut bytes = encode(&ours, &group()).unwrap();
    bytes.splice(20..20, [0x94, 4, 0, 0]);
    bytes[0] = 0x46;
    bytes[3] += 4;
    let result = validate(&expected(&ours, &group()), &arrived(bytes, &group()));
    assert_eq!(reason(&result), None);
}

#[test]
fn ttl_counts_for_a_group_and_not_for_a_peer() {
    let ours = advert(V3, Auth::None, VIP);
    let routed = Envelope { ttl: 254, ..group() };
    let result = validate(&expected(&ours, &routed), &sent(&ours, &routed));
    assert_eq!(reason(&result), Some(Reason::Ttl));
    let peer = Envelope { ttl: 64, ..envelope("192.0.2.1", "192.0.2.2") };
    let result = validate(&expected(&ours, &peer), &sent(&ours, &peer));
    assert_eq!(reason(&result), None);
    let six = Envelope { ttl: 254, ..envelope("fe80::1", "ff02::12") };
    let ours = advert(V3, Auth::None, &["fe80::100"]);
    let result = validate(&expected(&ours, &six), &sent(&ours, &six));
    assert_eq!(reason(&result), Some(Reason::Ttl));
}

#[test]
fn version_and_router() {
    let (two, three) = (advert(V2, Auth::None, VIP), advert(V3, Auth::None, VIP));
    assert_eq!(validated(&two, &three), Some(Reason::Version));
    assert_eq!(validated(&three, &two), Some(Reason::Version));
    assert_eq!(validated(&two, &Advert { vrid: 52, ..two.clone() }), Some(Reason::VridUnknown));
}

#[test]
fn checksum_compatibility() {
    let ours = advert(V3, Auth::None, VIP);
    let plain = Envelope { checksum_as_v2: true, ..group() };
    let strict = expected(&ours, &group());
    assert_eq!(reason(&validate(&strict, &sent(&ours, &plain))), Some(Reason::Checksum));
    let lenient = expected(&ours, &plain);
    assert_eq!(reason(&validate(&lenient, &sent(&ours, &plain))), None);
    assert_eq!(reason(&validate(&lenient, &sent(&ours, &group()))), None);
    // IPv6 always requires the pseudo-header in the checksum.
    let six = Envelope { checksum_as_v2: true, ..envelope("fe80::1", "ff02::12") };
    let ours = advert(V3, Auth::None, &["fe80::100"]);
    let bytes = with_checksum(encode(&ours, &six).unwrap(), 0);
    let result = validate(&expected(&ours, &six), &arrived(bytes, &six));
    assert_eq!(reason(&result), Some(Reason::Checksum));
}

#[test]
fn an_advert_of_version_three_names_an_address() {
    let ours = advert(V3, Auth::None, VIP);
    let mut bytes = encode(&ours, &Envelope { checksum_as_v2: true, ..group() }).unwrap();
    bytes.truncate(28);
    (bytes[3], bytes[23]) = (28, 0);
    let bytes = with_checksum(bytes, 20);
    let lenient = Expected { checksum_as_v2: true, ..expected(&ours, &group()) };
    let result = validate(&lenient, &arrived(bytes, &group()));
    assert_eq!(reason(&result), Some(Reason::AddressCount));
}

#[test]
fn authentication_by_password() {
    let with = |auth| advert(V2, auth, VIP);
    let (plain, pass) = (with(Auth::None), with(Auth::Pass(KEY)));
    let ah = with(Auth::Ah { key: KEY, sequence: 1 });
    assert_eq!(validated(&pass, &pass), None);
    assert_eq!(validated(&pass, &with(Auth::Pass(*b"12345679"))), Some(Reason::Auth));
    for (ours, theirs) in [(&plain, &pass), (&pass, &plain), (&plain, &ah), (&ah, &pass)] {
        assert_eq!(validated(ours, theirs), Some(Reason::AuthType), "{ours:?} {theirs:?}");
    }
    // The authentication type is AH, but the packet has no authentication header.
    assert_eq!(validated_after(&plain, |bytes| bytes[24] = 2), Some(Reason::AuthType));
}

#[test]
fn authentication_by_header() {
    let with = |key, sequence| advert(V2, Auth::Ah { key, sequence }, VIP);
    let ours = with(KEY, 10);
    assert_eq!(validated(&ours, &ours), None);
    assert_eq!(validated(&ours, &with(*b"12345679", 10)), Some(Reason::Auth));
    for (sequence, outcome) in
        [(9, Some(Reason::AhSequence)), (1, Some(Reason::AhSequence)), (99, None)]
    {
        assert_eq!(validated(&ours, &with(KEY, sequence)), outcome, "{sequence}");
    }
    // A replayed advert repeats a sequence number that was already received.
    let mut result = Sequence::default();
    result.observe(10);
    let after = Expected {
        auth: Auth::Ah { key: KEY, sequence: result.highest() },
        ..expected(&ours, &group())
    };
    let again = validate(&after, &sent(&ours, &group()));
    assert_eq!(reason(&again), Some(Reason::AhSequence));
    let mut other = encode(&ours, &group()).unwrap();
    other[20] = 50;
    assert_eq!(Received::ipv4(other), Err(Malformed::BadProtocol(50)), "another's IPsec");
    for (at, value) in [(21, 5), (22, 1)] {
        let mut bytes = encode(&ours, &group()).unwrap();
        bytes[at] = value;
        let result = validate(&expected(&ours, &group()), &arrived(bytes, &group()));
        assert_eq!(reason(&result), Some(Reason::AhHeader), "byte {at}");
    }
}

/// The HMAC is valid but the SPI is not the sender's address: keepalived rejects that too.
#[test]
fn an_spi_of_another_sender_is_rejected() {
    let ours = advert(V2, Auth::Ah { key: KEY, sequence: 10 }, VIP);
    let mut bytes = encode(&ours, &group()).unwrap();
    bytes[27] ^= 1;
    let (ip, rest) = bytes.split_at(20);
    let value = super::super::ah::value(KEY, ip, &rest[..24], &rest[24..]);
    bytes[32..44].copy_from_slice(&value);
    let result = validate(&expected(&ours, &group()), &arrived(bytes, &group()));
    assert_eq!(reason(&result), Some(Reason::Auth));
}

#[test]
fn the_interval_must_match_in_version_two_but_not_in_version_three() {
    let ours = advert(V2, Auth::None, VIP);
    let slower = |ours: &Advert| Advert { interval_ms: 3000, ..ours.clone() };
    assert_eq!(validated(&ours, &slower(&ours)), Some(Reason::Interval));
    let ours = advert(V3, Auth::None, VIP);
    let result = validate(&expected(&ours, &group()), &sent(&slower(&ours), &group()));
    assert!(matches!(result, Validation::Advert { advert, .. } if advert.interval_ms == 3000));
}

#[test]
fn different_addresses_are_counted_but_accepted() {
    let ours = advert(V3, Auth::None, &["192.0.2.100", "192.0.2.101"]);
    let turned = advert(V3, Auth::None, &["192.0.2.101", "192.0.2.100"]);
    assert_eq!(validated(&ours, &turned), None, "their order means nothing");
    let other = advert(V3, Auth::None, VIP);
    let result = validate(&expected(&ours, &group()), &sent(&other, &group()));
    let source = ip("192.0.2.1");
    let note = Some(Reason::AddressList);
    assert_eq!(result, Validation::Advert { advert: other, source, note });
}

#[test]
fn source_and_destination_must_match_the_configuration() {
    let ours = advert(V3, Auth::None, VIP);
    let to_peer = envelope("192.0.2.1", "192.0.2.2");
    let other_group = envelope("192.0.2.1", "224.0.0.81");
    let unicast = expected(&ours, &to_peer);
    let multicast = expected(&ours, &group());
    assert_eq!(reason(&validate(&unicast, &sent(&ours, &group()))), Some(Reason::Destination));
    assert_eq!(reason(&validate(&multicast, &sent(&ours, &to_peer))), Some(Reason::Destination));
    assert_eq!(
        reason(&validate(&multicast, &sent(&ours, &other_group))),
        Some(Reason::Destination)
    );
    let unknown = sent(&ours, &envelope("192.0.2.9", "192.0.2.2"));
    assert_eq!(reason(&validate(&unicast, &unknown)), Some(Reason::UnicastSource));
}
