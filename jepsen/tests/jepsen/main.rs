//! A short chaos run, and the patches of the planted faults.

mod chaos;
mod pair;
mod planted;
