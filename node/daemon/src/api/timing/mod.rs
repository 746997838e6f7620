//! Measures the members' latencies, and changes the cluster's timing profile.

pub(crate) mod change;
mod measure;
