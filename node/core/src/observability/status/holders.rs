//! The holders' view of a virtual server, which every member adds to its own.
//!
//! Only a holder's checks decide where clients go, and only its kernel counts their traffic.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{Check, RealServer, VirtualServer};

/// Whose view of a virtual server the status has. If no holder has answered, `quorum` and `state`
/// are this member's own.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default, remote = "Self")]
pub struct Holders {
    /// The age of the oldest answer.
    pub age_ms: u64,
    /// This member is among them if it is a holder.
    pub answered: Vec<String>,
    pub quorum: bool,
    pub state: Option<String>,
    pub unanswered: Vec<String>,
}

/// A real server as its holder sees it. Of several holders, the first that does not find it up
/// speaks for all, and the connections are their sum.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default, remote = "Self")]
pub struct OnHolder {
    pub active: Option<u32>,
    pub check_results: Vec<Check>,
    /// The state by the checks of this member and of further holders, where it is another.
    pub differs: BTreeMap<String, String>,
    pub director: String,
    pub inactive: Option<u32>,
    pub state: String,
    pub weight: u16,
    pub why: Option<String>,
}

/// What one holder's kernel has sent to a real server. The counters can start again at any time.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, remote = "Self")]
pub struct Counters {
    pub connections: u64,
    pub director: String,
    /// From clients. Only IPVS counts bytes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub in_bytes: Option<u64>,
    /// To clients. Only replies by NAT pass the director.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub out_bytes: Option<u64>,
    /// When the kernel was read, by a clock that only this director has.
    pub read_ms: u64,
}

/// A holder of a virtual server, and what this member has from it.
#[derive(Clone, Copy, Debug)]
pub enum HolderAnswer<'a> {
    /// This member is the holder.
    Own,
    Fetched {
        server: &'a VirtualServer,
        age_ms: u64,
    },
    Missing,
}

