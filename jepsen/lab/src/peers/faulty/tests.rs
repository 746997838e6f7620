//! Tests each fault as a health checker sees it, and the recovery from it.

use std::io::{Read, Write};

use super::*;

fn site() -> Result<(Host, SocketAddrV4)> {
    Ok((Host::new("faulty")?, SocketAddrV4::new([127, 0, 0, 1].into(), 8080)))
}

/// The response that an HTTP checker receives.
fn ask(host: &Host, address: SocketAddrV4) -> std::io::Result<String> {
    let asked = host.enter(|| {
        let mut stream = TcpStream::connect_timeout(&address.into(), Duration::from_millis(300))?;
        stream.set_read_timeout(Some(Duration::from_millis(300)))?;
        stream.write_all(b"GET / HTTP/1.0\r\n\r\n")?;
        let mut text = String::new();
        stream.read_to_string(&mut text).map(|_| text)
    });
    asked.expect("the host is there")
}

fn is_healthy(answer: &std::io::Result<String>) -> bool {
    answer.as_ref().is_ok_and(|text| text.starts_with("HTTP/1.1 200") && text.ends_with(PAGE))
}

#[test]
#[ignore = "needs root"]
fn each_http_fault_is_visible_until_it_is_healed() -> Result<()> {
    let (host, address) = site()?;
    let mut server = Faulty::start(&host, address, Protocol::Http)?;
    let kind = |answer: std::io::Result<String>| answer.map_err(|error| error.kind());
    for behaviour in [
        Behaviour::Refusing,
        Behaviour::WrongContent,
        Behaviour::Stalling,
        Behaviour::Trickling,
        Behaviour::Resetting,
        Behaviour::NotAccepting,
    ] {
        assert!(is_healthy(&ask(&host, address)), "before {behaviour:?}");
        server.set_behaviour(behaviour)?;
        let seen = ask(&host, address);
        assert!(!is_healthy(&seen), "{behaviour:?}");
        match behaviour {
            Behaviour::Refusing => assert!(seen.is_ok_and(|text| text.starts_with("HTTP/1.1 500"))),
            Behaviour::WrongContent => {
                assert!(seen.is_ok_and(|text| text.starts_with("HTTP/1.1 200")))
            }
            Behaviour::Resetting => {
                assert_eq!(kind(seen), Err(std::io::ErrorKind::ConnectionReset));
            }
            Behaviour::Healthy => {}
            Behaviour::Stalling | Behaviour::Trickling | Behaviour::NotAccepting => {
                let waited = [std::io::ErrorKind::WouldBlock, std::io::ErrorKind::TimedOut];
                assert!(seen.is_err_and(|error| waited.contains(&error.kind())), "{behaviour:?}");
            }
        }
        server.set_behaviour(Behaviour::Healthy)?;
    }
    server.stop()?;
    assert_eq!(kind(ask(&host, address)), Err(std::io::ErrorKind::ConnectionRefused));
    server.start_again()?;
    assert!(is_healthy(&ask(&host, address)));
    Ok(())
}

#[test]
#[ignore = "needs root"]
fn a_server_that_is_not_accepting_can_be_stopped() -> Result<()> {
    let (host, address) = site()?;
    let mut server = Faulty::start(&host, address, Protocol::Tcp)?;
    server.set_behaviour(Behaviour::NotAccepting)?;
    server.stop()
}
