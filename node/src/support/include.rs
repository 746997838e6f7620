//! Finds the files that a keepalived.conf includes, as keepalived does with glob(3): hidden files
//! match only an explicit dot, and executables are skipped.

use std::fs;
use std::io::{Error, ErrorKind};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{FileTypeExt, OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};

use glob::Pattern;
use leasehold_node_config::keepalived::{Included, Includes};
use nix::fcntl::OFlag;

use crate::commands::config::MAX_FILE;

pub(crate) struct Disk;

impl Includes for Disk {
    fn has_user(&self, name: &str) -> bool {
        leasehold_daemon::support::accounts::user(name).is_ok_and(|user| user.is_some())
    }

    fn include(&self, from: &str, pattern: &str) -> Result<Included, String> {
        let mut found = Included::default();
        let mut bytes = 0;
        for path in matches(from, pattern)? {
            let name = path.display().to_string();
            match text_of(&path)? {
                Entry::Skipped(what) => found.skipped.push((name, what.to_owned())),
                Entry::Text(text) => {
                    bytes += u64::try_from(text.len()).unwrap_or(u64::MAX);
                    if bytes > MAX_FILE {
                        return Err(format!("the files together exceed {MAX_FILE} bytes"));
                    }
                    found.files.push((name, text));
                }
            }
        }
        Ok(found)
    }
}

enum Entry {
    Text(String),
    Skipped(&'static str),
}

/// Reads an included file.
///
/// The file's type is checked before the open, because opening a device can have side effects. It
/// is checked again afterwards, in case the file was replaced. The read is non-blocking, because
/// some files in `/proc` block for ever.
fn text_of(path: &Path) -> Result<Entry, String> {
    let failed = |error: Error| format!("reading {}: {error}", path.display());
    // Generators switch a file off by linking it to /dev/null.
    if fs::canonicalize(path).is_ok_and(|target| target == Path::new("/dev/null")) {
        return Ok(Entry::Text(String::new()));
    }
    match fs::metadata(path) {
        Ok(metadata) if let Some(what) = skip_reason(&metadata) => return Ok(Entry::Skipped(what)),
        Ok(_) => {}
        // The path was listed a moment ago, so "not found" means a dangling symbolic link.
        Err(error) if error.kind() == ErrorKind::NotFound => {
            return Ok(Entry::Skipped("a broken symbolic link"));
        }
        Err(error) => return Err(failed(error)),
    }
    let flags = (OFlag::O_NONBLOCK | OFlag::O_NOCTTY).bits();
    let file = fs::OpenOptions::new().read(true).custom_flags(flags).open(path).map_err(failed)?;
    if let Some(what) = skip_reason(&file.metadata().map_err(failed)?) {
        return Ok(Entry::Skipped(what));
    }
    let text = crate::commands::config::read_open(&file);
    text.map(Entry::Text).map_err(|error| format!("reading {}: {error:#}", path.display()))
}

/// Why this directory entry is skipped; keepalived skips the same entries. `None` for a regular
/// file that is not executable.
fn skip_reason(metadata: &fs::Metadata) -> Option<&'static str> {
    let kind = metadata.file_type();
    if kind.is_dir() {
        Some("a directory")
    } else if kind.is_fifo() {
        Some("a pipe")
    } else if kind.is_socket() {
        Some("a socket")
    } else if !kind.is_file() {
        Some("a device")
    } else if metadata.permissions().mode() & 0o111 != 0 {
        Some("an executable file")
    } else {
        None
    }
}

/// The paths that match `pattern`, in glob(3) order. A relative pattern starts at the directory of
/// the file `from`.
///
/// The `glob` crate's own walk is unsuitable: it would treat that directory as a pattern, miss
/// hidden files that the pattern names explicitly, and accept `**`, which glob(3) lacks.
fn matches(from: &str, pattern: &str) -> Result<Vec<PathBuf>, String> {
    let start = if pattern.starts_with('/') {
        PathBuf::from("/")
    } else {
        Path::new(from).parent().unwrap_or(Path::new("")).to_owned()
    };
    let mut paths = vec![start];
    for step in pattern.split('/').filter(|step| !step.is_empty()) {
        if !step.contains(['*', '?', '[', '\\']) {
            paths.iter_mut().for_each(|path| path.push(step));
            continue;
        }
        let wanted = translate_component(step)?;
        let wanted = Pattern::new(&wanted).map_err(|error| format!("{step}: {error}"))?;
        let mut next = Vec::new();
        for path in paths {
            let failed = |error: Error| format!("{}: {error}", path.display());
            next.extend(matching_entries(&path, step, &wanted).map_err(failed)?);
        }
        paths = next;
    }
    // Components without wildcards have not been checked for existence yet. An inaccessible path is
    // an error, because applying a partial configuration would remove VIPs.
    let mut there = Vec::new();
    for path in paths {
        match fs::symlink_metadata(&path) {
            Ok(_) => there.push(path),
            Err(error) if is_absent(&error) => {}
            Err(error) => return Err(format!("{}: {error}", path.display())),
        }
    }
    there.sort_by(|a, b| a.as_os_str().as_bytes().cmp(b.as_os_str().as_bytes()));
    Ok(there)
}

