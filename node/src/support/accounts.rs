//! Looks up users and groups. A static binary reads only the files in /etc, so it asks the system's
//! `getent` for accounts in LDAP and the like.

use std::process::Command;

use nix::unistd::{Gid, Group, Uid, User};

pub(crate) struct Account {
    pub(crate) name: String,
    pub(crate) uid: Uid,
    pub(crate) gid: Gid,
}

impl From<User> for Account {
    fn from(User { name, uid, gid, .. }: User) -> Self {
        Self { name, uid, gid }
    }
}

pub(crate) fn user(name: &str) -> nix::Result<Option<Account>> {
    let remote = || {
        let ids = getent("passwd", name)?;
        Some(Account {
            name: name.to_owned(),
            uid: (*ids.first()?).into(),
            gid: (*ids.get(1)?).into(),
        })
    };
    Ok(User::from_name(name)?.map(Account::from).or_else(remote))
}

pub(crate) fn group(name: &str) -> nix::Result<Option<Gid>> {
    let remote = || Some((*getent("group", name)?.first()?).into());
    Ok(Group::from_name(name)?.map(|group| group.gid).or_else(remote))
}

/// The numbers that follow the entry's name and password.
fn getent(database: &str, name: &str) -> Option<Vec<u32>> {
    if !cfg!(target_feature = "crt-static") {
        return None;
    }
    let output = Command::new("getent").args(["--", database, name]).output().ok()?;
    Some(
        String::from_utf8_lossy(&output.stdout)
            .split(':')
            .skip(2)
            .map_while(|field| field.parse().ok())
            .collect(),
    )
}
