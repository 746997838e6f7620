//! Tells a change of the cluster's members from an edit of the list in a file.

use leasehold_node_config::cluster_file::ListedMember;
use serde::{Deserialize, Serialize};

/// The members on which the file and the cluster have agreed, and which one of them still has.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AgreedMembers(Vec<ListedMember>);

impl AgreedMembers {
    /// If the file `is_edited` and still lists a removed member, that host may be meant to join again.
    pub fn record(&mut self, listed: &[ListedMember], joined: &[ListedMember], is_edited: bool) {
        self.0.retain(|member| match listed.contains(member) {
            true => !joined.contains(member) && !is_edited,
            false => joined.contains(member),
        });
        self.0.extend(listed.iter().filter(|member| joined.contains(member)).cloned());
        self.0.sort_by(|one, other| one.name.cmp(&other.name));
    }

    /// The list with the members that have joined, moved or left. Its own edits stay.
    #[must_use]
    pub fn update(&self, listed: &[ListedMember], joined: &[ListedMember]) -> Vec<ListedMember> {
        let has_left = |member: &ListedMember| self.0.contains(member) && !joined.contains(member);
        let kept = Vec::from_iter(listed.iter().filter(|member| !has_left(member)).cloned());
        let is_new = |member: &&ListedMember| {
            !self.0.contains(member)
                && kept.iter().all(|own| own.name != member.name && own.address != member.address)
        };
        kept.iter().chain(joined.iter().filter(is_new)).cloned().collect()
    }
}

#[cfg(test)]
mod tests {
    use leasehold_model::Role;

    use super::*;

    /// Each word is a name of one letter, followed by an address.
    fn members(words: &str) -> Vec<ListedMember> {
        let all = words.split(' ').map(|word| word.split_at(1));
        all.map(|(name, address)| ListedMember {
            name: name.to_owned(),
            address: address.to_owned(),
            role: Role::Director,
        })
        .collect()
    }

    #[test]
    fn the_list_follows_the_cluster_and_keeps_its_edits() {
        for (listed, joined, is_edited, expected) in [
            ("a1 b2", "a1 b2 c3", false, "a1 b2 c3"),
            ("a1 b2", "a1", false, "a1"),
            ("a1 b2", "a1 b9", false, "a1 b9"),
            ("a1 b2 c3", "a1 b2", true, "a1 b2 c3"),
            ("a1", "a1 b2", true, "a1"),
            ("a1 c2", "a1 b2", true, "a1 c2"),
            ("a1 b2", "a1", true, "a1 b2"),
        ] {
            let (mut agreed, listed, joined) =
                (AgreedMembers::default(), members(listed), members(joined));
            agreed.record(&members("a1 b2"), &members("a1 b2"), false);
            agreed.record(&listed, &joined, is_edited);
            assert_eq!(agreed.update(&listed, &joined), members(expected));
        }
    }
}
