//! The commands, with a module for each command or family of commands.

pub(crate) mod alert;
pub(crate) mod bfd;
pub(crate) mod bundle;
pub(crate) mod ca;
pub(crate) mod close;
pub(crate) mod cluster_file;
pub(crate) mod config;
pub(crate) mod credentials;
#[cfg(feature = "demo")]
pub(crate) mod demo;
pub(crate) mod diff;
pub(crate) mod doctor;
pub(crate) mod edit;
pub(crate) mod edit_file;
pub(crate) mod events;
pub(crate) mod explain;
mod export_source;
pub(crate) mod health;
pub(crate) mod init;
pub(crate) mod ipvs;
pub(crate) mod leave;
pub(crate) mod manual;
pub(crate) mod member_address;
pub(crate) mod members;
pub(crate) mod migrate;
pub(crate) mod ok_to_stop;
pub(crate) mod overrule;
pub(crate) mod realserver;
mod realserver_sysctls;
mod realserver_unit;
pub(crate) mod recover;
pub(crate) mod rejoin;
pub(crate) mod revisions;
pub(crate) mod rs;
mod rs_wait;
pub(crate) mod run;
pub(crate) mod setup;
pub(crate) mod show;
pub(crate) mod static_pod;
pub(crate) mod timing;
pub(crate) mod wait;

use std::process::ExitCode;

use leasehold_daemon::daemon::first_process;

use crate::args::{Arguments, Command};
use crate::support::client;

pub(crate) fn dispatch(arguments: Arguments) -> anyhow::Result<ExitCode> {
    let target = client::Target::from(&arguments);
    let done = match arguments.command {
        Command::Setup(args) => setup::setup(&args),
        Command::Upgrade(args) => setup::upgrade::upgrade(&args),
        Command::Uninstall(args) => setup::uninstall::uninstall(&args),
        Command::SetupAgent => setup::agent::serve(&target),
        Command::Init(args) => init::init(&arguments.data_dir, &args),
        Command::Join(args) => init::join(&target, &args),
        Command::Run(_) if std::process::id() == 1 => {
            return first_process::supervise(&arguments.data_dir);
        }
        Command::Run(args) => run::run(arguments.data_dir, &args),
        Command::Secret { command } => init::secret(&command),
        Command::Wait { timeout, output } => wait::wait(&target, timeout, output),
        Command::Check { file, output } => config::check(&target, file.as_ref(), output),
        Command::Reload(args) => cluster_file::reload(&target, &args),
        Command::Edit(args) => edit_file::edit(&target, &args),
        Command::Confirm { revision, output } => revisions::confirm(&target, revision, output),
        Command::Quorum { kind, output } => members::quorum(&target, kind, output),
        Command::Guard(args) => run::guard(arguments.data_dir, &args),
        Command::Token { command } => credentials::token(&target, command),
        Command::Certificate { command } => credentials::certificate(&target, command),
        Command::Member { command } => members::member(&target, &command),
        Command::Ca { command } => ca::ca(&arguments.data_dir, &command),
        Command::Apply(args) => config::apply(&target, &args),
        Command::Migrate(args) => migrate::migrate(&target, &args),
        Command::Import(args) => config::import(&args),
        Command::Doctor(args) => doctor::command::run(&target, &args),
        Command::Bundle { cluster_file } => bundle::bundle(&target, cluster_file),
        Command::Bfd(args) => bfd::bfd(&args),
        Command::Close => close::close(&arguments.data_dir),
        Command::RemoveFence => close::remove_fence(&arguments.data_dir),
        Command::Leave => leave::leave(&target),
        Command::Rejoin => rejoin::rejoin(&target),
        Command::Overrule(args) => overrule::overrule(&target, args),
        Command::Realserver { command } => realserver::realserver(&command),
        Command::Rs { command } => rs::rs(&target, &command),
        Command::Vs { command } => edit::vs(&target, &command),
        Command::Instance { command } => edit::instance(&target, &command),
        Command::Script { command } => edit::script(&target, &command),
        Command::Endpoint { command } => edit::endpoint(&target, &command),
        Command::Global { command } => edit::global(&target, &command),
        Command::Recover(args) => recover::recover(&arguments.data_dir, &args),
        #[cfg(feature = "demo")]
        Command::Demo { keep } => return demo::run(keep),
        #[cfg(not(feature = "demo"))]
        Command::Demo { .. } => {
            anyhow::bail!("this build has no demo; rebuild with the feature `demo`")
        }
        Command::StaticPod { image } => static_pod::print(image),
        Command::Completion { shell } => manual::completion(shell),
        Command::Manual { directory } => manual::pages(&directory),
        Command::Export(args) => config::export(&target, &args),
        Command::History(args) => revisions::history(&target, &args),
        Command::Diff(args) => return diff::diff(&target, &args),
        Command::Rollback(args) => revisions::rollback(&target, &args),
        Command::Status(args) => show::status(&target, &args),
        Command::Health(output) => return Ok(health::health(&target, output)),
        Command::Names { list } => show::names(&target, &list),
        Command::Ipvs(args) => ipvs::ipvs(&target, &args),
        Command::Explain(args) => explain::explain(&target, &args),
        Command::Events(args) => events::events(&target, &args),
        Command::Move { instance, to, output } => {
            members::r#move(&target, &instance, Some(&to), output)
        }
        Command::Unpin { instance, output } => members::r#move(&target, &instance, None, output),
        Command::Drain { node, output } => members::drain(&target, node, true, output),
        Command::Undrain { node, output } => members::drain(&target, node, false, output),
        Command::Timing(args) => timing::timing(&target, &args),
        Command::OkToStop(args) => ok_to_stop::ok_to_stop(&target, args),
        Command::Pause(args) => members::pause(&target, args.duration, args.message, args.output),
        Command::Resume(output) => members::pause(&target, 0, None, output),
        Command::Alert { command } => alert::alert(&target, &command),
        Command::Silence(args) => members::silence(&target, args),
    };
    done.map(|()| ExitCode::SUCCESS)
}

fn need_root(refusal: &'static str) -> anyhow::Result<()> {
    anyhow::ensure!(nix::unistd::geteuid().is_root(), refusal);
    Ok(())
}
