//! `cargo xtask data`: the public data sets that some tests and benchmarks read.
//!
//! Each set is a folder in one of the directories that `NOVACRON_DATA` lists.

mod fetch;

use std::env;
use std::path::PathBuf;

use anyhow::Result;

pub const VARIABLE: &str = "NOVACRON_DATA";

#[derive(clap::Subcommand)]
pub enum Command {
    /// Downloads data sets into the first directory in `NOVACRON_DATA`, and verifies those that
    /// are already in one of its directories.
    Fetch(fetch::Args),
}

pub fn run(command: &Command) -> Result<()> {
    match command {
        Command::Fetch(args) => fetch::run(args),
    }
}

/// The directories in `NOVACRON_DATA`, as absolute paths.
pub fn directories() -> Result<Vec<PathBuf>> {
    let list = env::var_os(VARIABLE).unwrap_or_default();
    let dirs = env::split_paths(&list).filter(|dir| !dir.as_os_str().is_empty());
    Ok(dirs.map(std::path::absolute).collect::<Result<_, _>>()?)
}

/// The folder of a set, in the first of `directories` that has one.
pub fn find_set(directories: &[PathBuf], name: &str) -> Option<PathBuf> {
    directories.iter().map(|dir| dir.join(name)).find(|folder| folder.is_dir())
}

pub fn missing_set_message(name: &str) -> String {
    format!("{VARIABLE} has no data set \"{name}\"; `make data` downloads it")
}
