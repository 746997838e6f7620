//! The cluster and its members: founding, joining, addresses, certificates, storage and recovery.

mod address;
mod armed_maintenance;
mod bootstrap;
mod certificate;
mod cluster_file;
mod copies;
mod credentials;
mod damaged_log;
mod durability;
mod forks;
mod full_disk;
mod large_changes;
mod membership;
mod overload;
mod pair;
mod quorum;
mod recover;
mod rejected_callers;
mod releases;
mod repeatable;
mod restored;
mod setup;
mod timing;
mod witness;
