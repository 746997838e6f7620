//! The daemon and its guard. What is public serves the command line, and is no stable interface.
//!
//! The modules are listed by rank, highest first, with an empty line between two ranks. A module
//! uses only modules of lower rank. `tests/tests/tidy` checks that rule here, and in every module
//! whose comment refers to this file.
#![allow(rustdoc::private_intra_doc_links, reason = "the comments are for readers of the code")]

pub mod daemon;

pub mod api;

pub mod director;

pub mod member;

pub mod support;
