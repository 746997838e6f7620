//! The error of a cluster file that is refused. Any text in such a file may be a secret in the wrong
//! place, so the error shows only a position. The whole message is for whoever runs a command.

use leasehold_model::Problem;
use leasehold_node_config::Diagnostic;
use tonic::Status;
use tonic::metadata::MetadataValue;

/// The key of the whole message in a gRPC error.
const METADATA_KEY: &str = "leasehold-refused-file-bin";

/// gRPC clients accept only 8 KiB of headers.
const METADATA_BYTES_MAX: usize = 4000;

#[derive(Clone, thiserror::Error)]
#[error("{}", self.problem())]
pub struct RefusedFile {
    file: String,
    place: String,
    quote: String,
}

impl std::fmt::Debug for RefusedFile {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        std::fmt::Display::fmt(self, f)
    }
}

impl RefusedFile {
    pub(super) fn at(file: &str, error: &Diagnostic) -> Self {
        let place = error.place.as_ref().map_or_else(|| file.to_owned(), ToString::to_string);
        Self { file: file.to_owned(), place, quote: error.to_string() }
    }

    pub(super) fn anywhere(file: &str, error: &anyhow::Error) -> Self {
        Self { file: file.to_owned(), place: file.to_owned(), quote: format!("{file}: {error:#}") }
    }

    pub(crate) fn problem(&self) -> Problem {
        Problem::new(
            format!("{}: the file is invalid and not applied", self.place),
            format!("to see why, run `leasehold check {}` on that host", self.file),
        )
    }

    pub(crate) fn to_status(&self) -> Status {
        let mut status = Status::invalid_argument(self.to_string());
        let quote = &self.quote[..self.quote.floor_char_boundary(METADATA_BYTES_MAX)];
        status.metadata_mut().insert_bin(METADATA_KEY, MetadataValue::from_bytes(quote.as_bytes()));
        status
    }

    /// Gives the error of a refused file its whole message.
    pub fn reveal(error: impl Into<anyhow::Error>) -> anyhow::Error {
        let error = error.into();
        let Some(refused) = error.downcast_ref::<Self>() else { return error };
        anyhow::anyhow!(format!("{error:#}").replace(&refused.to_string(), &refused.quote))
    }

    /// Like [`Self::reveal`], for the error of a call.
    #[must_use]
    pub fn reveal_in(status: Status) -> Status {
        match status.metadata().get_bin(METADATA_KEY).and_then(|quote| quote.to_bytes().ok()) {
            Some(quote) => Status::new(status.code(), String::from_utf8_lossy(&quote)),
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
            "[global.router_id]\nhunter2 = 'a'",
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
