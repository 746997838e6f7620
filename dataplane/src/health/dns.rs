//! `DNS_CHECK`: a name server is up if it responds without an error, whatever records it returns.
//!
//! The check sends one query over UDP, with recursion desired. As in keepalived, only a NOERROR
//! response passes, and it may be empty or truncated (TC). A packet is ignored if it comes from
//! another address, has another ID, or is not a response. The check then keeps waiting until
//! `connect_timeout`. Leasehold also requires the response to repeat the question; keepalived does
//! not.

use std::net::SocketAddr;

use leasehold_dataplane_core::health::wire::bare::Question;
use leasehold_dataplane_core::health::wire::dns::{self, Code, Message, NameError};
use leasehold_model::DnsCheck;
use socket2::Type;

use super::datagram::Datagrams;
use super::shortage::{Doubt, reviewed};
use super::{CheckError, Target};

/// The buffer size: enough for a header and any question. The rest of a response is never read.
const MESSAGE_MAX: usize = 512;

/// What is wrong with a name server's response, or with the query.
#[derive(Debug, thiserror::Error)]
pub enum DnsError {
    #[error("{0} returned {1} for the {2} query of `{3}`")]
    Code(SocketAddr, Code, String, String),
    #[error("invalid DNS query: {0}")]
    Name(NameError),
}

#[derive(Debug)]
pub(super) struct Lookup {
    check: DnsCheck,
    bytes: Result<dns::Query, NameError>,
}

impl Lookup {
    pub(super) fn new(check: &DnsCheck) -> Self {
        Self { check: check.clone(), bytes: dns::Query::new(&check.name, check.record) }
    }

    pub(super) async fn probe(&self, target: &Target) -> Result<(), CheckError> {
        let question = self.bytes.as_ref().map_err(|error| DnsError::Name(error.clone()))?;
        let code =
            reviewed(target, || ask(target, question), |doubt| review(doubt, question)).await?;
        if code.is_good() {
            return Ok(());
        }
        let record = format!("{:?}", self.check.record).to_uppercase();
        Err(DnsError::Code(target.address, code, record, self.check.name.clone()).into())
    }
}

async fn ask(target: &Target, question: &dns::Query) -> Result<Code, CheckError> {
    let failed = |error| target.failed(error);
    let socket = Datagrams::open(target, Type::DGRAM, None)?;
    let id = rand::random();
    socket.send(&question.message(id)).map_err(failed)?;
    let answer = async {
        let mut message = [0; MESSAGE_MAX];
        loop {
            let length = socket.receive(&mut message).await.map_err(failed)?;
            match question.classify(id, &message[..length]) {
                Message::Answer(code) => return Ok(code),
                Message::Unrelated => {}
            }
        }
    };
    target.within(answer).await
}

async fn review(doubt: Doubt<'_>, question: &dns::Query) -> Result<Code, CheckError> {
    let id = rand::random();
    match question.classify(id, &doubt.ask(Question::Datagram(question.message(id))).await?) {
        Message::Answer(code) => Ok(code),
        Message::Unrelated => Err(doubt.shortage()),
    }
}
