//! NovaCron: control plane, node agent, command line and web console in one binary.
//!
//! This crate is configuration and wiring. `server` opens the data directory and the store, then
//! starts the services, the agents and the API; most other commands are clients of a server.

mod allocator;
mod config;
mod data_dir;
mod db;
mod doctor;
mod drivers;
mod file_reader;
mod fleet;
mod help;
mod history;
mod host_setup;
mod join;
mod last_guests;
mod logging;
mod nbd_server;
mod network;
mod nodes;
mod notify;
mod proxy;
mod server;
mod services;
mod state;
#[cfg(test)]
mod suggested_commands;
mod watchdog;
mod xen;

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use clap::{FromArgMatches, Parser, Subcommand};
use novacron_cli::{ClusterCommand, Format, Globals, StateCommand};
use novacron_model::cluster::lease::RENEWAL;
use novacron_model::error::display_chain;
use rustls::crypto::aws_lc_rs;

use config::Config;

/// Idle threads take blocking work in turn. With Tokio's default of 10 s, a few calls per second keep
/// all the threads of the largest burst alive, each with its own heap.
const THREAD_KEEP_ALIVE: Duration = Duration::from_millis(250);

/// The web console, which `build.rs` builds and lists.
static CONSOLE: novacron_api::ConsoleFiles = include!(concat!(env!("OUT_DIR"), "/console.rs"));

#[derive(Parser)]
#[command(name = "novacron", version, about = novacron_cli::ABOUT)]
struct Cli {
    #[command(flatten)]
    globals: Globals,
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Run a node: store, agent, API and console
    Server(server::Args),
    /// Show settings
    #[command(subcommand)]
    Config(ConfigCommand),
    /// Manage the history database and its schema
    #[command(subcommand)]
    Db(db::Command),
    /// Check this host's requirements and suggest fixes
    Doctor(doctor::Args),
    /// Prepare this host or undo that, for the installers
    #[command(hide = true)]
    HostSetup(host_setup::Args),
    /// Shut down the guests of a stopped daemon
    #[command(hide = true)]
    ShutDownGuests(last_guests::Args),
    /// Run the fencing watchdog, which kills guests when their node's lease expires
    #[command(hide = true)]
    Keeper(watchdog::Args),
    /// Serve a disk of a backup to a guest
    #[command(hide = true)]
    NbdServer(nbd_server::Args),
    /// Read files from a disk of a backup
    #[command(hide = true)]
    FileReader,
    /// Run the proxy of one load balancer
    #[command(hide = true)]
    Proxy(proxy::Args),
    /// Join a cluster with many simulated workers
    #[command(hide = true)]
    Fleet(fleet::Args),
    /// Print the CLI reference as Markdown, for the documentation
    #[command(hide = true)]
    Reference {
        /// Print the OpenAPI document instead
        #[arg(long)]
        openapi: bool,
    },
    /// Write the man pages into a directory, for packages
    #[command(hide = true)]
    ManPages { directory: PathBuf },
    #[command(flatten)]
    Client(Box<novacron_cli::Command>),
}

#[derive(Subcommand)]
enum ConfigCommand {
    /// Print the effective settings of a file, or the documented defaults
    Show {
        /// Print every setting with its default and description
        #[arg(long)]
        defaults: bool,
        /// Settings file (TOML)
        #[arg(long, value_name = "FILE")]
        config: Option<PathBuf>,
    },
}

