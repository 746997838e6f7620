//! What operators use: commands, the API, monitoring, notifications and keepalived.conf.

mod api;
mod conditions;
mod doctor;
mod edit;
mod events;
mod http;
mod imported;
mod keep_serving;
mod keepalived_conf;
mod keepalived_verdicts;
mod notify;
mod refusals;
mod revisions;
