//! `auth_hmac`, with adverts that keepalived 2.4.3 sent.

use std::time::Duration;

use leasehold_model::{AntiReplay, AuthHmac, HmacKey, HmacMode};

use super::super::{Advert, Auth, Authenticator, DecodeOptions, Envelope, Received, decode};
use super::{arrived, envelope, sent};

const CAPTURED_AT: Duration = Duration::from_secs(1_798_465_144);

/// Version 2, version 3, and version 3 over IPv6.
fn captured() -> [(Received, Envelope); 3] {
    let (v4, v6) =
        (envelope("192.0.2.21", "224.0.0.18"), envelope("fe80::9cc3:8aff:fe10:76d5", "ff02::12"));
    let [v2, v3, ipv6] = [
        "45c0004400040000ff70185ec0000215e00000122133c80100015465c00002640000000000000000\
         010700006b326677dc9300007c583652008ee91ab5ea4dc9273158ad",
        "45c0003c00040000ff701866c0000215e00000123134c8010064a15bc0000265\
         010700006b326677dc9d0000080d7cb9f746de347d61b7016fd04eed",
        "3135c801006458b420010db8000100000000000000000100\
         010700006b32667888bc0000865510df07d7967d1234829457106742",
    ];
    [(v2, v4), (v3, v4), (ipv6, v6)].map(|(hex, envelope)| {
        let bytes =
            (0..hex.len()).step_by(2).map(|at| u8::from_str_radix(&hex[at..at + 2], 16).unwrap());
        (arrived(bytes.collect(), &envelope), envelope)
    })
}

fn authenticator(change: fn(&mut AuthHmac)) -> Authenticator {
    let keys = vec![HmacKey { id: 7, value: format!("hex:{}", "5a".repeat(32)) }];
    let mut settings = AuthHmac { keys, active_key: 7, ..AuthHmac::default() };
    change(&mut settings);
    Authenticator::new(settings, 1000)
}

fn decoded(packet: &Received) -> Advert {
    decode(&packet.with_signature_accepted(), DecodeOptions::default()).unwrap()
}

#[test]
fn an_advert_is_accepted_once_and_only_with_its_key_and_in_time() {
    for (packet, _) in captured() {
        let mut receiver = authenticator(|_| {});
        let late = CAPTURED_AT + Duration::from_secs(6);
        assert_eq!(
            [late, CAPTURED_AT, CAPTURED_AT].map(|now| receiver.accepts(&packet, now)),
            [false, true, false]
        );
        assert!(
            authenticator(|auth| auth.anti_replay = AntiReplay::Monotonic).accepts(&packet, late)
        );
        assert!(
            authenticator(|auth| auth.keys[0].value = "Z".repeat(32)).accepts(&packet, CAPTURED_AT)
        );
        assert!(
            !authenticator(|auth| auth.keys[0].value = "Y".repeat(32))
                .accepts(&packet, CAPTURED_AT)
        );
        assert_eq!(decoded(&packet).priority, 200);
    }
}

#[test]
fn our_adverts_pass_the_same_checks_even_if_the_clock_is_set_back() {
    for (packet, envelope) in captured() {
        let (mut sender, mut receiver) = (authenticator(|_| {}), authenticator(|_| {}));
        for now in [CAPTURED_AT, CAPTURED_AT - Duration::from_secs(2)] {
            let ours = sent(
                &Advert { auth: Auth::Signed(sender.sign(now).unwrap()), ..decoded(&packet) },
                &envelope,
            );
            assert!(receiver.accepts(&ours, CAPTURED_AT));
            assert_eq!(decoded(&ours), decoded(&packet));
        }
    }
}

#[test]
fn the_mode_decides_on_unsigned_adverts() {
    let [(packet, envelope), ..] = captured();
    let unsigned = sent(&decoded(&packet), &envelope);
    assert!(!authenticator(|_| {}).accepts(&unsigned, CAPTURED_AT));
    assert!(authenticator(|auth| auth.mode = HmacMode::Permissive).accepts(&unsigned, CAPTURED_AT));
    assert!(authenticator(|auth| auth.mode = HmacMode::ReceiveOnly).sign(CAPTURED_AT).is_none());
}
