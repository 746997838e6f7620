//! Forwards calls to the leader.

pub(super) mod leader;
pub(super) mod reply;
pub(super) mod upload;

use crate::api::status::view::View;

#[derive(Clone)]
pub(crate) struct Forwarder {
    pub(crate) view: View,
}
