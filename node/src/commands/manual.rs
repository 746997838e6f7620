//! `manual` and `completion`: generate manual pages and shell completions from the help texts.

use std::fs;
use std::io;
use std::path::Path;

use anyhow::Context;
use clap::{Command, CommandFactory};
use clap_complete::Shell;
use clap_mangen::Man;
use clap_mangen::roff::{Roff, bold, roman};
use leasehold_daemon::support::out;
use leasehold_node_config::document::{SettingRow, setting_rows};

use crate::args::Arguments;
use crate::args::examples;

/// The manual section for system administration commands.
const SECTION: &str = "8";
const SOURCE: &str = concat!("Leasehold ", env!("CARGO_PKG_VERSION"));

const DESCRIPTION: [&str; 3] = [
    "Leasehold replaces keepalived on Linux load balancers, the directors. It moves virtual IPs \
     (VIPs), programs IPVS, checks real servers and reads keepalived.conf.",
    "The members of a cluster lease each VIP to one director by Raft. A BPF program, the fence, \
     drops the VIP's traffic when the lease ends, so a killed, frozen or partitioned director \
     cannot answer beside its successor. VIPs are served while most voting members reach each other.",
    "Begin with leasehold-setup(8), which sets a cluster up over ssh, or try leasehold-demo(8) on \
     one host. Then leasehold-status(8) shows the cluster, and leasehold-edit(8) changes it. Run \
     these two as root on any director.",
];

const CONFIGURATION_DESCRIPTION: [&str; 3] = [
    "/etc/leasehold/cluster.toml describes the whole cluster in TOML. Change it on any director \
     with leasehold-edit(8), or with your own tools and leasehold-reload(8). Both change every \
     member. A restart applies nothing.",
    "[cluster.directors] and [cluster.witnesses] give each member's name and address. [cluster] \
     may set timing, quorum, profile and secret_file; see reference/cluster-file.md in the manual. \
     A pair may have [cluster.arbiter]; see reference/arbiter.md.",
    "All other tables are listed under SETTINGS. A table that occurs in several places is described \
     at the first.",
];

const CONFIGURATION_EXAMPLE: &str = include_str!("manual_example.toml");

const EXIT_STATUS: [(&str, &str); 3] = [
    ("0", "Success."),
    ("1", "Refused or failed. One line on standard error says why, and what to do."),
    ("2", "The command line is invalid."),
];

const FILES: [(&str, &str); 6] = [
    ("/etc/leasehold/cluster.toml", "The members and the configuration: see leasehold.toml(8)."),
    ("/etc/leasehold/secret", "The secret by which the members recognise each other."),
    ("/var/lib/leasehold", "This member's keys, Raft log and control socket."),
    ("/etc/default/leasehold", "Options that the systemd unit passes to the daemon."),
    ("/sys/fs/bpf/leasehold", "The pinned fence."),
    ("/usr/share/doc/leasehold", "The manual, and the JSON Schema of the configuration."),
];

pub(crate) fn completion(shell: Shell) -> anyhow::Result<()> {
    out::data(&completion_script(shell))
}

fn completion_script(shell: Shell) -> String {
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut visible_commands(), "leasehold", &mut script);
    let names = if shell == Shell::Bash { include_str!("names.bash") } else { "" };
    String::from_utf8_lossy(&script).into_owned() + names
}

/// The command line without its hidden commands, which clap_complete would offer too.
fn visible_commands() -> Command {
    let all = Arguments::command();
    let visible = all.get_subcommands().filter(|subcommand| !subcommand.is_hide_set());
    Command::new("leasehold")
        .version(env!("CARGO_PKG_VERSION"))
        .propagate_version(true)
        .args(all.get_arguments())
        .subcommands(visible)
}

pub(crate) fn pages(directory: &Path) -> anyhow::Result<()> {
    fs::create_dir_all(directory).with_context(|| directory.display().to_string())?;
    let mut command = Arguments::command().propagate_version(false).disable_help_subcommand(true);
    command.build();
    write(&command, directory)?;
    let file = directory.join(format!("leasehold.toml.{SECTION}"));
    fs::write(&file, configuration_page().render()).with_context(|| file.display().to_string())
}

