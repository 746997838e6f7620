//! One member's line in an explanation, as text and as JSON.

use std::collections::BTreeMap;
use std::fmt;

use leasehold_model::{Code, Condition, Tag};
use serde::{Serialize, Serializer};

use super::span;
use crate::placement::{Candidacy, Rank, describe_bar};

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Part {
    pub name: String,
    pub holds: bool,
    pub eligible_ms: Option<u64>,
    #[serde(flatten, serialize_with = "serialize_candidacy")]
    pub candidacy: Candidacy,
}

/// The fields of a candidacy in `explain --json`.
#[derive(Serialize)]
struct Fields<'a> {
    conditions: &'a [Condition],
    bars: Vec<Bar>,
    configured: u8,
    delta: i16,
    effective: u8,
    #[serde(skip_serializing_if = "Option::is_none")]
    foreign: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    impaired: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    remark: Option<String>,
}

/// A condition under the name that it had before there were codes.
#[derive(Serialize)]
#[serde(untagged)]
enum Bar {
    Name(&'static str),
    WithDetail(BTreeMap<&'static str, String>),
}

#[expect(
    clippy::wildcard_enum_match_arm,
    reason = "earlier releases have no name for a newer code"
)]
fn bar(condition @ Condition { code, subject, .. }: &Condition) -> Bar {
    let reason = &condition.text();
    let (name, detail) = match code {
        Code::MemberUnreachable => return Bar::Name("unheard"),
        Code::Witness | Code::NeverHolds | Code::Drained | Code::Stopping => {
            return Bar::Name(code.name());
        }
        Code::InterfaceDown => ("interface_down", subject),
        Code::SharedOnLink => ("neighbours", subject),
        Code::Yielding | Code::LeftToKeepalived => ("yields", reason),
        Code::ClientNetwork => ("no_way", reason),
        Code::Lagging => ("lags", reason),
        code if code.has(Tag::Tracking) => ("fault", reason),
        _ => ("unable", reason),
    };
    Bar::WithDetail([(name, detail.clone())].into())
}

fn serialize_candidacy<S: Serializer>(candidacy: &Candidacy, out: S) -> Result<S::Ok, S::Error> {
    let &Candidacy { ref conditions, configured, ref foreign, .. } = candidacy;
    let Rank { priority: effective, delta, .. } = candidacy.rank;
    let bars = candidacy.bars().map(bar).collect();
    let foreign = foreign.as_deref();
    let impaired = candidacy.impairment().map(Condition::text);
    let remark = candidacy.remark();
    Fields { conditions, bars, configured, delta, effective, foreign, impaired, remark }
        .serialize(out)
}

impl Part {
    pub(super) fn rank(&self) -> String {
        let configured = self.candidacy.configured;
        let Rank { priority: effective, delta, .. } = self.candidacy.rank;
        match (configured, delta) {
            _ if self.candidacy.has(Code::NeverHolds) => "excluded".to_owned(),
            (0, 0) => "no priority".to_owned(),
            (0, _) => format!("no priority ({delta:+} by tracking)"),
            (_, 0) => format!("priority {effective}"),
            (_, _) => format!("priority {effective} ({configured}{delta:+} by tracking)"),
        }
    }
}

/// Formats the part of a member's line that follows its priority.
impl fmt::Display for Part {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let candidacy = &self.candidacy;
        if self.holds {
            f.write_str(", holds it")?;
        }
        if let Some(foreign) = &candidacy.foreign {
            write!(f, ", receives adverts from outside the cluster: {foreign}")?;
        }
        if candidacy.rank.may_hold() {
            let since = self.eligible_ms.map(|since| format!(" for {}", span(since)));
            write!(f, ", eligible{}", since.unwrap_or_default())?;
            if let Some(impairment) = candidacy.impairment() {
                write!(f, ", but impaired: {}", impairment.text())?;
            }
        } else {
            let causes = candidacy.bars().filter(|bar| !candidacy.is_consequence(bar));
            let bars: Vec<String> = causes.map(describe_bar).collect();
            write!(f, ", not eligible: {}", bars.join("; "))?;
        }
        candidacy.remark().iter().try_for_each(|remark| write!(f, "; {remark}"))
    }
}
