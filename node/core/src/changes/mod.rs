//! Changes of the configuration and the timing, and the migration from keepalived.

pub mod carry_over;
pub mod cluster_file;
pub mod migration;
pub mod plan;
pub mod timing_measurement;
