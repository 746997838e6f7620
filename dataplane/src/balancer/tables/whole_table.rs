//! A table whose wanted contents are always given whole.

use std::time::{Duration, Instant};

use leasehold_dataplane_core::service::{Change, Contents};

use super::own_table::{OwnTable, delete};
use super::owned_copy::OwnedCopy;
use super::program::NftError;

const COPY_RETRY_INTERVAL: Duration = Duration::from_secs(60);

#[derive(Debug)]
pub struct WholeTable {
    name: &'static str,
    /// `None` until the table is first needed, since the kernel may have no nftables.
    table: Option<OwnTable>,
    written: Contents,
    copying: Copying,
    /// A kernel without owned tables fails every attempt.
    has_logged_failure: bool,
}

#[derive(Debug)]
enum Copying {
    Unwanted,
    /// Holds the copy of earlier contents, if there is one.
    Due(Option<OwnedCopy>),
    Done(OwnedCopy),
    Failed(Instant),
}

impl WholeTable {
    pub(super) fn new(name: &'static str) -> Self {
        Self {
            name,
            table: None,
            written: Contents::default(),
            copying: Copying::Unwanted,
            has_logged_failure: false,
        }
    }

    /// A table that also gets a copy which no flush of the ruleset removes.
    #[must_use]
    pub fn with_copy(name: &'static str) -> Self {
        Self { copying: Copying::Due(None), ..Self::new(name) }
    }

    pub(super) fn name(&self) -> &str {
        self.name
    }

    /// Creates, changes, repairs or removes the table. `nft` is not run if it never had contents.
    ///
    /// # Errors
    /// If `nft` fails.
    pub fn put(&mut self, contents: &Contents) -> Result<(), NftError> {
        let table = match &mut self.table {
            Some(table) => table,
            None if contents.is_empty() => {
                // A saved ruleset may have brought it back.
                delete(&[self.name]);
                return Ok(());
            }
            None => self.table.insert(OwnTable::open(self.name)?),
        };
        if table.is_in_place() && table.needs_verifying() {
            table.verify()?;
        }
        let mut change = None;
        if *contents != self.written {
            let before = std::mem::replace(&mut self.written, contents.clone());
            change = Some(Change::new(before, contents.clone()));
            self.copying = match std::mem::replace(&mut self.copying, Copying::Unwanted) {
                Copying::Unwanted => Copying::Unwanted,
                Copying::Done(copy) | Copying::Due(Some(copy)) if !contents.is_empty() => {
                    Copying::Due(Some(copy))
                }
                Copying::Done(_) | Copying::Due(_) | Copying::Failed(_) => Copying::Due(None),
            };
        }
        let is_done = !contents.is_empty()
            && table.is_in_place()
            && change.is_none_or(|change| table.change(&change).is_ok());
        if !is_done {
            table.write(contents)?;
        }
        self.copy();
        Ok(())
    }

    fn copy(&mut self) {
        if matches!(self.copying, Copying::Failed(at) if at.elapsed() >= COPY_RETRY_INTERVAL) {
            self.copying = Copying::Due(None);
        }
        let (Copying::Due(earlier), Some(table)) = (&mut self.copying, &mut self.table) else {
            return;
        };
        if self.written.is_empty() {
            return;
        }
        let copy = earlier.take().map_or_else(|| OwnedCopy::open(self.name), Ok);
        let outcome = copy.map(|copy| (copy.update(&self.written, || table.is_in_place()), copy));
        self.copying = match outcome {
            // The repair of the table is followed by another attempt.
            Ok((_, copy)) if !table.is_in_place() => Copying::Due(Some(copy)),
            Ok((Ok(()), copy)) => Copying::Done(copy),
            Ok((Err(error), _)) => self.give_up(&error),
            Err(error) => self.give_up(&error),
        };
    }

    fn give_up(&mut self, error: &dyn std::error::Error) -> Copying {
        if !std::mem::replace(&mut self.has_logged_failure, true) {
            tracing::info!(
                "a reload of the firewall may break balanced connections, because the nftables \
                 table {} can't have an owned copy: {error}",
                self.name
            );
        }
        Copying::Failed(Instant::now())
    }

    /// Whether the table is needed, and a flush of the ruleset would leave nothing of it.
    #[must_use]
    pub fn lacks_copy(&self) -> bool {
        matches!(self.copying, Copying::Failed(_))
    }

    /// Whether another program has removed or replaced the table. This is quick.
    pub fn is_disturbed(&mut self) -> bool {
        self.table.as_mut().is_some_and(OwnTable::verify_quickly)
    }

    /// Whether a write since the last call has undone another program's change.
    pub fn take_repair(&mut self) -> bool {
        self.table.as_mut().is_some_and(OwnTable::take_repair)
    }
}
