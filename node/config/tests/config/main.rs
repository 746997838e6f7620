//! Tests the configuration formats against their test data, and checks the generated documentation.

mod bad;
mod conformance;
mod corpus;
mod hints;
mod keywords;
mod merged;
mod rewrite;
mod robust;
mod roundtrip;
mod saved;
mod schema;
mod validator;
