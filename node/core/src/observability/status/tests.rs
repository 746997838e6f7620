//! Reads documents that real daemons wrote. A release's file is named by its version and commit.

use serde_json::{Value, json};

use super::*;

const RELEASED: [&str; 5] = [
    include_str!("documents/0.1.0-ac72b9c.json"),
    include_str!("documents/0.1.0-ca77a2e.json"),
    include_str!("documents/0.1.0-ca77a2e-no-quorum.json"),
    include_str!("documents/0.2.0-ad91343b.json"),
    include_str!("documents/0.2.0-ad91343b-no-quorum.json"),
];

/// What this version writes. Add new keys here.
const CURRENT: [&str; 2] =
    [include_str!("documents/current.json"), include_str!("documents/current-no-quorum.json")];

fn rewritten(text: &str) -> String {
    serde_json::to_string(&serde_json::from_str::<Status>(text).unwrap()).unwrap()
}

fn assert_contains(whole: Option<&Value>, part: &Value, path: &str) {
    let whole = whole.unwrap_or_else(|| panic!("{path} is missing"));
    if let Some(fields) = part.as_object() {
        for (key, field) in fields {
            assert_contains(whole.get(key), field, &format!("{path}/{key}"));
        }
    } else if let Some(items) = part.as_array() {
        for (nth, item) in items.iter().enumerate() {
            assert_contains(whole.get(nth), item, &format!("{path}/{nth}"));
        }
    } else {
        assert_eq!(whole, part, "{path}");
    }
}

#[test]
fn every_value_of_a_released_version_is_read_and_still_written() {
    for text in RELEASED {
        let again = serde_json::from_str(&rewritten(text)).unwrap();
        assert_contains(Some(&again), &serde_json::from_str(text).unwrap(), "");
    }
}

#[test]
fn the_keys_keep_their_order_and_their_nulls() {
    for text in CURRENT {
        assert_eq!(rewritten(text), text.trim_end());
    }
}

#[test]
fn the_keys_and_words_of_a_newer_version_are_no_error() {
    let mut newer: Value = serde_json::from_str(CURRENT[0]).unwrap();
    newer["cluster"]["region"] = json!({"names": ["west"]});
    newer["nodes"][0]["role"] = json!("observer");
    newer["nodes"][0]["state"] = json!("asleep");
    newer["instances"][0]["cause"] = json!("evicted");
    let status: Status = serde_json::from_str(&newer.to_string()).unwrap();
    assert_eq!((status.nodes[0].role, status.nodes[0].state.as_str()), (None, "asleep"));
    assert_eq!((status.nodes[1].role, status.instances[0].cause), (Some(Role::Director), None));
}
