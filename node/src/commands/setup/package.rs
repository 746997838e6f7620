//! The packages that `setup` was given, and which of them suits a host.

use std::path::{Path, PathBuf};

use anyhow::{Context, ensure};
use serde::{Deserialize, Serialize};

/// What `uname -m` prints, with the names of that processor in the names of packages.
const PROCESSORS: [(&str, [&str; 2]); 2] =
    [("x86_64", ["amd64", "x86_64"]), ("aarch64", ["arm64", "aarch64"])];

/// In the order of preference.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) enum Format {
    Deb,
    Rpm,
    Archive,
}

#[derive(Clone, Debug)]
pub(super) struct Package {
    pub(super) path: PathBuf,
    pub(super) format: Format,
}

impl Format {
    /// The program that installs it.
    fn program(self) -> &'static str {
        match self {
            Self::Deb => "dpkg",
            Self::Rpm => "rpm",
            Self::Archive => "tar",
        }
    }

    /// Shell commands that fail unless the file `package` has a Leasehold for this host. They unpack
    /// it into the current directory, if the host has the tools.
    pub(super) fn check(self) -> &'static str {
        match self {
            Self::Deb => "dpkg-deb -x package . && usr/bin/leasehold --version",
            Self::Archive => "tar -xzf package && usr/bin/leasehold --version",
            Self::Rpm => {
                "rpm -qlp package | grep -qx /usr/bin/leasehold && rpm -U --replacepkgs --oldpackage --test package && \
                 { rpm2cpio package | cpio -id || true; }"
            }
        }
    }
}

impl Package {
    pub(super) fn all(paths: &[PathBuf]) -> anyhow::Result<Vec<Self>> {
        paths.iter().map(|path| Self::new(path)).collect()
    }

    fn new(path: &Path) -> anyhow::Result<Self> {
        let name = path.display().to_string();
        let formats = [(".deb", Format::Deb), (".rpm", Format::Rpm), (".tar.gz", Format::Archive)];
        let found = formats.into_iter().find(|(suffix, _)| name.ends_with(suffix));
        let (_, format) = found.with_context(|| {
            format!("{name} is no package; give a file that ends in .deb, .rpm or .tar.gz")
        })?;
        ensure!(path.is_file(), "there is no file {name}; correct --package");
        Ok(Self { path: path.to_owned(), format })
    }

    pub(super) fn name(&self) -> String {
        self.path.file_name().unwrap_or_default().to_string_lossy().into_owned()
    }

    /// `programs` are the paths of the host's installers, one on each line. The result is `None`
    /// only if no package was given, so that this binary never stands in for one that does not suit.
    pub(super) fn choose<'a>(
        all: &'a [Self],
        machine: &str,
        programs: &str,
    ) -> Result<Option<&'a Self>, String> {
        let is_for_processor = |package: &&Self| {
            let mut others = PROCESSORS.iter().filter(|(name, _)| *name != machine);
            !others.any(|(_, words)| words.iter().any(|word| package.name().contains(word)))
        };
        let lacks_program =
            |package: &Self| !programs.lines().any(|path| path.ends_with(package.format.program()));
        let best =
            all.iter().filter(is_for_processor).min_by_key(|own| (lacks_program(own), own.format));
        match best {
            None if all.is_empty() => Ok(None),
            None => Err(format!("no package suits this {machine} host; add one with --package")),
            Some(package) if lacks_program(package) => Err(format!(
                "{} needs {}, which this host lacks; install that, or add another package with --package",
                package.name(),
                package.format.program()
            )),
            Some(package) => Ok(Some(package)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_host_gets_the_package_of_its_processor_and_its_installer() {
        let all = [
            ("l-arm64.tar.gz", Format::Archive),
            ("l.x86_64.rpm", Format::Rpm),
            ("l_amd64.deb", Format::Deb),
        ];
        let all = all.map(|(name, format)| Package { path: name.into(), format });
        let choose = |machine, programs| {
            Package::choose(&all, machine, programs).map(|own| own.unwrap().name())
        };
        assert_eq!(choose("x86_64", "/bin/dpkg\n/bin/rpm\n/bin/tar").unwrap(), "l_amd64.deb");
        assert_eq!(choose("x86_64", "/bin/rpm\n/bin/tar").unwrap(), "l.x86_64.rpm");
        assert_eq!(choose("aarch64", "/bin/dpkg\n/bin/tar").unwrap(), "l-arm64.tar.gz");
        assert!(choose("aarch64", "/bin/dpkg").unwrap_err().contains("needs tar"));
    }

    #[test]
    fn packages_for_other_processors_are_refused_and_never_ignored() {
        let other = [Package { path: "l_arm64.deb".into(), format: Format::Deb }];
        let refusal = Package::choose(&other, "x86_64", "/bin/dpkg").unwrap_err();
        assert!(refusal.contains("x86_64") && refusal.contains("--package"), "{refusal}");
        assert!(Package::choose(&[], "x86_64", "/bin/dpkg").unwrap().is_none());
    }
}
