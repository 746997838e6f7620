//! Runs the files and client commands of docs/recipes with the real programs.

mod forwarding;
mod patroni;
mod services;