fn configuration_page() -> Roff {
    let mut roff = Roff::new();
    roff.control("TH", ["LEASEHOLD.TOML", SECTION, "\\&", SOURCE, "System Administration"]);
    roff.control("SH", ["NAME"])
        .text([roman("leasehold.toml - the configuration of a Leasehold cluster")]);
    describe(&mut roff, &CONFIGURATION_DESCRIPTION);
    roff.control("SH", ["EXAMPLE"]).control("nf", []);
    for line in CONFIGURATION_EXAMPLE.lines() {
        roff.text([roman(line)]);
    }
    roff.control("fi", []);
    roff.control("SH", ["SETTINGS"]).control("ad", ["l"]);
    let plain = |text: String| text.replace('`', "");
    for SettingRow { name, values, default, meaning } in setting_rows(&["."]).into_iter().flatten()
    {
        roff.control("TP", []).text([bold(plain(name))]).text([roman(plain(meaning))]);
        let details = format!("Value: {values}. Default: {default}.");
        roff.control("br", []).text([roman(plain(details))]);
    }
    roff
}

fn write(command: &Command, directory: &Path) -> anyhow::Result<()> {
    let file = directory.join(format!("{}.{SECTION}", path(command).replace(' ', "-")));
    fs::write(&file, page(command)?).with_context(|| file.display().to_string())?;
    let mut visible = command.get_subcommands().filter(|subcommand| !subcommand.is_hide_set());
    visible.try_for_each(|subcommand| write(subcommand, directory))
}

fn path(command: &Command) -> &str {
    command.get_bin_name().unwrap_or(command.get_name())
}

fn is_top_level(command: &Command) -> bool {
    path(command) == command.get_name()
}

fn page(command: &Command) -> io::Result<Vec<u8>> {
    let man = Man::new(command.clone())
        .title(path(command).replace(' ', "-").to_uppercase())
        .section(SECTION)
        // An empty date would be omitted from the title line, which shifts the later fields.
        .date("\\&")
        .source(SOURCE)
        .manual("System Administration");
    let mut page = Vec::new();
    man.render_title(&mut page)?;
    man.render_name_section(&mut page)?;
    man.render_synopsis_section(&mut page)?;
    if is_top_level(command) {
        describe(&mut Roff::new(), &DESCRIPTION).to_writer(&mut page)?;
    } else {
        man.render_description_section(&mut page)?;
    }
    if command.has_subcommands() {
        man.render_subcommands_section(&mut page)?;
    }
    man.render_options_section(&mut page)?;
    closing_sections(command).to_writer(&mut page)?;
    Ok(page)
}

fn closing_sections(command: &Command) -> Roff {
    let mut roff = Roff::new();
    if let Some(notes) = command.get_after_help() {
        roff.control("SH", ["NOTES"]).text([roman(notes.to_string())]);
    }
    if is_top_level(command) {
        list(&mut roff, "EXIT STATUS", EXIT_STATUS);
        list(&mut roff, "FILES", FILES);
        return roff;
    }
    roff.control("SH", ["EXAMPLES"]);
    for example in examples::of(path(command)) {
        roff.control("TP", []).text([roman(example.caption)]);
        roff.control("nf", []).text([bold(example.line)]).control("fi", []);
    }
    roff.control("SH", ["SEE ALSO"]).text([bold("leasehold"), roman(format!("({SECTION})"))]);
    roff
}

fn describe<'a>(roff: &'a mut Roff, paragraphs: &[&str]) -> &'a Roff {
    roff.control("SH", ["DESCRIPTION"]);
    for paragraph in paragraphs {
        roff.control("PP", []).text([roman(*paragraph)]);
    }
    roff
}

fn list<const N: usize>(roff: &mut Roff, heading: &str, items: [(&str, &str); N]) {
    roff.control("SH", [heading]);
    for (name, meaning) in items {
        roff.control("TP", []).text([bold(name)]).text([roman(meaning)]);
    }
}

#[cfg(test)]
mod tests {
    use leasehold_node_config::cluster_file;
    use leasehold_node_config::document::parse_toml;

    use super::*;

    #[test]
    fn completion_offers_no_hidden_command() {
        let entries = [(Shell::Bash, ",NAME)"), (Shell::Fish, "\"NAME\""), (Shell::Zsh, "'NAME:")];
        for (shell, entry) in entries {
            let script = completion_script(shell);
            let is_offered = |name| script.contains(&entry.replace("NAME", name));
            assert_eq!(["explain", "guard", "names"].map(is_offered), [true, false, false]);
        }
    }

    #[test]
    fn the_example_of_the_configuration_is_valid() {
        let (members, document) = cluster_file::split(CONFIGURATION_EXAMPLE);
        assert_eq!(cluster_file::parse("example", &members).unwrap().members().len(), 3);
        let (config, diagnostics) = parse_toml("example", &document);
        assert!(config.is_some(), "{diagnostics:?}");
    }
}
