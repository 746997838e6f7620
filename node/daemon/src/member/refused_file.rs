//! The error of a cluster file that is refused. Any text in such a file may be a secret in the wrong
//! place, so the error shows only a position. The whole message is for whoever runs a command.

use leasehold_model::Problem;
use leasehold_node_config::Diagnostic;
use tonic::Status;
use tonic::metadata::MetadataValue;

/// The keys in a gRPC error's metadata: for a part of its message, and for what replaces that part.
const SHOWN_KEY: &str = "leasehold-refusal-bin";
const DETAILS_KEY: &str = "leasehold-refusal-details-bin";

/// gRPC clients accept only 8 KiB of headers.
const METADATA_BYTES_MAX: usize = 4000;

#[derive(Clone, thiserror::Error)]
#[error("{}", self.problem())]
pub struct RefusedFile {
    file: String,
    place: String,
    details: String,
}

impl std::fmt::Debug for RefusedFile {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        std::fmt::Display::fmt(self, f)
    }
}

impl RefusedFile {
    pub(super) fn at(file: &str, error: &Diagnostic) -> Self {
        let place = error.place.as_ref().map_or_else(|| file.to_owned(), ToString::to_string);
        Self { file: file.to_owned(), place, details: error.to_string() }
    }

    pub(super) fn without_position(file: &str, error: &anyhow::Error) -> Self {
        Self {
            file: file.to_owned(),
            place: file.to_owned(),
            details: format!("{file}: {error:#}"),
        }
    }

    pub(crate) fn problem(&self) -> Problem {
        // systemd gives a witness a copy, which is gone when the witness has ended.
        let file = if self.file.starts_with("/run/credentials/") { "FILE" } else { &self.file };
        Problem::new(
            format!("{}: the file is invalid and not applied", self.place),
            format!("to see why, run `leasehold check {file}` on that host"),
        )
    }

    pub(crate) fn to_status(&self) -> Status {
        let mut status = Status::invalid_argument(self.to_string());
        let details = &self.details[..self.details.floor_char_boundary(METADATA_BYTES_MAX)];
        for (key, text) in [(SHOWN_KEY, &*self.to_string()), (DETAILS_KEY, details)] {
            status.metadata_mut().insert_bin(key, MetadataValue::from_bytes(text.as_bytes()));
        }
        status
    }

    /// Gives the error of a refused file its whole message.
    pub fn reveal(error: impl Into<anyhow::Error>) -> anyhow::Error {
        let error = error.into();
        let Some(refused) = error.downcast_ref::<Self>() else { return error };
        anyhow::anyhow!(format!("{error:#}").replace(&refused.to_string(), &refused.details))
    }

    /// Like [`Self::reveal`], for the error of a call.
    #[must_use]
    pub fn reveal_in(status: Status) -> Status {
        let text =
            |key| String::from_utf8(status.metadata().get_bin(key)?.to_bytes().ok()?.into()).ok();
        match text(SHOWN_KEY).zip(text(DETAILS_KEY)) {
            Some((shown, details)) => {
                Status::new(status.code(), status.message().replace(&shown, &details))
            }
            None => status,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::member::cluster_file::ClusterFile;

    #[test]
    fn a_refusal_quotes_the_file_only_when_it_is_revealed() {
        let members = "[cluster.directors]\na = '192.0.2.1'\n";
        for mistake in [
            "b = 'u:hunter2@host:x'",
            "[cluster]\nhunter2 = 1",
            "[cluster]\ntiming = 'hunter2'",
            "[global.alerts]\nsmtp_server = 'smtp://u:hunter2@host'",
            "[global.alerts]\nsmtp_user = 'u'\nsmtp_password_file = 'hunter2'",
        ] {
            let file = ClusterFile::parse("c.toml".as_ref(), &format!("{members}{mistake}"));
            let error = file.and_then(|file| file.config()).expect_err(mistake);
            let shown = format!("{error} {error:?} {}", error.to_status().message());
            assert!(
                shown.contains("leasehold check c.toml") && !shown.contains("hunter"),
                "{shown}"
            );
            assert!(RefusedFile::reveal_in(error.to_status()).message().contains("hunter2"));
            assert!(RefusedFile::reveal(error).to_string().contains("hunter2"), "{mistake}");
        }
    }
}
