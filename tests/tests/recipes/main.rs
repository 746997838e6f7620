//! Runs the files and client commands of docs/recipes with the real programs.

mod patroni;
mod recipe;
mod services;
