//! Health checks other than HTTP, against real servers and servers that misbehave.

mod dns;
mod overlap;
mod ping;
mod smtp;
mod tcp;
mod udp;

use std::net::SocketAddr;

use leasehold_dataplane::health::{CheckError, Prober};
use leasehold_model::Check;

async fn ask(check: &Check, real: SocketAddr) -> Result<(), CheckError> {
    Prober::new(check, real, None).expect("it asks the network").probe().await
}
