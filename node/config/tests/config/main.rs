//! The configuration formats against their test data, and the files generated from them.

mod bad;
mod conformance;
mod corpus;
mod keywords;
mod robust;
mod roundtrip;
mod saved;
mod schema;
mod validator;
