//! Signs and verifies [`Statement`]s.
//!
//! A director signs with its cluster's CA key. A witness lacks that key, so it can close no fence. A
//! recovered cluster has a new CA. Its statements carry the succession, in which the old CA vouches for
//! the new key. After several recoveries, the earlier successions go ahead in datagrams of their own.

use std::collections::VecDeque;

use leasehold_model::{BootNanos, NodeId};
use leasehold_node_core::quorum::forks::{ClaimPage, Contest, Question, Receipt, Side, Statement};
use leasehold_proto::peer::{
    ForkContest, ForkQuestion, ForkStatement, SignedStatement, StatementId,
};
use leasehold_raft::histories::{decode_position, encode_position};
use leasehold_raft::identity::{Identity, is_signed_by};
use leasehold_raft::lease::RenewalId;
use leasehold_raft::state::{ForkId, State, Succession};
use prost::Message;

use crate::datagram::STATEMENT_MAX;

/// Keeps a statement's signature from being valid for anything else.
const CONTEXT: &[u8] = b"statement about a fork of the history";

/// The most bytes that a signature and the lengths of the nested messages add to a statement.
const SEAL_BYTES: usize = 160;

/// How many earlier successions of other clusters are remembered.
const CHAINS_KEPT: usize = 32;

/// A member's keys. Public keys and signatures are text.
pub trait Keys: Send + Sync {
    /// The public keys of this cluster's CAs.
    fn ca_keys(&self) -> Vec<String>;

    /// This member's own public key.
    fn node_key(&self) -> Option<String>;

    /// The CA's signature. `None` on a witness.
    fn sign(&self, message: &[u8]) -> Option<String>;

    fn verify(&self, key: &str, message: &[u8], signature: &str) -> bool;
}

impl Keys for Identity {
    fn ca_keys(&self) -> Vec<String> {
        Self::ca_keys(self)
    }

    fn node_key(&self) -> Option<String> {
        Self::node_key(self)
    }

    fn sign(&self, message: &[u8]) -> Option<String> {
        self.sign_as_director(message)
    }

    fn verify(&self, key: &str, message: &[u8], signature: &str) -> bool {
        is_signed_by(key, message, signature)
    }
}

/// The messages that carry `statement`, in order. Each fits a datagram. A witness gets none.
pub(super) fn seal(statement: Statement, keys: &dyn Keys) -> Vec<SignedStatement> {
    let earlier = statement.side.successions.split_last().map(|(_, earlier)| earlier);
    let ahead = |proof| SignedStatement {
        earlier_succession: serde_json::to_vec(proof).ok(),
        ..SignedStatement::default()
    };
    let mut messages: Vec<_> = earlier.unwrap_or_default().iter().map(ahead).collect();
    let mut wire = encode(statement);
    let excess = (wire.encoded_len() + SEAL_BYTES).saturating_sub(STATEMENT_MAX);
    if let Some(ForkContest { claims, .. }) = &mut wire.contest {
        claims.truncate(claims.len().saturating_sub(excess.div_ceil(size_of::<u64>())));
    }
    let statement = wire.encode_to_vec();
    let Some(signature) = keys.sign(&[CONTEXT, &statement].concat()) else { return Vec::new() };
    messages.push(SignedStatement { statement, signature, earlier_succession: None });
    messages
}

#[derive(Debug, Default)]
pub(super) struct Verifier {
    /// Verified successions. Each chain begins at this cluster, or at one of its predecessors.
    chains: VecDeque<Vec<Succession>>,
}

impl Verifier {
    /// The statement, if it is from a director of this cluster, of a predecessor, or of a descendant
    /// of either.
    pub(super) fn open(
        &mut self,
        signed: &SignedStatement,
        state: &State,
        keys: &dyn Keys,
    ) -> Option<Statement> {
        if let Some(json) = &signed.earlier_succession {
            let proof = serde_json::from_slice(json).ok()?;
            if !self.chains.iter().any(|chain| chain.last() == Some(&proof)) {
                self.chains.push_front(self.chain_to(&proof, state, keys)?);
                self.chains.truncate(CHAINS_KEPT);
            }
            return None;
        }
        let mut statement = decode(ForkStatement::decode(&*signed.statement).ok()?)?;
        let side = &mut statement.side;
        let cas = ca_keys_of(&side.cluster, state, keys).or_else(|| {
            side.successions = self.chain_to(side.successions.last()?, state, keys)?;
            Some(vec![side.successions.last()?.ca_key.clone()])
        })?;
        let message = [CONTEXT, &signed.statement].concat();
        cas.iter().any(|key| keys.verify(key, &message, &signed.signature)).then_some(statement)
    }

    /// The successions from a cluster whose keys are known, up to and including `proof`.
    fn chain_to(
        &self,
        proof: &Succession,
        state: &State,
        keys: &dyn Keys,
    ) -> Option<Vec<Succession>> {
        let text = proof.signed_text();
        let has_signed = |key: &String| keys.verify(key, text.as_bytes(), &proof.by_ca);
        let earlier: &[Succession] = match ca_keys_of(&proof.cluster, state, keys) {
            Some(cas) => cas.iter().any(has_signed).then_some(&[])?,
            None => self
                .chains
                .iter()
                .find(|chain| chain.last().is_some_and(|last| has_signed(&last.ca_key)))?,
        };
        Some(earlier.iter().chain([proof]).cloned().collect())
    }
}

