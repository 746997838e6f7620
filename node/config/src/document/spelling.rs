//! Suggestions for misspelled names.

/// Groups of names that users commonly write for the same setting.
const SYNONYMS: [&[&str]; 3] = [
    &["dev", "interface", "bind_if", "device", "iface"],
    &["virtual_router_id", "vrid"],
    &["virtual_ipaddress", "vip", "vips"],
];

/// Suggests a name from `known`: a synonym of `name`, or a name close enough to be a typo.
pub(crate) fn nearest<'a>(name: &str, known: &[&'a str]) -> Option<&'a str> {
    let synonyms = SYNONYMS.into_iter().find(|all| all.contains(&name)).unwrap_or_default();
    if let Some(same) = synonyms.iter().find(|synonym| known.contains(synonym)) {
        return Some(same);
    }
    let (far, near) = known.iter().map(|key| (distance(key, name), *key)).min()?;
    if far <= 2 && name.len() > 3 {
        return Some(near);
    }
    // The unit suffix may be missing, as in keepalived: `advert_int` for `advert_int_ms`.
    known
        .iter()
        .copied()
        .find(|key| key.strip_prefix(name).is_some_and(|rest| rest.starts_with('_')))
}

/// An edit distance above this is never a typo, so it need not be computed exactly.
const FAR: usize = 3;

/// The edit distance, counting insertions, deletions, replacements and swaps of neighbours.
pub(crate) fn distance(a: &str, b: &str) -> usize {
    let least = a.chars().count().abs_diff(b.chars().count());
    if least > FAR { least } else { strsim::osa_distance(a, b) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_similar_names_are_suggested() {
        let known = ["virtual_router_id", "priority", "mtu"];
        assert_eq!(nearest("virtual_roter_id", &known), Some("virtual_router_id"));
        assert_eq!(nearest("prioirty", &known), Some("priority"));
        assert_eq!(nearest("mut", &known), None, "too short to tell");
        assert_eq!(nearest("colour", &known), None);
        assert_eq!(nearest("advert_int", &["advert_int_ms", "mtu"]), Some("advert_int_ms"));
    }
}
