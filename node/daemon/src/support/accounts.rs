//! Looks up users and groups. A static binary reads only the files in /etc, so it asks the system's
//! `getent` for accounts in LDAP and the like.

use std::io::ErrorKind;
use std::process::Command;

use nix::errno::Errno;
use nix::unistd::{Gid, Group, Uid, User};

pub struct Account {
    pub(crate) name: String,
    pub(crate) uid: Uid,
    pub(crate) gid: Gid,
}

impl From<User> for Account {
    fn from(User { name, uid, gid, .. }: User) -> Self {
        Self { name, uid, gid }
    }
}

pub fn user(name: &str) -> nix::Result<Option<Account>> {
    if let Some(user) = User::from_name(name)? {
        return Ok(Some(user.into()));
    }
    let [uid, gid, ..] = getent("passwd", name)?[..] else { return Ok(None) };
    Ok(Some(Account { name: name.to_owned(), uid: uid.into(), gid: gid.into() }))
}

pub(crate) fn group(name: &str) -> nix::Result<Option<Gid>> {
    match Group::from_name(name)? {
        Some(group) => Ok(Some(group.gid)),
        None => Ok(getent("group", name)?.first().copied().map(Gid::from)),
    }
}

/// The numbers that follow the entry's name and password. Empty without an entry, or without `getent`.
fn getent(database: &str, name: &str) -> nix::Result<Vec<u32>> {
    if !cfg!(target_feature = "crt-static") {
        return Ok(Vec::new());
    }
    let entry = match Command::new("getent").args(["--", database, name]).output() {
        Ok(output) => output.stdout,
        Err(error) if error.kind() == ErrorKind::NotFound => Vec::new(),
        Err(error) => return Err(Errno::from_raw(error.raw_os_error().unwrap_or(0))),
    };
    Ok(String::from_utf8_lossy(&entry)
        .split(':')
        .skip(2)
        .map_while(|field| field.parse().ok())
        .collect())
}