fn main() -> ExitCode {
    allocator::allow_huge_pages();

    if aws_lc_rs::default_provider().install_default().is_err() {
        eprintln!("novacron: a TLS provider was installed twice");
        return ExitCode::FAILURE;
    }

    novacron_cli::complete_if_requested(help::command);
    let matches = novacron_cli::parse_arguments(help::command(), std::env::args_os().collect())
        .unwrap_or_else(|error| error.exit());
    let cli = Cli::from_arg_matches(&matches).unwrap_or_else(|error| error.exit());

    // The token has been read. Child processes, which handle tenants' data, must not inherit it.
    // SAFETY: no other thread has been started yet.
    unsafe { std::env::remove_var("NOVACRON_JOIN_TOKEN") };

    // Helper processes start without the runtime: some drop their privileges, which they must do
    // while they have one thread.
    match &cli.command {
        Command::Keeper(args) => return watchdog::run(args),
        Command::NbdServer(args) => return nbd_server::run(args),
        Command::FileReader => return file_reader::run(),
        Command::Proxy(args) => return proxy::run(args),
        _ => {}
    }

    // Each renewal of the lease is written on a blocking thread, which should last until the next.
    let runtime = match runtime(RENEWAL + THREAD_KEEP_ALIVE) {
        Ok(runtime) => runtime,
        Err(error) => {
            eprintln!("novacron: no runtime: {error}");
            return ExitCode::FAILURE;
        }
    };
    novacron_cli::remember_invocation(&cli.globals);
    run_command(cli, &runtime)
}

/// Runs any command but those of the helper processes.
fn run_command(cli: Cli, runtime: &tokio::runtime::Runtime) -> ExitCode {
    let result = match cli.command {
        Command::Client(command) => match *command {
            novacron_cli::Command::State(StateCommand::Restore(args))
            | novacron_cli::Command::Cluster(ClusterCommand::Restore(args)) => {
                state::restore::run(&args, &cli.globals)
            }
            novacron_cli::Command::Cluster(ClusterCommand::Recover(args)) => {
                state::recover::run(&args, &cli.globals)
            }
            novacron_cli::Command::Cluster(ClusterCommand::Join(args)) => {
                return novacron_cli::finish(runtime.block_on(join::run(&args, &cli.globals)));
            }
            command => {
                let run = novacron_cli::run(command, cli.globals, help::command);
                return runtime.block_on(run);
            }
        },
        Command::Server(args) => runtime.block_on(server::run(&args, &cli.globals)),
        Command::Db(command) => runtime.block_on(db::run(command, &cli.globals)),
        Command::ShutDownGuests(args) => runtime.block_on(last_guests::run(&args, &cli.globals)),
        Command::HostSetup(args) => host_setup::run(&args, &cli.globals),
        Command::Fleet(args) => runtime.block_on(fleet::run(&args)),
        // Handled by `main`, before the runtime was started.
        Command::Keeper(_) | Command::NbdServer(_) | Command::FileReader | Command::Proxy(_) => {
            Ok(())
        }
        Command::Doctor(args) => return runtime.block_on(doctor::run(&args, &cli.globals)),
        Command::Reference { openapi: true } => {
            println!("{}", novacron_api::openapi());
            Ok(())
        }
        Command::Reference { openapi: false } => {
            print!("{}", novacron_cli::reference(&help::command()));
            Ok(())
        }
        Command::ManPages { directory } => write_man_pages(&directory),
        Command::Config(ConfigCommand::Show { defaults, config }) => {
            show_config(defaults, config.as_deref(), cli.globals.output)
        }
    };

    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("novacron: {}", novacron_cli::complete_suggestions(&display_chain(&*error)));
            let is_usage_error = error.is::<config::Misconfigured>();
            if is_usage_error { ExitCode::from(2) } else { ExitCode::FAILURE }
        }
    }
}

/// `keep_alive` is how long an idle blocking thread waits for more work.
fn runtime(keep_alive: Duration) -> std::io::Result<tokio::runtime::Runtime> {
    tokio::runtime::Builder::new_multi_thread().thread_keep_alive(keep_alive).enable_all().build()
}

fn write_man_pages(directory: &Path) -> anyhow::Result<()> {
    std::fs::create_dir_all(directory)?;
    Ok(clap_mangen::generate_to(help::command(), directory)?)
}

fn show_config(defaults: bool, file: Option<&Path>, format: Format) -> anyhow::Result<()> {
    if defaults {
        print!("{}", config::DEFAULTS);
        return Ok(());
    }

    let config = Config::read(file)?.redacted();
    let text = toml::to_string(&config)?;
    let mut value = serde_json::to_value(&config)?;
    // Scripts may still read the section by its deprecated name.
    value["figures"] = value["metrics"].clone();
    let printed = novacron_cli::print(format, &value, || text);
    printed.map_err(|failure| anyhow::anyhow!(failure.message))
}