fn is_absent(error: &Error) -> bool {
    [ErrorKind::NotFound, ErrorKind::NotADirectory].contains(&error.kind())
}

/// The entries of a directory that match one component of a pattern.
fn matching_entries(folder: &Path, step: &str, wanted: &Pattern) -> std::io::Result<Vec<PathBuf>> {
    let here = if folder.as_os_str().is_empty() { Path::new(".") } else { folder };
    let entries = match fs::read_dir(here) {
        Ok(entries) => entries,
        Err(error) if is_absent(&error) => return Ok(Vec::new()),
        Err(error) => return Err(error),
    };
    let mut all = Vec::new();
    for entry in entries {
        let name = entry?.file_name();
        let text = name.to_string_lossy();
        let hidden = text.starts_with('.') && !step.starts_with(['.', '\\']);
        if !hidden && wanted.matches(&text) {
            all.push(folder.join(&name));
        }
    }
    Ok(all)
}

/// Translates a glob(3) path component into the `glob` crate's syntax. glob(3) has escapes,
/// `[^...]` and literal unclosed brackets, and has no `**`.
fn translate_component(step: &str) -> Result<String, String> {
    let mut out = String::new();
    let mut rest = step.chars();
    while let Some(c) = rest.next() {
        match c {
            '\\' => {
                let literal = rest.next().unwrap_or('\\');
                out.push_str(&Pattern::escape(&literal.to_string()));
            }
            '*' if out.ends_with('*') => {}
            '[' => match bracket(rest.as_str()) {
                Some((set, _)) if ["[:", "[.", "[="].iter().any(|class| set.contains(class)) => {
                    return Err(format!(
                        "[{set}] has a character class, which is not supported; list the \
                         characters"
                    ));
                }
                Some((set, after)) => {
                    let negated = set.strip_prefix(['!', '^']);
                    let sign = if negated.is_some() { "!" } else { "" };
                    out.push_str(&format!("[{sign}{}]", negated.unwrap_or(set)));
                    rest = after.chars();
                }
                None => out.push_str("[[]"),
            },
            c => out.push(c),
        }
    }
    Ok(out)
}

/// Splits `text`, which follows a `[`, into the bracket's content and the rest. A leading `]` is
/// literal.
fn bracket(text: &str) -> Option<(&str, &str)> {
    let sign = usize::from(text.starts_with(['!', '^']));
    let first = text.get(sign..)?.chars().next()?;
    let from = sign + first.len_utf8();
    let close = from + text.get(from..)?.find(']')?;
    Some((&text[..close], &text[close + 1..]))
}

#[cfg(test)]
mod tests {
    use std::os::unix::net::UnixListener;

    use super::*;

    fn names(included: &[(String, String)]) -> Vec<&str> {
        included.iter().map(|(name, _)| name.rsplit_once('/').unwrap().1).collect()
    }

    fn file(folder: &Path, name: &str, mode: u32) {
        let path = folder.join(name);
        fs::write(&path, name).unwrap();
        fs::set_permissions(&path, fs::Permissions::from_mode(mode)).unwrap();
    }

    fn found(folder: &Path, pattern: &str) -> Included {
        let from = folder.join("keepalived.conf").display().to_string();
        Disk.include(&from, pattern).unwrap()
    }

    #[test]
    fn a_directory_is_read_as_keepalived_reads_it() {
        let folder = tempfile::tempdir().unwrap();
        let parts = folder.path().join("conf.d");
        fs::create_dir_all(parts.join("sub")).unwrap();
        file(&parts, "b.conf", 0o644);
        file(&parts, "a.conf", 0o600);
        file(&parts, ".a.conf.swp", 0o644);
        file(&parts, "run.conf", 0o744);
        file(&parts.join("sub"), "deep.conf", 0o644);
        nix::unistd::mkfifo(&parts.join("pipe.conf"), nix::sys::stat::Mode::S_IRWXU).unwrap();
        let socket = UnixListener::bind(parts.join("socket.conf")).unwrap();
        std::os::unix::fs::symlink("nowhere", parts.join("link.conf")).unwrap();
        std::os::unix::fs::symlink("a.conf", parts.join("same.conf")).unwrap();
        let all = found(folder.path(), "conf.d/*");
        assert_eq!(names(&all.files), ["a.conf", "b.conf", "same.conf"]);
        assert_eq!(all.files[0].1, "a.conf");
        let skipped: Vec<&str> = all.skipped.iter().map(|entry| entry.1.as_str()).collect();
        assert_eq!(
            names(&all.skipped),
            ["link.conf", "pipe.conf", "run.conf", "socket.conf", "sub"]
        );
        let what =
            ["a broken symbolic link", "a pipe", "an executable file", "a socket", "a directory"];
        assert_eq!(skipped, what);
        drop(socket);
        // A hidden file matches if the pattern has the leading dot.
        assert_eq!(names(&found(folder.path(), "conf.d/.*.swp").files), [".a.conf.swp"]);
        assert_eq!(names(&found(folder.path(), "conf.d/.a.conf.swp").files), [".a.conf.swp"]);
        assert_eq!(found(folder.path(), "conf.d/none*"), Included::default());
    }

