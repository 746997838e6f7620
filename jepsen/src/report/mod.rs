//! The HTML report of a run: one page with verdicts, figures and a timeline, without scripts.

mod page;
mod svg;
#[cfg(test)]
mod tests;
mod timeline;

use crate::check::{Checker, Judged, Run};
use crate::history::{Folder, FolderError};

pub use page::page;
pub use timeline::timeline;

/// Writes `report.html` and `timeline.svg` to the folder of a run.
///
/// # Errors
/// If either file can't be written.
pub fn write(folder: &Folder, run: &Run, judged: &[(Checker, Judged)]) -> Result<(), FolderError> {
    folder.write("timeline.svg", &timeline(run, judged))?;
    folder.write("report.html", &page(run, judged))
}
