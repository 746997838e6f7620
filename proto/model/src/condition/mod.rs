//! Conditions: what is wrong with a member or an instance. Placement and every view use these.

mod code;
mod problem;

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::Revision;

pub use code::{Code, Tag};
pub use problem::Problem;

/// The subject of [`Condition::as_forewarning`].
const FOREWARNING: &str = "forewarning";

/// How much a condition matters, from best to worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Severity {
    /// Worth knowing, but no fault.
    Notice,
    /// A fault that moves no VIP.
    Warning,
    /// Some clients might get no reply from the director.
    Suspect,
    /// The director can serve only part of the instance, or has yet to show that it can serve it.
    Impaired,
    /// The director recently missed a grant.
    Probation,
    /// The director would learn of a grant only after the grant has expired.
    Behind,
    /// The director gets no lease.
    Ineligible,
    /// Clients are refused now.
    Down,
}

impl Severity {
    pub const ALL: [Self; 8] = [
        Self::Notice,
        Self::Warning,
        Self::Suspect,
        Self::Impaired,
        Self::Probation,
        Self::Behind,
        Self::Ineligible,
        Self::Down,
    ];

    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Notice => "notice",
            Self::Warning => "warning",
            Self::Suspect => "suspect",
            Self::Impaired => "impaired",
            Self::Probation => "probation",
            Self::Behind => "behind",
            Self::Ineligible => "ineligible",
            Self::Down => "down",
        }
    }
}

/// One fact about a member. Its scope is given by its place in [`Conditions`].
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Condition {
    pub severity: Severity,
    pub code: Code,
    /// The script, interface or path concerned, if a scope can have this code more than once.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub subject: String,
    /// What is wrong, for the operator.
    pub reason: String,
    /// `None` if the remedy of the code applies.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub remedy: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cause: Option<ConditionCause>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub since: Option<Since>,
    /// An operator's unfinished work explains the condition, so it is no incident.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_expected: bool,
    /// The remedy is not the recovery that [`Tag::Recovery`] announces. A condition of an older member
    /// lacks this, and errs towards the warning against split brain.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub omits_recovery: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ConditionCause {
    /// If this interface is down, that explains the condition.
    Interface(String),
    /// What keeps a script from starting, in words that follow the script's name.
    ScriptError(String),
}

/// When a member first saw a condition: by its wall clock, and under which configuration.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Since {
    pub unix_ms: u64,
    pub revision: Revision,
}

impl Condition {
    /// A condition with the usual severity of its code.
    #[must_use]
    pub fn new(code: Code, problem: impl Into<Problem>) -> Self {
        let severity = code.severity();
        let Problem { reason, remedy } = problem.into();
        let (subject, cause, since, is_expected, omits_recovery) = Default::default();
        Self { severity, code, subject, reason, remedy, cause, since, is_expected, omits_recovery }
    }

    /// The reason, followed by the remedy if the condition has its own.
    #[must_use]
    pub fn text(&self) -> String {
        Problem { reason: self.reason.clone(), remedy: self.remedy.clone() }.to_string()
    }

    #[must_use]
    pub fn with_remedy(self, remedy: impl Into<String>) -> Self {
        Self { remedy: Some(remedy.into()), ..self }
    }

    #[must_use]
    pub fn with_severity(self, severity: Severity) -> Self {
        Self { severity, ..self }
    }

    #[must_use]
    pub fn expected_if(self, is_expected: bool) -> Self {
        Self { is_expected, ..self }
    }

    #[must_use]
    pub fn about(self, subject: impl Into<String>) -> Self {
        Self { subject: subject.into(), ..self }
    }

    /// Marks a shortage that has dropped no connection yet.
    #[must_use]
    pub fn as_forewarning(self) -> Self {
        self.about(FOREWARNING)
    }

    /// Whether the member drops new connections, for lack of conntrack entries or source ports.
    #[must_use]
    pub fn is_exhaustion(&self) -> bool {
        [Code::ConntrackFull, Code::SourcePortsLow].contains(&self.code)
            && self.subject != FOREWARNING
    }

