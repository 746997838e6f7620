//! Reports on the paths that carry this node's renewals to the voters.

use serde_json::Value;

use super::Finding;
use crate::cli::overview::path_faults;

const CHECK: &str = "paths";

pub(super) fn examine(status: &Value) -> Vec<Finding> {
    let faults = path_faults(status);
    if !faults.is_empty() {
        return faults.into_iter().map(|fault| Finding::warning(CHECK, fault)).collect();
    }
    let paths = status["node"]["paths"].as_array().into_iter().flatten();
    let working = paths.filter(|path| path["up"] == true).filter_map(|path| {
        Some(format!("{} over {}", path["voter"].as_str()?, path["path"].as_str()?))
    });
    let list = working.reduce(|all, next| format!("{all}, {next}"));
    list.map(|list| Finding::ok(CHECK, format!("renewals reach {list}"))).into_iter().collect()
}