    #[test]
    fn oversized_files_and_devices_are_not_read() {
        let folder = tempfile::tempdir().unwrap();
        let of = |pattern: &str| {
            let from = folder.path().join("keepalived.conf").display().to_string();
            Disk.include(&from, pattern)
        };
        // A sparse file uses no disk space.
        let sparse = fs::File::create(folder.path().join("large.conf")).unwrap();
        sparse.set_len(MAX_FILE + 1).unwrap();
        let why = of("large.conf").unwrap_err();
        assert!(why.contains("large.conf") && why.contains("16777216"), "{why}");
        sparse.set_len(MAX_FILE).unwrap();
        assert!(of("large.conf").is_ok());
        file(folder.path(), "one.conf", 0o644);
        let why = of("*.conf").unwrap_err();
        assert!(why.contains("together"), "{why}");
        let skipped = of("/dev/zero").unwrap().skipped;
        assert_eq!(skipped, [("/dev/zero".to_owned(), "a device".to_owned())]);
        std::os::unix::fs::symlink("/dev/zero", folder.path().join("zero")).unwrap();
        assert_eq!(of("zero").unwrap().skipped[0].1, "a device");
        std::os::unix::fs::symlink("/dev/null", folder.path().join("null")).unwrap();
        assert_eq!(of("null").unwrap().files[0].1, "");
        // The size limit also applies to the main keepalived.conf.
        let why =
            format!("{:#}", crate::commands::config::read(Path::new("/dev/zero")).unwrap_err());
        assert!(why.contains("/dev/zero") && why.contains("16777216"), "{why}");
    }

    #[test]
    fn a_double_star_matches_like_a_single_star() {
        let folder = tempfile::tempdir().unwrap();
        fs::create_dir_all(folder.path().join("a/b")).unwrap();
        file(&folder.path().join("a"), "one.conf", 0o644);
        file(&folder.path().join("a/b"), "two.conf", 0o644);
        assert_eq!(names(&found(folder.path(), "**/*.conf").files), ["one.conf"]);
        assert_eq!(names(&found(folder.path(), "a/**").files), ["one.conf"]);
        assert_eq!(names(&found(folder.path(), "a/o**.conf").files), ["one.conf"]);
    }

    #[test]
    fn the_including_files_directory_is_taken_literally() {
        let folder = tempfile::tempdir().unwrap();
        for name in ["site[1]", "site1", "new*", "newer"] {
            fs::create_dir(folder.path().join(name)).unwrap();
            file(&folder.path().join(name), &format!("{name}.conf"), 0o644);
        }
        assert_eq!(names(&found(&folder.path().join("site[1]"), "*.conf").files), ["site[1].conf"]);
        assert_eq!(names(&found(&folder.path().join("new*"), "*.conf").files), ["new*.conf"]);
        let name = folder.path().join("site1/site1.conf").display().to_string();
        assert_eq!(names(&found(&folder.path().join("new*"), &name).files), ["site1.conf"]);
    }

    #[test]
    fn a_file_with_a_non_utf_8_name_is_included() {
        let folder = tempfile::tempdir().unwrap();
        fs::write(folder.path().join(std::ffi::OsStr::from_bytes(b"gr\xfcn.conf")), "a").unwrap();
        let all = found(folder.path(), "*.conf");
        assert_eq!((names(&all.files), all.files[0].1.as_str()), (vec!["gr\u{fffd}n.conf"], "a"));
    }

    #[test]
    fn pattern_components_follow_glob_3() {
        let of = |pattern: &str| translate_component(pattern).unwrap();
        assert_eq!(of("*.conf"), "*.conf");
        assert_eq!(of("a***b?"), "a*b?");
        assert_eq!(of(r"a\*b\[c\\"), r"a[*]b[[]c\");
        assert_eq!(of("[^a]x[!]b]y[]]"), "[!a]x[!]b]y[]]");
        assert_eq!(of("a[b"), "a[[]b");
        assert!(translate_component("[[:alpha:]]*").unwrap_err().contains("list the characters"));
    }
}
