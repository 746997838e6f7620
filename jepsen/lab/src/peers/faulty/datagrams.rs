//! The faulty server's UDP and DNS replies.

use std::io::{ErrorKind, Result};
use std::net::{SocketAddrV4, UdpSocket};
use std::time::Duration;

use super::{Behaviour, Protocol, Shared};

/// How often the thread checks whether to stop.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

pub(super) fn open(address: SocketAddrV4) -> Result<UdpSocket> {
    let socket = UdpSocket::bind(address)?;
    socket.set_read_timeout(Some(POLL_INTERVAL))?;
    Ok(socket)
}

pub(super) fn serve(socket: &UdpSocket, protocol: Protocol, shared: &Shared) {
    let mut buffer = [0; 1500];
    loop {
        let received = socket.recv_from(&mut buffer);
        let state = *shared.state();
        if state.ending {
            return;
        }
        match received {
            Ok((length, from)) => {
                if let Some(answer) = answer(&buffer[..length], protocol, state.behaviour) {
                    // Ignore send errors: the client may be gone.
                    let _ = socket.send_to(&answer, from);
                }
            }
            Err(error) if error.kind() == ErrorKind::WouldBlock => {}
            // Ignore errors that an earlier reply caused, such as ICMP port unreachable.
            Err(_) => {}
        }
    }
}

/// The reply to a datagram, or `None` if the selected fault sends no reply.
fn answer(question: &[u8], protocol: Protocol, behaviour: Behaviour) -> Option<Vec<u8>> {
    let is_bad = match behaviour {
        Behaviour::Healthy => false,
        Behaviour::Refusing | Behaviour::WrongContent => true,
        Behaviour::NotAccepting
        | Behaviour::Stalling
        | Behaviour::Trickling
        | Behaviour::Resetting => {
            return None;
        }
    };
    match protocol {
        Protocol::Dns => dns(question, is_bad),
        Protocol::Udp if is_bad => Some(b"something else".to_vec()),
        Protocol::Udp => Some(question.to_vec()),
        Protocol::Tcp | Protocol::Http | Protocol::Smtp | Protocol::Plain => None,
    }
}

/// Builds a DNS response with one A record, or with SERVFAIL if `is_bad` (RFC 1035, section 4.1).
fn dns(question: &[u8], is_bad: bool) -> Option<Vec<u8>> {
    const HEADER: usize = 12;
    let name = question.get(HEADER..)?;
    let end = HEADER + name.iter().position(|byte| *byte == 0)? + 5;
    let mut answer = question.get(..end)?.to_vec();
    let (rcode, answers) = if is_bad { (2, 0) } else { (0, 1) };
    answer[2] = 0x80 | (question[2] & 0x01);
    answer[3] = 0x80 | rcode;
    answer[6..HEADER].copy_from_slice(&[0, answers, 0, 0, 0, 0]);
    if !is_bad {
        // A pointer to the queried name, type A, class IN, TTL 60 s, address 192.0.2.1.
        answer.extend([0xc0, 12, 0, 1, 0, 1, 0, 0, 0, 60, 0, 4, 192, 0, 2, 1]);
    }
    Some(answer)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_dns_response_has_the_query_id_and_a_response_code() {
        let mut question = vec![0xab, 0xcd, 1, 0, 0, 1, 0, 0, 0, 0, 0, 1];
        question.extend(b"\x02ab\x00\x00\x01\x00\x01and more");
        let good = dns(&question, false).expect("an answer");
        assert_eq!(good[..12], [0xab, 0xcd, 0x81, 0x80, 0, 1, 0, 1, 0, 0, 0, 0]);
        assert_eq!((&good[12..20], good.len()), (&question[12..20], 20 + 16));
        let bad = dns(&question, true).expect("an answer");
        assert_eq!((bad[3] & 0x0f, bad[7], bad.len()), (2, 0, 20));
        assert!((0..20).all(|length| dns(&question[..length], false).is_none()));
    }
}
