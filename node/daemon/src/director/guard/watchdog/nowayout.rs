//! Finds out whether a watchdog has `nowayout` set, which means that it can't be disarmed. Reads
//! sysfs, because opening the device would arm it.

use std::fs;
use std::path::Path;

use anyhow::{Context, ensure};

/// The device number of `/dev/watchdog`. The kernel's watchdog core assigns this number to
/// `watchdog0`, unless a driver outside the core, such as `ipmi_watchdog`, took the number first.
const MISC_DEVICE: (u64, u64) = (10, 130);

/// Whether `nowayout` is set for the character device with this number. Fails if the device is not
/// a watchdog, or if its driver does not expose the flag.
pub(super) fn is_set(sysfs: &Path, (major, minor): (u64, u64)) -> anyhow::Result<bool> {
    let folder = sysfs.join(format!("dev/char/{major}:{minor}"));
    if (major, minor) != MISC_DEVICE {
        return is_set_in_core(&folder);
    }
    ensure!(folder.exists(), "the device is missing; load its driver or the softdog module");
    let parent_of = |folder: &Path| folder.join("device").canonicalize().ok();
    let first = sysfs.join("class/watchdog/watchdog0");
    if first.exists() && parent_of(&first) == parent_of(&folder) {
        return is_set_in_core(&first);
    }
    read_flag(&sysfs.join("module/ipmi_watchdog/parameters/nowayout")).context(
        "its driver does not report whether the watchdog can be disarmed; set \
         --watchdog-device to a device listed in /sys/class/watchdog, or load the softdog \
         module",
    )
}

fn is_set_in_core(folder: &Path) -> anyhow::Result<bool> {
    let class = fs::read_link(folder.join("subsystem")).unwrap_or_default();
    ensure!(class.ends_with("watchdog"), "it is not a watchdog device");
    read_flag(&folder.join("nowayout")).context(
        "can't check whether the watchdog can be disarmed; the kernel needs \
             CONFIG_WATCHDOG_SYSFS",
    )
}

/// Reads a boolean: the watchdog core shows 0 or 1, and a module parameter shows N or Y.
fn read_flag(path: &Path) -> std::io::Result<bool> {
    Ok(!matches!(fs::read_to_string(path)?.trim(), "0" | "N"))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    struct Sysfs(tempfile::TempDir);

    impl Sysfs {
        fn with_misc_device() -> Self {
            let sysfs = Self(tempfile::tempdir().unwrap());
            sysfs.device("dev/char/10:130", "misc");
            sysfs
        }

        fn device(&self, folder: &str, class: &str) {
            let folder = self.0.path().join(folder);
            fs::create_dir_all(&folder).unwrap();
            symlink(format!("../../class/{class}"), folder.join("subsystem")).unwrap();
        }

        fn write(&self, file: &str, text: &str) {
            let file = self.0.path().join(file);
            fs::create_dir_all(file.parent().unwrap()).unwrap();
            fs::write(file, format!("{text}\n")).unwrap();
        }

        fn core_watchdog(&self, folder: &str, nowayout: &str) {
            self.device(folder, "watchdog");
            self.write(&format!("{folder}/nowayout"), nowayout);
        }

        fn ipmi(&self, nowayout: &str) {
            self.write("module/ipmi_watchdog/parameters/nowayout", nowayout);
        }

        fn parent(&self, folder: &str) {
            self.write("devices/chip/uevent", "");
            let root = self.0.path();
            symlink(root.join("devices/chip"), root.join(folder).join("device")).unwrap();
        }

        fn is_set(&self, number: (u64, u64)) -> Result<bool, String> {
            is_set(self.0.path(), number).map_err(|error| error.to_string())
        }
    }

    #[test]
    fn the_misc_device_is_watchdog0_if_both_have_the_same_parent() {
        let sysfs = Sysfs::with_misc_device();
        sysfs.core_watchdog("class/watchdog/watchdog0", "1");
        sysfs.ipmi("N");
        assert_eq!(sysfs.is_set(MISC_DEVICE), Ok(true), "softdog has no parent");
        sysfs.parent("class/watchdog/watchdog0");
        assert_eq!(sysfs.is_set(MISC_DEVICE), Ok(false), "it is another device");
        sysfs.parent("dev/char/10:130");
        assert_eq!(sysfs.is_set(MISC_DEVICE), Ok(true));
    }

    #[test]
    fn the_ipmi_driver_is_checked_by_its_module_parameter() {
        let sysfs = Sysfs::with_misc_device();
        sysfs.core_watchdog("class/watchdog/watchdog1", "0");
        for (parameter, expected) in [("N", false), ("Y", true)] {
            sysfs.ipmi(parameter);
            assert_eq!(sysfs.is_set(MISC_DEVICE), Ok(expected));
        }
    }

    #[test]
    fn an_unknown_or_missing_driver_is_refused_with_advice() {
        let sysfs = Sysfs::with_misc_device();
        assert!(sysfs.is_set(MISC_DEVICE).unwrap_err().contains("--watchdog-device"));
        let sysfs = Sysfs(tempfile::tempdir().unwrap());
        sysfs.ipmi("N");
        assert!(sysfs.is_set(MISC_DEVICE).unwrap_err().contains("load its driver"));
    }

    #[test]
    fn any_other_number_must_be_of_the_watchdog_class() {
        let sysfs = Sysfs::with_misc_device();
        sysfs.core_watchdog("dev/char/245:1", "0");
        sysfs.device("dev/char/1:3", "mem");
        assert_eq!(sysfs.is_set((245, 1)), Ok(false));
        assert_eq!(sysfs.is_set((1, 3)), Err("it is not a watchdog device".to_owned()));
    }
}
