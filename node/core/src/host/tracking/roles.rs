//! Recognises the checks that are meant to fail on the director that has a role, as the check of a
//! readers' VIP does on a database's primary. On any other director, their failure is a fault.

use leasehold_model::{Config, Tracking};

use super::{ENDPOINT, Evaluator, Facts, Item, ItemState, SCRIPT, combined, weight};

/// The HTTP status by which a server denies a role. Any other is an error.
const ROLE_DENIED: u16 = 503;

/// The scripts and endpoints that say whether `director` has a role.
pub(super) fn role_checks(config: &Config, director: &str) -> Tracking {
    let mut all = Tracking::default();
    for (name, instance) in config.instances.iter().filter(|(_, own)| own.follow_role) {
        let group = config.sync_groups.values().find(|group| group.members.contains(name));
        let group = group.map(|group| group.tracking_at(director));
        let own = combined(config, &instance.tracking_at(director), group.as_ref());
        all.scripts.extend(own.scripts.into_iter().filter(|(name, entry)| {
            config.scripts.get(name).is_some_and(|item| weight(*entry, item.weight, 0).0 == 0)
        }));
        all.endpoints.extend(own.endpoints.into_iter().filter(|(name, entry)| {
            config.endpoints.get(name).is_some_and(|item| weight(*entry, item.weight, 0).0 == 0)
        }));
    }
    all
}

impl Facts {
    /// Whether the server of a failed HTTP endpoint has responded as if it only lacked a role.
    pub(super) fn may_deny_role(&self, endpoint: &str) -> bool {
        !self.silent_endpoints.contains(endpoint)
            && self.failed_statuses.get(endpoint).is_none_or(|status| *status == ROLE_DENIED)
    }
}

impl Evaluator<'_> {
    pub(super) fn checks_role(&self, item: &Item<'_>) -> bool {
        self.instance.follow_role && item.weight == 0 && [SCRIPT, ENDPOINT].contains(&item.kind)
    }

    /// Whether `item` counts against this director only because it has another instance's role.
    pub(super) fn opposes_role(&self, item: &Item<'_>) -> bool {
        match (item.kind, item.reverse) {
            _ if self.instance.follow_role => false,
            (SCRIPT, true) => self.roles.scripts.contains_key(item.name),
            (ENDPOINT, true) => self.roles.endpoints.contains_key(item.name),
            (ENDPOINT, false) => {
                self.facts.may_deny_role(item.name) && self.has_server_with_role(item.name)
            }
            _ => false,
        }
    }

    /// Whether the endpoint's HTTP server does not deny a role at another URL.
    fn has_server_with_role(&self, name: &str) -> bool {
        let server = |name: &str| {
            let endpoint = self.config.endpoints.get(name)?;
            let url = endpoint.url_of(self.director);
            let (address, _) = endpoint.check(url).ok()?;
            url.reveal().starts_with("http").then_some((address, &endpoint.page.virtualhost))
        };
        let may_pass = |role: &&String| {
            matches!(self.facts.endpoints.get(*role), Some(ItemState::Healthy | ItemState::Unknown))
        };
        let mut servers =
            self.roles.endpoints.keys().filter(may_pass).filter_map(|role| server(role));
        servers.any(|at| Some(at) == server(name))
    }
}
