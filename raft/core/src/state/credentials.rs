//! Join tokens and client certificates: which were issued, and which are revoked.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use leasehold_model::NodeId;
use serde::{Deserialize, Serialize};

use super::{OperatorAction, Outcome, State, Token};

/// The length of a token's id, which is the start of its hash.
const TOKEN_ID_LENGTH: usize = 12;

/// The client certificates that the cluster knows.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Clients {
    /// By id. Expired certificates stay, so that a wrong clock can't undo a revocation.
    pub listed: BTreeMap<String, Client>,
    /// An unlisted certificate with one of these names is refused. Earlier versions listed none, and
    /// a director can issue a certificate while the cluster is down.
    pub revoked_names: BTreeSet<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Client {
    pub name: String,
    pub role: String,
    pub expires_unix_ms: u64,
    pub revoked: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum CredentialChange {
    AddToken {
        hash: String,
        token: Token,
    },
    RevokeToken {
        hash: String,
    },
    AddClient {
        id: String,
        client: Client,
    },
    RevokeClient {
        id: String,
    },
    /// Revoke every certificate of this name so far, listed or not.
    RevokeName {
        name: String,
    },
}

/// The id by which operators know the token with this hash.
#[must_use]
pub fn token_id(hash: &str) -> &str {
    hash.get(..TOKEN_ID_LENGTH).unwrap_or(hash)
}

impl Clients {
    #[must_use]
    pub fn is_revoked(&self, id: &str, name: &str) -> bool {
        let listed = self.listed.get(id).filter(|client| client.name == name);
        listed.map_or(self.revoked_names.contains(name), |client| client.revoked)
    }
}

impl CredentialChange {
    pub(super) fn action(&self) -> OperatorAction {
        match self {
            Self::AddToken { hash, token } => OperatorAction::Issue {
                credential: format!("token {} for a {}", token_id(hash), token.role),
            },
            Self::AddClient { id, client } => OperatorAction::Issue {
                credential: format!("certificate {id} for {} ({})", client.name, client.role),
            },
            Self::RevokeToken { hash } => {
                OperatorAction::Revoke { credential: format!("token {}", token_id(hash)) }
            }
            Self::RevokeClient { id } => {
                OperatorAction::Revoke { credential: format!("certificate {id}") }
            }
            Self::RevokeName { name } => {
                OperatorAction::Revoke { credential: format!("every certificate of {name}") }
            }
        }
    }
}

impl State {
    pub(super) fn change_credentials(&mut self, at: u64, change: &CredentialChange) -> Outcome {
        let clients = Arc::make_mut(self.clients.get_or_insert_default());
        match change {
            CredentialChange::AddToken { hash, token } => return self.add_token(at, hash, token),
            CredentialChange::RevokeToken { hash } => {
                if self.tokens.remove(hash).is_none() {
                    return Outcome::Refused("the token was used in the meantime".to_owned());
                }
            }
            CredentialChange::AddClient { id, client } => {
                clients.listed.entry(id.clone()).or_insert_with(|| client.clone());
            }
            CredentialChange::RevokeClient { id } => {
                clients.listed.entry(id.clone()).and_modify(|client| client.revoked = true);
            }
            CredentialChange::RevokeName { name } => {
                clients.revoked_names.insert(name.clone());
                clients
                    .listed
                    .values_mut()
                    .for_each(|client| client.revoked |= client.name == *name);
            }
        }
        Outcome::Done
    }

    pub(super) fn add_token(&mut self, at: u64, hash: &str, token: &Token) -> Outcome {
        self.tokens.retain(|_, token| token.expires_unix_ms > at);
        self.tokens.insert(hash.to_owned(), token.clone());
        Outcome::Done
    }

    pub(super) fn drop_tokens_of(&mut self, issuer: NodeId) {
        // An earlier version did not record the issuer, and keeps all tokens.
        if self.clients.is_some() {
            self.tokens.retain(|_, token| token.issuer.is_some_and(|node| node != issuer));
        }
    }
}
