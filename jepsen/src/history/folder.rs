//! Reads and writes the folder in which a run is saved.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::{Final, LineError, Observations, Op, Setup, from_lines, to_edn, to_lines};

/// The folder of a saved run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Folder(PathBuf);

/// An error in reading or writing a run's folder.
#[derive(Debug, thiserror::Error)]
pub enum FolderError {
    #[error("{}: {error}; check that the path is the folder of a run", path.display())]
    Disk { path: PathBuf, error: io::Error },
    #[error("{}: {error}", path.display())]
    Line { path: PathBuf, error: LineError },
    #[error("{}: {error}", path.display())]
    Json { path: PathBuf, error: serde_json::Error },
}

impl Folder {
    /// Refers to the folder at `path`, which need not exist yet.
    pub fn new(path: impl Into<PathBuf>) -> Folder {
        Folder(path.into())
    }

    #[must_use]
    pub fn path(&self) -> &Path {
        &self.0
    }

    /// Writes `setup.json`.
    ///
    /// # Errors
    /// If the file can't be written.
    pub fn write_setup(&self, setup: &Setup) -> Result<(), FolderError> {
        self.write_json("setup.json", setup)
    }

    /// Writes `history.jsonl`, and `history.edn` for Jepsen's tools.
    ///
    /// # Errors
    /// If either file can't be written.
    pub fn write_history(&self, history: &[Op]) -> Result<(), FolderError> {
        self.write("history.jsonl", &to_lines(history))?;
        self.write("history.edn", &to_edn(history))
    }

    /// Writes `observations.jsonl`.
    ///
    /// # Errors
    /// If the file can't be written.
    pub fn write_observations(&self, seen: &Observations) -> Result<(), FolderError> {
        self.write("observations.jsonl", &seen.to_lines())
    }

    /// Writes `final.json`.
    ///
    /// # Errors
    /// If the file can't be written.
    pub fn write_final(&self, end: &Final) -> Result<(), FolderError> {
        self.write_json("final.json", end)
    }

    /// Writes any other file, such as a report or a log.
    ///
    /// # Errors
    /// If the file can't be written.
    pub fn write(&self, name: &str, text: &str) -> Result<(), FolderError> {
        let path = self.0.join(name);
        let disk = |error| FolderError::Disk { path: path.clone(), error };
        fs::create_dir_all(&self.0).map_err(disk)?;
        fs::write(&path, text).map_err(disk)
    }

    /// # Errors
    /// If `setup.json` can't be read or parsed.
    pub fn setup(&self) -> Result<Setup, FolderError> {
        self.read_json("setup.json")
    }

    /// # Errors
    /// If `history.jsonl` can't be read or parsed. A parse error names the line.
    pub fn history(&self) -> Result<Vec<Op>, FolderError> {
        let (path, text) = self.read("history.jsonl")?;
        from_lines(&text).map_err(|error| FolderError::Line { path, error })
    }

    /// # Errors
    /// If `observations.jsonl` can't be read or parsed. A parse error names the line.
    pub fn observations(&self) -> Result<Observations, FolderError> {
        let (path, text) = self.read("observations.jsonl")?;
        Observations::from_lines(&text).map_err(|error| FolderError::Line { path, error })
    }

    /// Reads the final state; `None` if the run ended before it was saved.
    ///
    /// # Errors
    /// If the file exists and can't be read.
    pub fn end(&self) -> Result<Option<Final>, FolderError> {
        match self.read_json("final.json") {
            Ok(end) => Ok(Some(end)),
            Err(FolderError::Disk { error, .. }) if error.kind() == io::ErrorKind::NotFound => {
                Ok(None)
            }
            Err(error) => Err(error),
        }
    }

    fn write_json(&self, name: &str, value: &impl Serialize) -> Result<(), FolderError> {
        let text = serde_json::to_string_pretty(value)
            .map_err(|error| FolderError::Json { path: self.0.join(name), error })?;
        self.write(name, &text)
    }

    fn read(&self, name: &str) -> Result<(PathBuf, String), FolderError> {
        let path = self.0.join(name);
        match fs::read_to_string(&path) {
            Ok(text) => Ok((path, text)),
            Err(error) => Err(FolderError::Disk { path, error }),
        }
    }

    fn read_json<T: DeserializeOwned>(&self, name: &str) -> Result<T, FolderError> {
        let (path, text) = self.read(name)?;
        serde_json::from_str(&text).map_err(|error| FolderError::Json { path, error })
    }
}
