//! Brings a host's file up to date with the cluster, and a draft with both. This module does no I/O.
//!
//! A conflict becomes a comment at the top of the text, and no text with such a line is applied.

use std::path::Path;

use anyhow::anyhow;
use leasehold_daemon::member::cluster_file::{ClusterFile, parse_document};
use leasehold_daemon::member::refused_file::RefusedFile;
use leasehold_model::{Config, Role};
use leasehold_node_config::cluster_file::{
    self, ArbiterSetting, ClusterSection, Conflict, ListedMember,
};
use leasehold_node_config::document::to_toml;
use leasehold_node_core::changes::cluster_file::{LastMatch, Settings};
use serde::{Deserialize, Serialize};

use crate::commands::cluster_file::with_settings;

const CONFLICT: &str = "# CONFLICT in ";

/// What a text says, without its comments and spellings.
#[derive(Clone, Default, PartialEq)]
pub(super) struct Version {
    /// It is empty if the text is a plain configuration. [`Self::settings`] replace its own.
    pub(super) section: ClusterSection,
    pub(super) settings: Settings,
    pub(super) config: Config,
}

impl Version {
    pub(super) fn parse(path: &Path, text: &str) -> anyhow::Result<Self> {
        let name = path.display().to_string();
        let (section, document) = cluster_file::split(text);
        if section.trim().is_empty() {
            let (config, diagnostics) = parse_document(&name, &document);
            return match diagnostics.iter().find(|diagnostic| diagnostic.is_error()) {
                Some(error) => Err(anyhow!("{error}")),
                None => Ok(Self { config: config.unwrap_or_default(), ..Self::default() }),
            };
        }
        let file = ClusterFile::parse(path, text).map_err(RefusedFile::reveal)?;
        let section = cluster_file::parse(&name, &section).map_err(|error| anyhow!("{error}"))?;
        Ok(Self {
            section: with_settings(section, Settings::default()),
            settings: file.settings,
            config: file.config().map_err(RefusedFile::reveal)?.unwrap_or_default(),
        })
    }

    fn of(text: &str) -> anyhow::Result<Self> {
        Self::parse(Path::new("the file"), text)
    }

    pub(super) fn has_section(&self) -> bool {
        !self.section.directors.is_empty()
    }

    /// The `[cluster]` section for other members. The arbiter never leaves its host.
    pub(super) fn shared_section(&self) -> String {
        with_settings(ClusterSection { arbiter: None, ..self.section.clone() }, self.settings)
            .to_toml()
    }

    fn to_toml(&self) -> String {
        with_settings(self.section.clone(), self.settings).to_toml() + &to_toml(&self.config)
    }

    /// An entry that stays keeps its spelling.
    fn set_members(&mut self, members: &[ListedMember]) {
        let before = self.section.members();
        let ClusterSection { directors, witnesses, .. } = &mut self.section;
        for (list, role) in [(directors, Role::Director), (witnesses, Role::Witness)] {
            let wanted = members.iter().filter(|member| member.role == role);
            list.retain(|name, _| wanted.clone().any(|member| member.name == *name));
            let new = wanted.filter(|member| !before.contains(member));
            list.extend(new.map(|member| (member.name.clone(), member.address.clone())));
        }
    }
}

/// The cluster and this host's file at one moment.
pub(super) struct Snapshot {
    pub(super) revision: u64,
    pub(super) running: Version,
    pub(super) file: Option<String>,
    pub(super) last_match: LastMatch,
}

/// What a draft was last merged with.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct Base {
    /// The text that a new edit would have begun with. It is always valid.
    text: String,
    /// Whether the text lacks the file's own edit, because that is invalid.
    lacks_edit: bool,
    /// All that ran, including what the text does not state.
    settings: Settings,
    file: Option<String>,
    /// Whether the draft began with the file, and nothing has been merged into it.
    pub(super) is_file: bool,
}

impl Base {
    /// Whether a new edit would begin with all that `draft` has.
    pub(super) fn is_origin_of(&self, draft: &str) -> bool {
        self.text == draft || (self.lacks_edit && self.file.as_deref() == Some(draft))
    }
}

impl Snapshot {
    /// The arbiter in this host's file.
    pub(super) fn arbiter(&self) -> Option<ArbiterSetting> {
        self.unedited_file().section.arbiter
    }

    /// The text and the base of a new draft, which [`Self::rebase`] then completes.
    pub(super) fn begin(&self) -> anyhow::Result<(String, Base)> {
        let base = self.base()?;
        Ok(match self.file.as_ref().filter(|file| base.lacks_edit && !file.trim().is_empty()) {
            Some(file) => (file.clone(), Base { text: self.unedited_file().to_toml(), ..base }),
            None => (base.text.clone(), base),
        })
    }

