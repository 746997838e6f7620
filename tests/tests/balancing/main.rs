//! Load balancing with IPVS and nftables, and the health of real servers.

mod by_commands;
mod checks;
mod default_checks;
mod drain_wait;
mod failing_servers;
mod firewall_reload;
mod host_libraries;
mod ipvsadm;
mod many_services;
mod methods;
mod missing_services;
mod nat;
mod new_real_server;
mod one_network;
mod open_connections;
mod overrides;
mod realserver;
mod returning_director;
mod server_notifications;
mod shortage;
mod source_vip;
mod timeouts;
mod without_vip;
