//! `logs`: a VM's serial console, QEMU or node agent log.

use clap::{Args, ValueEnum};

use super::NOUN;
use crate::failure::Result;
use crate::session::Session;
use crate::verbs::{LogArgs, logs};

#[derive(Debug, Clone, Args)]
pub struct LogsArgs {
    /// Name of the VM
    #[arg(value_name = "VM")]
    name: String,
    /// Log to print
    #[arg(long, value_enum, default_value_t)]
    source: Source,
    #[command(flatten)]
    log: LogArgs,
}

#[derive(Debug, Clone, Copy, Default, ValueEnum)]
enum Source {
    /// Serial console output
    #[default]
    Serial,
    /// QEMU's own output
    Qemu,
    /// The node agent's log for this VM since the daemon started
    Agent,
}

pub async fn logs(session: &Session, args: &LogsArgs) -> Result<()> {
    let source = match args.source {
        Source::Serial => "serial",
        Source::Qemu => "qemu",
        Source::Agent => "agent",
    };
    let path = NOUN.path(&session.project, &args.name);
    logs::print(session, &path, Some(source), &args.log).await
}
