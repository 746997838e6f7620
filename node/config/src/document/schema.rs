//! The JSON Schema of the document, derived from the shapes of its settings.

use serde_json::{Map, Value, json};

use super::codec::{Shape, Table};

/// Returns the JSON Schema as text.
#[must_use]
pub fn json_schema() -> String {
    let mut defs = Defs::default();
    let mut root = defs.object(super::shape().table().expect("the document is a table"));
    root["$schema"] = json!("https://json-schema.org/draft/2020-12/schema");
    root["title"] = json!("Leasehold configuration");
    root["$defs"] = Value::Object(defs.0);
    root.sort_all_objects();
    format!("{root:#}\n")
}

/// The schemas of tables, by name.
#[derive(Default)]
struct Defs(Map<String, Value>);

impl Defs {
    fn schema(&mut self, shape: &Shape) -> Value {
        match shape {
            Shape::Boolean => json!({ "type": "boolean" }),
            Shape::Integer(range) => {
                json!({ "type": "integer", "minimum": range.start(), "maximum": range.end() })
            }
            Shape::Text(_) | Shape::Word => json!({ "type": "string" }),
            Shape::Choice(words) if words.len() == 1 => json!({ "const": words[0] }),
            Shape::Choice(words) => json!({ "type": "string", "enum": words }),
            Shape::List(item) => json!({ "type": "array", "items": self.schema(item) }),
            Shape::Named(item) => {
                json!({ "type": "object", "additionalProperties": self.schema(item) })
            }
            Shape::Table(table) => self.reference(table),
            Shape::Either(short, long) => {
                json!({ "anyOf": [self.schema(short), self.schema(long)] })
            }
            Shape::Variants { each, .. } => {
                let each: Value = each.iter().map(|(_, table)| self.reference(table)).collect();
                json!({ "anyOf": each })
            }
        }
    }

    /// Puts the table in `$defs` and returns a `$ref`: "a real server" becomes `real_server`. If a
    /// different table has that name already, returns the schema inline.
    fn reference(&mut self, table: &Table) -> Value {
        let noun = table.noun.trim_start_matches("an ").trim_start_matches("a ");
        let name = noun.trim_matches(['[', ']']).replace([' ', '.'], "_");
        let object = self.object(table);
        let defined = self.0.entry(&name).or_insert_with(|| object.clone());
        if *defined == object { json!({ "$ref": format!("#/$defs/{name}") }) } else { object }
    }

    fn object(&mut self, table: &Table) -> Value {
        let mut object = json!({ "type": "object", "additionalProperties": false });
        for key in &table.keys {
            let mut schema = self.schema(&key.shape);
            schema["description"] = json!(key.help);
            if let Some(default) = key.default.as_ref().and_then(|text| text.parse().ok()) {
                schema["default"] = default;
            }
            object["properties"][key.name] = schema;
        }
        let required = table.keys.iter().filter(|key| key.is_required());
        let required: Vec<&str> = required.map(|key| key.name).collect();
        if !required.is_empty() {
            object["required"] = json!(required);
        }
        object
    }
}