    /// The condition of an instance whose bind probe, or check for other clusters, is pending.
    #[must_use]
    pub fn bind_untested() -> Self {
        Self::new(Code::BindUntested, "it has not test-bound the VIPs yet")
    }

    /// The condition of a tracked script that can't be started. `why` follows the script's name.
    #[must_use]
    pub fn script_cannot_start(script: &str, why: &str) -> Self {
        let condition = Self::new(Code::ScriptCannotStart, format!("script {script} {why}"));
        Self { cause: Some(ConditionCause::ScriptError(why.to_owned())), ..condition.about(script) }
    }

    /// Turns [`script_cannot_start`](Self::script_cannot_start) into a warning that the script is
    /// ignored.
    pub fn ignore_script(&mut self) {
        if let Some(ConditionCause::ScriptError(why)) = &self.cause {
            self.reason = format!("script {} is ignored: it {why}", self.subject);
            self.severity = Severity::Warning;
        }
    }

    fn key(&self) -> (Code, &str) {
        (self.code, &self.subject)
    }
}

/// The conditions of one member. Each concerns one instance, or with `None` the whole member.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Conditions {
    of_member: Vec<Condition>,
    of_instances: BTreeMap<String, Vec<Condition>>,
}

impl Conditions {
    /// Adds `condition`, or replaces the condition with the same scope, code and subject.
    pub fn insert(&mut self, instance: Option<&str>, condition: Condition) {
        let list = match instance {
            Some(name) => self.of_instances.entry(name.to_owned()).or_default(),
            None => &mut self.of_member,
        };
        match list.binary_search_by(|known| known.key().cmp(&condition.key())) {
            Ok(index) => list[index] = condition,
            Err(index) => list.insert(index, condition),
        }
    }

    /// Adds a condition of `instance`, with the usual severity of its code.
    pub fn add(&mut self, instance: &str, code: Code, problem: impl Into<Problem>) {
        self.insert(Some(instance), Condition::new(code, problem));
    }

    pub fn retain(&mut self, mut keep: impl FnMut(Option<&str>, &Condition) -> bool) {
        self.of_member.retain(|condition| keep(None, condition));
        self.of_instances.retain(|name, list| {
            list.retain(|condition| keep(Some(name), condition));
            !list.is_empty()
        });
    }

    /// Removes every condition that has one of `codes`.
    pub fn remove(&mut self, codes: &[Code]) {
        self.retain(|_, condition| !codes.contains(&condition.code));
    }

    #[must_use]
    pub fn of(&self, instance: Option<&str>) -> &[Condition] {
        match instance {
            Some(name) => self.of_instances.get(name).map_or(&[], Vec::as_slice),
            None => &self.of_member,
        }
    }

    #[must_use]
    pub fn find(&self, instance: Option<&str>, code: Code) -> Option<&Condition> {
        self.of(instance).iter().find(|condition| condition.code == code)
    }

    /// What the member knows of a fork of the history.
    #[must_use]
    pub fn fork(&self) -> Option<&Condition> {
        self.find(None, Code::ForkLost).or_else(|| self.find(None, Code::Fork))
    }

    /// The shortage for which the member drops new connections.
    #[must_use]
    pub fn exhaustion(&self) -> Option<&Condition> {
        self.of_member.iter().find(|condition| condition.is_exhaustion())
    }

    /// The condition in this scope that has the code and subject of `other`.
    #[must_use]
    pub fn find_same(&self, instance: Option<&str>, other: &Condition) -> Option<&Condition> {
        self.of(instance).iter().find(|condition| condition.key() == other.key())
    }

    pub fn iter(&self) -> impl Iterator<Item = (Option<&str>, &Condition)> {
        let of_instances = self.of_instances.iter().flat_map(|(name, list)| {
            list.iter().map(move |condition| (Some(name.as_str()), condition))
        });
        self.of_member.iter().map(|condition| (None, condition)).chain(of_instances)
    }
}
