//! The interface between the log and its storage engine.

use super::error::EngineError;

/// Stores log records by index, and a few named records. Calls block, and all come from one thread.
pub trait Engine: Send {
    /// Applies the batch atomically and in order, and returns once it is durable. After an error
    /// the state on disk is unknown, so the engine must not be used again.
    fn write(&mut self, batch: &[Op]) -> Result<(), EngineError>;

    /// The records with indices in `from..to`, in order. Missing records are skipped.
    fn read(&self, from: u64, to: u64) -> Result<Vec<(u64, Vec<u8>)>, EngineError>;

    /// The first and the last record's index.
    fn bounds(&self) -> Result<Option<(u64, u64)>, EngineError>;

    fn meta(&self, key: Meta) -> Result<Option<Vec<u8>>, EngineError>;
}

/// One step of a batch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Op {
    Append {
        index: u64,
        record: Vec<u8>,
    },
    /// Remove this index and all after it.
    TruncateFrom(u64),
    /// Remove this index and all before it.
    PurgeUpTo(u64),
    Put(Meta, Vec<u8>),
}

impl Op {
    pub(super) fn size(&self) -> usize {
        match self {
            Self::Append { record, .. } | Self::Put(_, record) => record.len(),
            Self::TruncateFrom(_) | Self::PurgeUpTo(_) => 0,
        }
    }

    /// The log's end after `op` is applied. The end is the index after the last entry, and `end` is
    /// its value before `op`. A completely purged log continues after the purged index.
    pub(super) fn end_after(end: u64, op: &Self) -> u64 {
        match op {
            Self::Append { index, .. } => index + 1,
            Self::TruncateFrom(from) => end.min(*from),
            Self::PurgeUpTo(upto) => end.max(upto + 1),
            Self::Put(..) => end,
        }
    }
}

/// The named records.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Meta {
    /// Present in every store whose creation was completed.
    Format,
    Vote,
    Committed,
    /// The id of the last entry that was purged.
    Purged,
    /// The number of the batch that was written last.
    Batch,
}

impl Meta {
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Format => "format",
            Self::Vote => "vote",
            Self::Committed => "committed",
            Self::Purged => "purged",
            Self::Batch => "batch",
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_end_of_the_log_follows_each_operation() {
        let after = |end: u64, ops: &[Op]| ops.iter().fold(end, Op::end_after);
        let append = |index| Op::Append { index, record: Vec::new() };
        assert_eq!(after(0, &[append(0), append(1)]), 2);
        assert_eq!(after(9, &[Op::TruncateFrom(4)]), 4);
        assert_eq!(after(4, &[Op::TruncateFrom(9)]), 4);
        assert_eq!(after(9, &[Op::TruncateFrom(4), append(4)]), 5);
        assert_eq!(after(9, &[Op::PurgeUpTo(4)]), 9);
        assert_eq!(after(2, &[Op::PurgeUpTo(7)]), 8);
        assert_eq!(after(2, &[Op::PurgeUpTo(7), append(8)]), 9);
        assert_eq!(after(3, &[Op::Put(Meta::Vote, Vec::new())]), 3);
    }
}
