//! Validates documents against a JSON Schema with Debian's `python3-jsonschema`.

use std::io::{BufRead, BufReader, Write};
use std::process::{Child, ChildStdout, Command, Stdio};

use serde_json::Value;

/// Reads the schema from the first line. For each further line, prints the list of validation
/// errors.
const SCRIPT: &str = "
import json, sys
from jsonschema import Draft202012Validator as Validator
schema = json.loads(sys.stdin.readline())
Validator.check_schema(schema)
validator = Validator(schema)
for line in sys.stdin:
    errors = validator.iter_errors(json.loads(line))
    print(json.dumps([f'{error.json_path}: {error.message}' for error in errors]), flush=True)
";

pub(crate) struct Validator {
    python: Child,
    answers: BufReader<ChildStdout>,
}

impl Validator {
    pub(crate) fn start(schema: &str) -> Self {
        let mut python = Command::new("/usr/bin/python3")
            .args(["-c", SCRIPT])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .expect("install python3-jsonschema");
        let answers = BufReader::new(python.stdout.take().expect("it is piped"));
        let mut validator = Self { python, answers };
        validator.send(&serde_json::from_str(schema).expect("the schema is JSON"));
        validator
    }

    pub(crate) fn errors(&mut self, document: &Value) -> Vec<String> {
        self.send(document);
        let mut answer = String::new();
        self.answers.read_line(&mut answer).expect("the validator answers");
        serde_json::from_str(&answer).expect("the validator runs: see its standard error")
    }

    pub(crate) fn is_valid(&mut self, document: &Value) -> bool {
        self.errors(document).is_empty()
    }

    fn send(&mut self, value: &Value) {
        let input = self.python.stdin.as_mut().expect("it is piped");
        input.write_all(format!("{value}\n").as_bytes()).expect("the validator reads");
    }
}

impl Drop for Validator {
    /// `wait` closes the process's stdin, which makes it exit.
    fn drop(&mut self) {
        drop(self.python.wait());
    }
}
