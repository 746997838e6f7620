//! What operators use: commands, the API, monitoring, notifications and keepalived.conf.

mod alerts;
mod api;
mod arbiter_script;
mod arbiter_setting;
mod bundle;
mod conditions;
mod demo;
mod doctor;
mod edit;
mod events;
mod guesses;
mod http;
mod imported;
mod keep_serving;
mod keepalived_conf;
mod keepalived_verdicts;
mod maintenance;
mod manual_links;
mod notify;
mod refusals;
mod reload;
mod revisions;
mod safeguards;
mod signals;
mod slips;
mod status;