/// `None` unless `cluster` is this cluster or a predecessor.
fn ca_keys_of(cluster: &str, state: &State, keys: &dyn Keys) -> Option<Vec<String>> {
    if cluster == state.cluster {
        return Some(keys.ca_keys());
    }
    let old = state.predecessors().find(|old| old.succession.cluster == cluster)?;
    Some(old.ca_keys.clone())
}

/// Whether `side` claims to succeed this cluster, without the key that the log has for its survivor.
pub(super) fn has_wrong_key(side: &Side, state: &State, keys: &dyn Keys) -> bool {
    let Some(proof) = side.succession_of(&state.cluster) else { return false };
    let key =
        state.lineage.as_ref().and_then(|known| known.caught_up.get(&proof.survivor)?.as_ref());
    key.is_some_and(|key| !keys.verify(key, proof.signed_text().as_bytes(), &proof.by_survivor))
}

fn encode(statement: Statement) -> ForkStatement {
    let Statement { id, reply_to, wants_reply, is_forked, disowns, side, contest } = statement;
    let encode_id = |id: RenewalId| StatementId { incarnation: id.incarnation, sent: id.sent.0 };
    ForkStatement {
        id: Some(encode_id(id)),
        reply_to: reply_to.map(encode_id),
        wants_reply,
        is_forked,
        disowns,
        cluster: side.cluster,
        node: side.node.0,
        name: side.name,
        position: Some(encode_position(side.position)),
        succession: side.successions.last().and_then(|proof| serde_json::to_vec(proof).ok()),
        has_quorum: side.has_quorum,
        machines: side.machines,
        members: side.members,
        has_yielded: side.has_yielded,
        revisions: side.revisions,
        contest: contest.map(encode_contest),
    }
}

fn decode(wire: ForkStatement) -> Option<Statement> {
    let decode_id =
        |id: StatementId| RenewalId { incarnation: id.incarnation, sent: BootNanos(id.sent) };
    let succession = wire.succession.map(|json| serde_json::from_slice(&json));
    Some(Statement {
        contest: wire.contest.map(decode_contest),
        id: decode_id(wire.id?),
        reply_to: wire.reply_to.map(decode_id),
        wants_reply: wire.wants_reply,
        is_forked: wire.is_forked,
        disowns: wire.disowns,
        side: Side {
            cluster: wire.cluster,
            node: NodeId(wire.node),
            name: wire.name,
            position: decode_position(wire.position?),
            successions: Vec::from_iter(succession.transpose().ok()?),
            has_quorum: wire.has_quorum,
            machines: wire.machines,
            members: wire.members,
            has_yielded: wire.has_yielded,
            revisions: wire.revisions,
        },
    })
}

fn encode_contest(Contest { claims, received, questions, answers }: Contest) -> ForkContest {
    let encode_question = |Question { position, overrules, is_lost, is_disowned }| ForkQuestion {
        position: Some(encode_position(position)),
        overrules,
        is_lost,
        is_disowned,
    };
    ForkContest {
        claims_digest: claims.digest,
        claims_total: claims.total as u64,
        claims_from: claims.from as u64,
        claims: claims.items,
        received_digest: received.digest,
        received_count: received.count as u64,
        questions: questions.into_iter().map(encode_question).collect(),
        answers: answers.into_iter().map(|(ForkId(id), is_meant)| (id, is_meant)).collect(),
    }
}

