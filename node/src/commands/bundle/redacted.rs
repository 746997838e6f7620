//! Removes the secrets from JSON text while it is serialized, without building its tree.

use std::collections::BTreeMap;

use leasehold_node_config::redact::Redactor;
use serde::ser::Error;
use serde::{Deserialize, Serialize, Serializer};
use serde_json::value::RawValue;

pub(super) struct Redacted<'a> {
    redactor: &'a Redactor,
    json: &'a RawValue,
}

impl<'a> Redacted<'a> {
    pub(super) fn new(redactor: &'a Redactor, json: &'a RawValue) -> Self {
        Self { redactor, json }
    }

    fn parse<T: Deserialize<'a>, E: Error>(&self) -> Result<T, E> {
        serde_json::from_str(self.json.get()).map_err(E::custom)
    }
}

impl Serialize for Redacted<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let part = |json| Self::new(self.redactor, json);
        match self.json.get().bytes().next() {
            Some(b'{') => {
                let fields: BTreeMap<String, &RawValue> = self.parse()?;
                serializer.collect_map(fields.into_iter().map(|(key, json)| (key, part(json))))
            }
            Some(b'[') => serializer.collect_seq(self.parse::<Vec<_>, _>()?.into_iter().map(part)),
            Some(b'"') => self.redactor.message(&self.parse::<String, _>()?).serialize(serializer),
            Some(_) | None => self.json.serialize(serializer),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_secret_is_removed_at_any_depth_even_if_it_is_escaped() {
        let mut redactor = Redactor::default();
        redactor.add_secret("open\"sesame");
        let json = r#" {"a": [1, null, {"b": "say open\"ses\u0061me"}]} "#;
        let json = RawValue::from_string(json.to_owned()).unwrap();
        let text = serde_json::to_string(&Redacted::new(&redactor, &json)).unwrap();
        assert_eq!(text, r#"{"a":[1,null,{"b":"say (hidden)"}]}"#);
    }
}
