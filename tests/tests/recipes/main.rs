//! Runs the files and client commands of docs/recipes with the real programs.

mod cloud;
mod cloud_limits;
mod firewalls;
mod forwarding;
mod git;
mod kubernetes;
mod load_balancer;
mod migration;
mod moto;
mod patroni;
mod real_servers;
mod services;
