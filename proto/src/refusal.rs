//! Carries a [`RefusalCode`] in the metadata of a gRPC error. A member that forwards a call passes
//! the leader's error on with its metadata.

use leasehold_model::{RefusalCode, phrases};
use tonic::metadata::MetadataValue;
use tonic::{Code, Status};

const KEY: &str = "leasehold-reason";

#[must_use]
pub fn with_code(code: RefusalCode, mut status: Status) -> Status {
    status.metadata_mut().insert(KEY, MetadataValue::from_static(code.name()));
    status
}

/// The code of an error from a daemon of any version.
#[must_use]
pub fn code_of(status: &Status) -> Option<RefusalCode> {
    match status.metadata().get(KEY) {
        Some(name) => RefusalCode::ALL.into_iter().find(|code| name == code.name()),
        None if status.code() == Code::Unimplemented => Some(RefusalCode::UnknownCall),
        None => phrases::refusal_code(status.message()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_code_counts_whatever_the_words_are() {
        let refusal = || Status::invalid_argument("unknown editing command");
        for code in RefusalCode::ALL {
            assert_eq!(code_of(&with_code(code, refusal())), Some(code));
        }
        let mut newer = refusal();
        newer.metadata_mut().insert(KEY, MetadataValue::from_static("from_the_future"));
        assert_eq!(code_of(&newer), None);
        for older in [refusal(), Status::unimplemented("")] {
            assert_eq!(code_of(&older), Some(RefusalCode::UnknownCall));
        }
    }
}
