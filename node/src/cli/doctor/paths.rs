//! Lists the working paths from this node to the voters. A failed path is among the conditions.

use serde_json::Value;

use super::Finding;

const CHECK: &str = "paths";

pub(super) fn examine(status: &Value) -> Vec<Finding> {
    let paths = status["node"]["paths"].as_array().into_iter().flatten();
    let working = paths.filter(|path| path["up"] == true).filter_map(|path| {
        Some(format!("{} over {}", path["voter"].as_str()?, path["path"].as_str()?))
    });
    let list = working.reduce(|all, next| format!("{all}, {next}"));
    list.map(|list| Finding::ok(CHECK, format!("renewals reach {list}"))).into_iter().collect()
}
