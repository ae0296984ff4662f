//! The CLI without the daemon: an example of how a binary embeds it.

use std::process::ExitCode;

use clap::{CommandFactory, Parser};
use novacron_cli::Cli;

#[tokio::main]
async fn main() -> ExitCode {
    let Cli { globals, command } = Cli::parse();
    novacron_cli::run(command, globals, Cli::command).await
}
