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

const EXIT_STATUS: [(&str, &str); 3] = [
    ("0", "Success."),
    ("1", "Refused or failed. One line on standard error says why, and what to do."),
    ("2", "The command line is invalid."),
];

const FILES: [(&str, &str); 5] = [
    (
        "/etc/leasehold/cluster.toml",
        "The members, and the first configuration: see leasehold.toml(8).",
    ),
    ("/var/lib/leasehold", "This node's keys, Raft log and control socket."),
    ("/etc/default/leasehold", "Options that the systemd unit passes to the daemon."),
    ("/sys/fs/bpf/leasehold", "The pinned fence."),
    ("/usr/share/doc/leasehold", "The manual, and the JSON Schema of the configuration."),
];

pub(crate) fn completion(shell: Shell) -> anyhow::Result<()> {
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut Arguments::command(), "leasehold", &mut script);
    let names = if shell == Shell::Bash { include_str!("names.bash") } else { "" };
    out::data(&(String::from_utf8(script)? + names))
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
    roff.control("SH", ["DESCRIPTION"]).text([roman(
        "leasehold-apply(8) gives this TOML document to the whole cluster. /etc/leasehold/cluster.toml \
         may hold its first version, beside the members' names and addresses in [cluster.directors] and \
         [cluster.witnesses]. A pair may also have [cluster.arbiter], with either command, or s3, \
         credentials_file and optionally region and ca_file; see arbiter.md in the manual. \
         A table that occurs in several places is described at the first.",
    )]);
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
    man.render_description_section(&mut page)?;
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
    if path(command) == command.get_name() {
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

fn list<const N: usize>(roff: &mut Roff, heading: &str, items: [(&str, &str); N]) {
    roff.control("SH", [heading]);
    for (name, meaning) in items {
        roff.control("TP", []).text([bold(name)]).text([roman(meaning)]);
    }
}