    /// Merges all that has changed since `base` into a draft. An invalid draft stays as it is.
    pub(super) fn rebase(&self, draft: &str, base: &Base) -> anyhow::Result<(String, Base)> {
        let new = self.base()?;
        if new == *base {
            return Ok((draft.to_owned(), new));
        }
        let Ok(ours) = Version::of(draft) else { return Ok((draft.to_owned(), base.clone())) };
        anyhow::ensure!(
            !new.lacks_edit || new.file == base.file,
            "the cluster file was changed meanwhile, and is invalid; correct it, as `leasehold \
             check` and `leasehold diff` show"
        );
        let mut before = match new.lacks_edit && !base.lacks_edit {
            true => self.unedited_file(),
            false => Version::of(&base.text)?,
        };
        let mut theirs = Version::of(&new.text)?;
        // A setting that only the draft states may have been changed by a command.
        before.settings = before.settings.or(base.settings.limited_to(ours.settings));
        theirs.settings = theirs.settings.or(new.settings.limited_to(ours.settings));
        let merged = merge(draft, [&before, &ours, &theirs])?;
        let known = Vec::from_iter(conflict_lines(&base.text).chain(conflict_lines(&merged)));
        let added = conflict_lines(&new.text).filter(|line| !known.contains(line));
        let text = added.flat_map(|line| [line, "\n"]).collect::<String>() + &merged;
        let is_file = base.is_file && new.is_file && new.file == base.file;
        Ok((text, Base { is_file, ..new }))
    }

    fn base(&self) -> anyhow::Result<Base> {
        let (text, lacks_edit) = match &self.file {
            None => (to_toml(&self.running.config), false),
            Some(file) => match self.update(file) {
                Ok(text) => (text, false),
                Err(_) => (self.update(&self.unedited_file().to_toml())?, true),
            },
        };
        let text = self.conflict_without_match() + &text;
        let settings = self.running.settings;
        let file = self.file.clone();
        Ok(Base { is_file: file.as_ref() == Some(&text), text, lacks_edit, settings, file })
    }

    /// The file with the cluster's changes since their last match. Fails unless that is valid.
    fn update(&self, file: &str) -> anyhow::Result<String> {
        let ours = Version::of(file)?;
        anyhow::ensure!(ours.has_section(), "the file lists no member");
        let matched = self.unedited_file();
        let base = Version {
            settings: matched.settings.limited_to(ours.settings),
            // A file without a configuration has not removed it.
            config: if ours.config == Config::default() {
                Config::default()
            } else {
                matched.config
            },
            ..ours.clone()
        };
        let mut theirs = Version {
            section: ours.section.clone(),
            settings: self.running.settings.limited_to(base.settings),
            config: self.running.config.clone(),
        };
        let listed = ours.section.members();
        let joined = self.running.section.members();
        theirs.set_members(&self.last_match.members.update(&listed, &joined));
        let text = merge(file, [&base, &ours, &theirs])?;
        if text != file {
            Version::of(&text)?;
        }
        Ok(text)
    }

    /// The file as it last matched the cluster, as far as that is known.
    fn unedited_file(&self) -> Version {
        let own =
            self.file.as_ref().and_then(|file| Version::of(&cluster_file::split(file).0).ok());
        let section =
            own.filter(Version::has_section).unwrap_or_else(|| self.running.clone()).section;
        let (settings, config) = match self.last_match.base() {
            Some(base) => (base.settings, base.config.as_deref().cloned().unwrap_or_default()),
            None => (Settings::default(), self.running.config.clone()),
        };
        Version { section, settings, config }
    }

    /// Without a match, nothing shows which side has made a difference. The line names the revision,
    /// so that it comes back if the cluster changes again.
    fn conflict_without_match(&self) -> String {
        let Self { revision, running, file, last_match } = self;
        let is_harmless = |file: &String| {
            Version::of(file).is_ok_and(|own| own.config == running.config)
                || running.config == Config::default()
        };
        if last_match.base().is_some() || file.as_ref().is_none_or(is_harmless) {
            return String::new();
        }
        format!(
            "{CONFLICT}the whole file: it has never matched the cluster, and replaces all of revision \
             {revision} if you delete this line. `leasehold export --to-cluster-file` keeps what runs.\n"
        )
    }
}

fn merge(text: &str, sides: [&Version; 3]) -> anyhow::Result<String> {
    let [base, _, theirs] = sides;
    if base == theirs {
        return Ok(text.to_owned());
    }
    let sides = sides.map(Version::to_toml);
    let (text, conflicts) = cluster_file::merge(text, sides.each_ref().map(String::as_str))?;
    let lines = conflicts.into_iter().map(|Conflict { setting, ours, theirs }| {
        let [ours, theirs] =
            [ours, theirs].map(|value| value.unwrap_or_else(|| "nothing".to_owned()));
        format!(
            "{CONFLICT}{setting}: this file has {ours}, but it was changed to {theirs} meanwhile. \
             Set it below, and delete this line.\n"
        )
    });
    Ok(lines.collect::<String>() + &text)
}

