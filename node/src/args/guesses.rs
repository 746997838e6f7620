//! Tips for commands that other programs have. By spelling alone, `logs` would lead to `close`.

use clap::CommandFactory;
use clap::error::{ContextKind, ContextValue, ErrorKind};

use crate::args::Arguments;

pub(crate) fn add_tip(mut error: clap::Error) -> clap::Error {
    if error.kind() == ErrorKind::InvalidSubcommand
        // This still fails for an inner command, such as `rs stop`, to which no tip applies.
        && let Ok(matches) = Arguments::command().allow_external_subcommands(true).try_get_matches()
        && let Some(tip) = matches.subcommand_name().and_then(tip)
    {
        error.remove(ContextKind::SuggestedSubcommand);
        error.insert(ContextKind::Suggested, ContextValue::StyledStrs(vec![tip.into()]));
    }
    error
}

fn tip(guess: &str) -> Option<String> {
    let command = match guess {
        "log" | "logs" | "journal" => {
            let tip = "`leasehold events` shows what has happened in the cluster, and `journalctl \
                       -u leasehold` has this host's log";
            return Some(tip.to_owned());
        }
        "start" | "stop" | "restart" | "enable" | "disable" => {
            &format!("systemctl {guess} leasehold")
        }
        "failover" | "switchover" => "leasehold move INSTANCE --to MEMBER",
        "list" | "ls" | "show" | "info" => "leasehold status",
        "test" | "configtest" | "validate" => "leasehold check",
        "undo" | "revert" => "leasehold rollback",
        "backup" => "leasehold export --cluster",
        "version" => "leasehold --version",
        _ => return None,
    };
    Some(format!("did you mean `{command}`?"))
}
