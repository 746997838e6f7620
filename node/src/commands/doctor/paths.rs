//! Lists the working paths from this node to the voters. A failed path is among the conditions.

use leasehold_node_core::observability::status::Status;

use super::Finding;

const CHECK: &str = "paths";

pub(super) fn examine(status: &Status) -> Vec<Finding> {
    let working = status.node.paths.iter().filter(|path| path.up);
    let working = working.map(|path| format!("{} over {}", path.voter, path.path));
    let list = working.reduce(|all, next| format!("{all}, {next}"));
    list.map(|list| Finding::ok(CHECK, format!("renewals reach {list}"))).into_iter().collect()
}
