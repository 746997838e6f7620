//! Signs and verifies [`Statement`]s.
//!
//! A director signs with its cluster's CA key. A witness lacks that key, so it can close no fence. A
//! recovered cluster has a new CA. Its statements carry the succession, in which the old CA vouches for
//! the new key.

use leasehold_model::{BootNanos, NodeId};
use leasehold_node_core::forks::{Side, Statement};
use leasehold_proto::peer::{ForkStatement, SignedStatement, StatementId};
use leasehold_raft::histories::{decode_position, encode_position};
use leasehold_raft::identity::{Identity, is_signed_by};
use leasehold_raft::lease::RenewalId;
use leasehold_raft::state::State;
use prost::Message;

/// Keeps a statement's signature from being valid for anything else.
const CONTEXT: &[u8] = b"statement about a fork of the history";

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

pub(super) fn seal(statement: Statement, keys: &dyn Keys) -> Option<SignedStatement> {
    let statement = encode(statement).encode_to_vec();
    Some(SignedStatement { signature: keys.sign(&[CONTEXT, &statement].concat())?, statement })
}

/// The statement, if it is from a director of this cluster, of its predecessor, or of a successor of
/// either.
pub(super) fn open(signed: &SignedStatement, state: &State, keys: &dyn Keys) -> Option<Statement> {
    let statement = decode(ForkStatement::decode(&*signed.statement).ok()?)?;
    let keys_of = |cluster: &str| match &state.predecessor {
        _ if cluster == state.cluster => Some(keys.ca_keys()),
        Some(old) if cluster == old.succession.cluster => Some(old.ca_keys.clone()),
        Some(_) | None => None,
    };
    let is_signed = |cas: &[String], message: &[u8], signature: &str| {
        cas.iter().any(|key| keys.verify(key, message, signature))
    };
    let cas = keys_of(&statement.side.cluster).or_else(|| {
        let proof = statement.side.succession.as_ref()?;
        is_signed(&keys_of(&proof.cluster)?, proof.signed_text().as_bytes(), &proof.by_ca)
            .then(|| vec![proof.ca_key.clone()])
    })?;
    is_signed(&cas, &[CONTEXT, &signed.statement].concat(), &signed.signature).then_some(statement)
}

/// Whether `side` claims to succeed this cluster, without the key that the log has for its survivor.
pub(super) fn has_wrong_key(side: &Side, state: &State, keys: &dyn Keys) -> bool {
    let Some(proof) = side.succession_of(&state.cluster) else { return false };
    let key =
        state.lineage.as_ref().and_then(|known| known.caught_up.get(&proof.survivor)?.as_ref());
    key.is_some_and(|key| !keys.verify(key, proof.signed_text().as_bytes(), &proof.by_survivor))
}

fn encode(statement: Statement) -> ForkStatement {
    let Statement { id, reply_to, wants_reply, is_forked, disowns, side } = statement;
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
        succession: side.succession.and_then(|proof| serde_json::to_vec(&proof).ok()),
        has_quorum: side.has_quorum,
        machines: side.machines,
        members: side.members,
        has_yielded: side.has_yielded,
        revisions: side.revisions,
    }
}

fn decode(wire: ForkStatement) -> Option<Statement> {
    let decode_id =
        |id: StatementId| RenewalId { incarnation: id.incarnation, sent: BootNanos(id.sent) };
    Some(Statement {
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
            succession: wire
                .succession
                .map(|json| serde_json::from_slice(&json))
                .transpose()
                .ok()?,
            has_quorum: wire.has_quorum,
            machines: wire.machines,
            members: wire.members,
            has_yielded: wire.has_yielded,
            revisions: wire.revisions,
        },
    })
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use leasehold_raft::state::{Lineage, Succession};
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
        Side { cluster: "new".to_owned(), succession: Some(proof), ..Side::default() }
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
            let signed = seal(statement.clone(), &NamedKey(signer)).unwrap();
            let opened = open(&signed, &old_cluster(), &NamedKey("old CA"));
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
