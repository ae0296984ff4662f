//! Global flags and their defaults.

use std::env;
use std::path::PathBuf;

use clap::{Args, ValueEnum};

/// Environment variables that provide defaults for flags.
pub const SOCKET_ENV: &str = "NOVACRON_SOCKET";
pub const DATA_DIR_ENV: &str = "NOVACRON_DATA_DIR";
pub const CONTEXT_ENV: &str = "NOVACRON_CONTEXT";
pub const PROJECT_ENV: &str = "NOVACRON_PROJECT";
/// Supplies a token when neither a prompt nor stdin is available.
pub const TOKEN_ENV: &str = "NOVACRON_TOKEN";

#[derive(Debug, Clone, Default, Args)]
#[command(next_help_heading = "Global options")]
pub struct Globals {
    #[arg(
        long,
        global = true,
        value_name = "NAME",
        help = "Project to use [default: the context's project] [env: NOVACRON_PROJECT]"
    )]
    pub project: Option<String>,

    #[arg(
        long,
        global = true,
        value_name = "NAME",
        conflicts_with = "data_dir",
        help = "Cluster to connect to, by the name of its context [env: NOVACRON_CONTEXT]"
    )]
    pub context: Option<String>,

    #[arg(
        long,
        global = true,
        value_name = "DIR",
        help = "Data directory of the daemon on this machine [env: NOVACRON_DATA_DIR, or \
            NOVACRON_SOCKET for only its socket]"
    )]
    pub data_dir: Option<PathBuf>,

    /// Output format; json prints the API objects unchanged, and yaml adds their kind
    #[arg(short, long, global = true, value_enum, default_value_t, value_name = "FORMAT")]
    pub output: Format,
}

/// The default data directory of a daemon that runs as root.
pub const SYSTEM_DATA_DIR: &str = "/var/lib/novacron";

/// How results are printed.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, ValueEnum)]
pub enum Format {
    #[default]
    Table,
    Json,
    Yaml,
}

impl Globals {
    /// The data directory: from the flag, else the environment, else the user's default.
    pub fn data_dir(&self) -> PathBuf {
        self.data_dir
            .clone()
            .or_else(|| variable(DATA_DIR_ENV).map(PathBuf::from))
            .map_or_else(default_data_dir, |path| crate::input::expand_home(&path))
    }
}

/// `/var/lib/novacron` for root, otherwise `$XDG_DATA_HOME/novacron` (`~/.local/share/novacron`).
pub fn default_data_dir() -> PathBuf {
    if rustix::process::geteuid().is_root() {
        return PathBuf::from(SYSTEM_DATA_DIR);
    }
    match variable("XDG_DATA_HOME") {
        Some(directory) => PathBuf::from(directory).join("novacron"),
        None => home().join(".local/share/novacron"),
    }
}

/// The value of an environment variable, if it is set and not empty.
pub(crate) fn variable(name: &str) -> Option<String> {
    env::var(name).ok().filter(|value| !value.is_empty())
}

pub(crate) fn home() -> PathBuf {
    variable("HOME").map_or_else(|| PathBuf::from("/"), PathBuf::from)
}
