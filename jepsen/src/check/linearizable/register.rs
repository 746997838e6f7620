//! The sequential specification of the configuration register.

use stateright::semantics::SequentialSpec;

use crate::history::{Revision, Version};

/// The current configuration. After a write in doubt or at the start of a window, `revision` is
/// only a lower bound and `is_named` is false. The next reply gives the exact revision.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Register {
    revision: Revision,
    is_named: bool,
    value: Option<u64>,
}

/// An operation on the register.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Request {
    Read,
    Write { value: u64 },
    Cas { if_revision: Revision, value: u64 },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Answer {
    Read(Version),
    /// The write succeeded, and this revision has the written document. The revision may have
    /// existed before.
    Made(Revision),
    /// The `cas` failed, because the current revision is not `if_revision`. Holds the current
    /// revision.
    Refused(Revision),
}

impl Request {
    /// The value that the operation writes, if any.
    pub(super) fn value(&self) -> Option<u64> {
        match self {
            Request::Read => None,
            Request::Write { value } | Request::Cas { value, .. } => Some(*value),
        }
    }
}

impl Register {
    pub(super) fn known(version: Version) -> Register {
        Register { revision: version.revision, is_named: true, value: Some(version.value) }
    }

    pub(super) fn at_least(revision: Revision, value: Option<u64>) -> Register {
        Register { revision, is_named: false, value }
    }

    fn may_be(&self, revision: Revision) -> bool {
        revision == self.revision || (!self.is_named && revision > self.revision)
    }

    fn may_have(&self, value: u64) -> bool {
        self.value.is_none_or(|current| current == value)
    }

    /// Sets the state to what a reply reported.
    fn is(&mut self, revision: Revision, value: Option<u64>) {
        *self = Register { revision, is_named: true, value };
    }
}

impl SequentialSpec for Register {
    type Op = Request;
    type Ret = Answer;

    /// Applies an operation in doubt. The operation may also have had no effect: the search covers
    /// that case by omitting the operation.
    fn invoke(&mut self, request: &Request) -> Answer {
        let now = self.revision;
        match *request {
            Request::Read => {}
            Request::Write { value } => *self = Register::at_least(now + 1, Some(value)),
            Request::Cas { if_revision, value } => {
                if self.may_be(if_revision) {
                    *self = Register::at_least(if_revision + 1, Some(value));
                }
            }
        }
        // A placeholder: the client got no reply.
        Answer::Made(now)
    }

    fn is_valid_step(&mut self, request: &Request, answer: &Answer) -> bool {
        let before = *self;
        match (*request, *answer) {
            (Request::Read, Answer::Read(Version { revision, value })) => {
                self.is(revision, Some(value));
                before.may_be(revision) && before.may_have(value)
            }
            (Request::Write { value }, Answer::Made(revision)) => {
                self.is(revision, Some(value));
                // Applying the current document again creates no new revision.
                let found = before.may_be(revision) && before.may_have(value);
                found || before.revision < revision
            }
            (Request::Cas { if_revision, value }, Answer::Made(revision)) => {
                self.is(revision, Some(value));
                let found = revision == if_revision && before.may_have(value);
                before.may_be(if_revision) && (found || revision > if_revision)
            }
            (Request::Cas { if_revision, .. }, Answer::Refused(revision)) => {
                self.is(revision, before.value);
                before.may_be(revision) && revision != if_revision
            }
            (Request::Read, Answer::Made(_) | Answer::Refused(_))
            | (Request::Write { .. }, Answer::Read(_) | Answer::Refused(_))
            | (Request::Cas { .. }, Answer::Read(_)) => false,
        }
    }
}