/// Marks a text that an editor has saved after its draft was removed.
pub(super) fn without_base(text: &str) -> String {
    format!(
        "{CONFLICT}the whole file: it was saved after its `leasehold edit` had ended, and undoes \
         every change since then if you delete this line.\n{text}"
    )
}

fn conflict_lines(text: &str) -> impl Iterator<Item = &str> {
    text.lines().filter(|line| line.starts_with(CONFLICT))
}

/// The settings whose conflicts are not resolved. Their values are left out, since they may be secret.
pub(super) fn conflicts(text: &str) -> Vec<&str> {
    conflict_lines(text).filter_map(|line| line[CONFLICT.len()..].split(": ").next()).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    const FILE: &str = "[cluster]\nsecret_file = 'key' # ours\n[cluster.directors]\nds1 = '10.0.0.1'\n\
                        [instance.web]\nvirtual_router_id = 51\ninterface = 'eth0'\npriority = 150\n\
                        virtual_ipaddress = ['10.0.0.100/24']\n";

    /// The file matched the cluster when both were [`FILE`].
    fn snapshot(file: &str, running: &str) -> Snapshot {
        let contents = json!({"config": Version::of(FILE).unwrap().config, "settings": {}});
        let last_match = serde_json::from_value(json!({"contents": contents, "revision": 1}));
        let mut running = Version::of(running).unwrap();
        running.settings = running.settings.or(Settings::OF_NEW_CLUSTER);
        Snapshot {
            revision: 2,
            running,
            file: Some(file.to_owned()),
            last_match: last_match.unwrap(),
        }
    }

    fn open(snapshot: &Snapshot) -> (String, Base) {
        let (text, base) = snapshot.begin().unwrap();
        snapshot.rebase(&text, &base).unwrap()
    }

    fn without_first_line(text: &str) -> &str {
        text.split_once('\n').unwrap().1
    }

    #[test]
    fn a_draft_gains_the_changes_of_the_cluster_and_of_the_file() {
        let (pending, running) = (FILE.replace("150", "160"), FILE.replace("51", "52"));
        let (text, base) = open(&snapshot(&pending, &running));
        assert_eq!(text, pending.replace("51", "52"));
        let later = snapshot(&pending.replace("'key'", "\"new\""), FILE);
        let (text, _) = later.rebase(&text.replace("eth0", "eth1"), &base).unwrap();
        assert_eq!(text, later.file.unwrap().replace("eth0", "eth1"));
    }

    #[test]
    fn a_resolved_conflict_comes_back_only_with_a_new_change() {
        let now = |priority| snapshot(&FILE.replace("150", "160"), &FILE.replace("150", priority));
        let (text, base) = open(&now("170"));
        assert_eq!(conflicts(&text), ["instance.web.priority"]);
        let after = |priority| now(priority).rebase(without_first_line(&text), &base).unwrap().0;
        assert_eq!([conflicts(&after("170")).len(), conflicts(&after("180")).len()], [0, 1]);
    }

    #[test]
    fn an_invalid_file_is_opened_as_it_is_and_merged_once_it_is_corrected() {
        for mistake in ["150 =", "1500", "150\n[cluster.x]"] {
            let now = snapshot(&FILE.replace("150", mistake), &FILE.replace("51", "52"));
            let (text, base) = open(&now);
            assert_eq!(Some(&text), now.file.as_ref());
            let (text, _) = now.rebase(&text.replace(mistake, "160"), &base).unwrap();
            assert_eq!(text, FILE.replace("150", "160").replace("51", "52"));
        }
    }

    #[test]
    fn a_pending_edit_stays_if_a_later_change_makes_the_merge_invalid() {
        let other = |name| {
            format!(
                "{FILE}[instance.{name}]\nvirtual_router_id = 9\ninterface = 'eth0'\n\
                 virtual_ipaddress = ['10.0.0.9/24']\n"
            )
        };
        let (text, base) = open(&snapshot(&other("a"), FILE));
        let (text, _) = snapshot(&other("a"), &other("b")).rebase(&text, &base).unwrap();
        assert!(text.contains("[instance.a]") && text.contains("[instance.b]"), "{text}");
    }

    #[test]
    fn a_file_that_never_matched_and_a_newly_stated_setting_undo_nothing_unasked() {
        let stranger = snapshot(&FILE.replace("150", "160"), FILE);
        let (text, _) = open(&Snapshot { last_match: LastMatch::default(), ..stranger });
        assert_eq!(conflicts(&text), ["the whole file"]);

        let quorum = |value| FILE.replace("# ours", &format!("\nquorum = '{value}'"));
        let (_, base) = open(&snapshot(FILE, FILE));
        let (text, _) = snapshot(FILE, &quorum("dynamic")).rebase(&quorum("fixed"), &base).unwrap();
        assert_eq!(conflicts(&text), ["cluster.quorum"]);
    }
}