impl VirtualServer {
    /// Adds the holders' views to the view of the member `own_name`, and changes no other field.
    pub fn add_holders(&mut self, own_name: &str, answers: &[(String, HolderAnswer<'_>)]) {
        let mut holders = Holders::default();
        let mut fetched = Vec::new();
        let mut is_holder = false;
        for (name, answer) in answers {
            match *answer {
                HolderAnswer::Own => is_holder = true,
                HolderAnswer::Fetched { server, age_ms } => {
                    fetched.push((name.as_str(), server));
                    holders.age_ms = holders.age_ms.max(age_ms);
                }
                HolderAnswer::Missing => {
                    holders.unanswered.push(name.clone());
                    continue;
                }
            }
            holders.answered.push(name.clone());
        }
        let views = fetched.iter().map(|(_, server)| *server).chain(is_holder.then_some(&*self));
        let worst = views.min_by_key(|server| server.quorum).unwrap_or(self);
        self.holders =
            Some(Holders { quorum: worst.quorum, state: worst.state.clone(), ..holders });

        let mut by_address: BTreeMap<&str, Vec<(&str, &RealServer)>> = BTreeMap::new();
        for (name, server) in fetched {
            for real in &server.real_servers {
                by_address.entry(&real.address).or_default().push((name, real));
            }
        }
        for real in &mut self.real_servers {
            let Some(others) = by_address.get(real.address.as_str()) else { continue };
            real.on_holder = on_holder((own_name, real), is_holder, others);
            real.counters.extend(others.iter().flat_map(|(_, other)| &other.counters).cloned());
        }
    }

    /// Puts the holders' view in the place of this member's, for display.
    pub fn adopt_holders_view(&mut self) {
        let Some(holders) = &self.holders else { return };
        self.quorum = holders.quorum;
        self.state.clone_from(&holders.state);
        if let Some(sorry) = &mut self.sorry_server {
            sorry.serves = !holders.quorum;
        }
        for real in &mut self.real_servers {
            let Some(held) = &real.on_holder else { continue };
            real.active = held.active;
            real.check_results.clone_from(&held.check_results);
            real.inactive = held.inactive;
            real.state.clone_from(&held.state);
            real.weight = held.weight;
            real.why.clone_from(&held.why);
        }
    }
}

fn on_holder(
    own: (&str, &RealServer),
    is_holder: bool,
    others: &[(&str, &RealServer)],
) -> Option<OnHolder> {
    let holders = || is_holder.then_some(&own).into_iter().chain(others);
    let (director, shown) = holders().min_by_key(|(_, real)| real.state == "up")?;
    let sum = |of: fn(&RealServer) -> Option<u32>| {
        holders().filter_map(|(_, real)| of(real)).reduce(u32::saturating_add)
    };
    // Without results of its own, a member only repeats what the holder has reported.
    let differs = others.iter().chain([&own]).filter(|(_, real)| {
        !real.check_results.is_empty() && real.state != "unknown" && real.state != shown.state
    });
    Some(OnHolder {
        active: sum(|real| real.active),
        check_results: shown.check_results.clone(),
        differs: differs.map(|(name, real)| ((*name).to_owned(), real.state.clone())).collect(),
        director: (*director).to_owned(),
        inactive: sum(|real| real.inactive),
        state: shown.state.clone(),
        weight: shown.weight,
        why: shown.why.clone(),
    })
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    /// One member's view of a virtual server with one real server.
    fn view(director: &str, state: &str, active: Option<u32>) -> VirtualServer {
        let counters = Vec::from_iter(active.map(|_| json!({"director": director})));
        let real = json!({
            "address": "10.0.0.1:80", "state": state, "active": active, "counters": counters,
            "check_results": [{"kind": "tcp"}],
        });
        let server = json!({"quorum": state == "up", "state": state, "real_servers": [real]});
        serde_json::from_value(server).unwrap()
    }

    fn fetched<'a>(name: &str, server: &'a VirtualServer) -> (String, HolderAnswer<'a>) {
        (name.to_owned(), HolderAnswer::Fetched { server, age_ms: 7 })
    }

    fn real(server: &VirtualServer) -> Value {
        serde_json::to_value(&server.real_servers[0]).unwrap()
    }

    #[test]
    fn a_standby_keeps_its_own_fields_and_names_its_disagreement() {
        let mut own = view("ds2", "up", None);
        own.add_holders("ds2", &[fetched("ds1", &view("ds1", "down", Some(3)))]);
        let written = real(&own);
        assert_eq!([&written["state"], &written["on_holder"]["state"]], ["up", "down"]);
        assert_eq!(written["on_holder"]["differs"], json!({"ds2": "up"}));
        assert!(own.quorum && written["active"].is_null());
        own.adopt_holders_view();
        assert!(!own.quorum && real(&own)["state"] == "down" && real(&own)["active"] == 3);
    }

    #[test]
    fn a_member_without_checks_does_not_disagree() {
        let mut own = view("witness", "down", None);
        own.real_servers[0].check_results.clear();
        own.add_holders("witness", &[fetched("ds1", &view("ds1", "up", Some(0)))]);
        assert_eq!(real(&own)["on_holder"]["differs"], json!({}));
    }

    #[test]
    fn several_holders_show_the_failure_and_the_sum_of_their_connections() {
        let mut own = view("ds1", "up", Some(2));
        let other = view("ds2", "down", Some(3));
        let missing = ("ds3".to_owned(), HolderAnswer::Missing);
        let answers = [("ds1".to_owned(), HolderAnswer::Own), fetched("ds2", &other), missing];
        own.add_holders("ds1", &answers);
        let holders = json!({
            "age_ms": 7, "answered": ["ds1", "ds2"], "quorum": false, "state": "down",
            "unanswered": ["ds3"],
        });
        assert_eq!(serde_json::to_value(&own.holders).unwrap(), holders);
        let held = &real(&own)["on_holder"];
        assert_eq!([&held["active"], &held["differs"]], [&json!(5), &json!({"ds1": "up"})]);
        assert_eq!(own.real_servers[0].counters.len(), 2);
    }

    #[test]
    fn without_an_answer_the_view_stays_the_members_own() {
        let mut own = view("ds2", "up", None);
        own.add_holders("ds2", &[("ds1".to_owned(), HolderAnswer::Missing)]);
        own.adopt_holders_view();
        assert!(own.quorum && own.real_servers[0].on_holder.is_none());
        assert!(own.holders.unwrap().answered.is_empty());
    }
}