fn decode_contest(wire: ForkContest) -> Contest {
    let count = |count| usize::try_from(count).unwrap_or(usize::MAX);
    let decode_question = |ForkQuestion { position, overrules, is_lost, is_disowned }| Question {
        position: decode_position(position.unwrap_or_default()),
        overrules,
        is_lost,
        is_disowned,
    };
    let total = count(wire.claims_total);
    let from = count(wire.claims_from);
    Contest {
        claims: ClaimPage { digest: wire.claims_digest, total, from, items: wire.claims },
        received: Receipt { digest: wire.received_digest, count: count(wire.received_count) },
        questions: wire.questions.into_iter().map(decode_question).collect(),
        answers: wire.answers.into_iter().map(|(id, is_meant)| (ForkId(id), is_meant)).collect(),
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use leasehold_node_core::quorum::forks::VERDICTS_MAX;
    use leasehold_raft::state::{Lineage, Position};
    use sha2::{Digest, Sha256};

    use super::*;

    /// A signature is the hash of the key's name and the message.
    struct NamedKey(&'static str);

    fn signature(key: &str, message: &[u8]) -> String {
        format!("{:?}", Sha256::new().chain_update(key).chain_update(message).finalize())
    }

    impl Keys for NamedKey {
        fn ca_keys(&self) -> Vec<String> {
            vec![self.0.to_owned()]
        }

        fn node_key(&self) -> Option<String> {
            None
        }

        fn sign(&self, message: &[u8]) -> Option<String> {
            Some(signature(self.0, message))
        }

        fn verify(&self, key: &str, message: &[u8], given: &str) -> bool {
            signature(key, message) == given
        }
    }

    fn old_cluster() -> State {
        let mut lineage = Lineage::default();
        lineage.caught_up.insert(NodeId(2), Some("ds2".to_owned()));
        State { cluster: "old".to_owned(), lineage: Some(Arc::new(lineage)), ..State::default() }
    }

    fn successor(ca: &str, survivor: &str) -> Side {
        let mut proof = Succession::new(&old_cluster(), NodeId(2), "new CA".to_owned());
        [proof.by_ca, proof.by_survivor] =
            [ca, survivor].map(|key| signature(key, proof.signed_text().as_bytes()));
        Side { cluster: "new".to_owned(), successions: vec![proof], ..Side::default() }
    }

    fn open_all(messages: &[SignedStatement]) -> Option<Statement> {
        let mut verifier = Verifier::default();
        messages
            .iter()
            .find_map(|signed| verifier.open(signed, &old_cluster(), &NamedKey("old CA")))
    }

    #[test]
    fn a_cluster_that_was_recovered_twice_is_believed_only_with_its_whole_chain() {
        for (first_signer, is_believed) in [("old CA", true), ("a witness", false)] {
            let mut side = successor(first_signer, "ds2");
            let mut second = Succession {
                cluster: "new".to_owned(),
                ca_key: "third CA".to_owned(),
                ..Succession::default()
            };
            second.by_ca = signature("new CA", second.signed_text().as_bytes());
            side.successions.push(second);
            side.cluster = "third".to_owned();
            let statement = Statement { side, ..Statement::default() };
            let messages = seal(statement.clone(), &NamedKey("third CA"));
            assert_eq!(open_all(&messages), is_believed.then_some(statement));
            assert_eq!(open_all(&messages[1..]), None);
        }
    }

    #[test]
    fn the_largest_statement_fits_a_datagram_with_some_claims() {
        let (number, hex) = (1 << 36, |digits| "f".repeat(digits));
        let position = Position {
            applied: number,
            digest: Some(1),
            checkpoint: Some(1),
            incarnation: u64::MAX,
        };
        let succession = Succession {
            cluster: hex(16),
            survivor: NodeId(number),
            incarnation: u64::MAX,
            last_index: number,
            ca_key: hex(130),
            by_ca: hex(144),
            by_survivor: hex(144),
        };
        let (cluster, name, successions) = (hex(16), hex(63), vec![succession]);
        let side = Side {
            cluster,
            name,
            successions,
            position,
            node: NodeId(number),
            has_quorum: true,
            machines: 9,
            members: 9,
            has_yielded: true,
            revisions: number,
        };
        let question = Question {
            position: Position { incarnation: 0, ..position },
            overrules: 1,
            is_lost: false,
            is_disowned: true,
        };
        let contest = Contest {
            claims: ClaimPage { digest: 1, total: 20_000, from: 19_000, items: vec![1; 128] },
            received: Receipt { digest: 1, count: 19_000 },
            questions: vec![question; VERDICTS_MAX],
            answers: (1..).map(|id| (ForkId(id), true)).take(VERDICTS_MAX).collect(),
        };
        let id = RenewalId { incarnation: u64::MAX, sent: BootNanos(1) };
        let statement = Statement {
            id,
            reply_to: Some(id),
            wants_reply: true,
            is_forked: true,
            disowns: true,
            side,
            contest: Some(contest),
        };
        let signed =
            SignedStatement { signature: hex(144), ..seal(statement, &NamedKey("")).remove(0) };
        assert!(signed.encoded_len() <= STATEMENT_MAX, "{}", signed.encoded_len());
        let sent = ForkStatement::decode(&*signed.statement).unwrap().contest.unwrap().claims;
        assert!(sent.len() >= 4, "{}", sent.len());
    }

    #[test]
    fn only_the_own_ca_and_a_ca_that_it_vouches_for_are_believed() {
        let peer = Side { cluster: "old".to_owned(), machines: 2, ..Side::default() };
        for (side, signer, is_believed) in [
            (peer.clone(), "old CA", true),
            (peer, "a witness", false),
            (successor("old CA", "ds2"), "new CA", true),
            (successor("old CA", "ds2"), "a witness", false),
            (successor("new CA", "ds2"), "new CA", false),
        ] {
            let statement = Statement { side, ..Statement::default() };
            let opened = open_all(&seal(statement.clone(), &NamedKey(signer)));
            assert_eq!(opened, is_believed.then_some(statement), "{signer}");
        }
    }

    #[test]
    fn a_succession_needs_the_recorded_key_of_its_survivor() {
        let is_wrong =
            |key| has_wrong_key(&successor("old CA", key), &old_cluster(), &NamedKey("old CA"));
        assert_eq!(["ds2", "a removed director"].map(is_wrong), [false, true]);
    }
}
