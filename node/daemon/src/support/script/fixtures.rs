//! The set-up that tests with real scripts share.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::os::unix::process::CommandExt;
use std::process::Command;
use std::sync::LazyLock;

use nix::unistd::{User, geteuid};

/// The user for scripts: `nobody` if the tests may change their user, and otherwise the current
/// user. Root in a container may lack that right.
pub(crate) fn script_user() -> User {
    static USER: LazyLock<User> = LazyLock::new(choose_user);
    USER.clone()
}

fn choose_user() -> User {
    let can_become = |user: &User| {
        Command::new("true").uid(user.uid.as_raw()).gid(user.gid.as_raw()).status().is_ok()
    };
    let nobody = User::from_name("nobody").unwrap().filter(can_become);
    nobody.or_else(|| User::from_uid(geteuid()).unwrap()).expect("the current user has a name")
}

/// A directory that any user may enter and write to.
pub(crate) fn open_folder() -> tempfile::TempDir {
    let folder = tempfile::tempdir().unwrap();
    fs::set_permissions(folder.path(), fs::Permissions::from_mode(0o777)).unwrap();
    folder
}
