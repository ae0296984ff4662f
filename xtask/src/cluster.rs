//! `cargo xtask cluster`: a development cluster of real nodes in network namespaces on this
//! machine.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, bail};
use clap::{Args as ClapArgs, Subcommand};
use novacron_lab::{Daemon, Lab};

use crate::tidy::root;

#[derive(ClapArgs)]
pub struct Args {
    #[command(subcommand)]
    command: Verb,
}

#[derive(Subcommand)]
enum Verb {
    /// Start nodes `a`, `b` and so on, and form a cluster
    Up {
        nodes: usize,
        /// The `novacron` binary to use [default: build it]
        #[arg(long, value_name = "FILE")]
        program: Option<PathBuf>,
    },
    /// Show the nodes and the cluster status
    Status,
    /// Partition these nodes from the others, but not from each other
    Cut {
        #[arg(required = true, value_name = "NODE")]
        nodes: Vec<String>,
    },
    /// Remove all partitions
    Heal,
    /// Freeze a node's daemon with SIGSTOP; `start` resumes it
    Pause { node: String },
    /// Kill a node's daemon; its guests keep running
    Kill { node: String },
    /// Start a node's daemon again
    Start { node: String },
    /// Run a program in a node's namespace, where `novacron` connects to that node
    Exec {
        node: String,
        #[arg(required = true, last = true, value_name = "COMMAND")]
        command: Vec<String>,
    },
    /// Stop and remove everything, including leftovers of an interrupted `up`
    Down,
}

pub fn run(args: &Args) -> Result<()> {
    let dir = root().join(".lab");
    match &args.command {
        Verb::Up { nodes, program } => up(&dir, *nodes, program.as_deref()),
        Verb::Status => status(&Lab::open(&dir)?),
        Verb::Cut { nodes } => {
            let nodes: Vec<&str> = nodes.iter().map(String::as_str).collect();
            Ok(Lab::open(&dir)?.cut(&nodes)?)
        }
        Verb::Heal => Ok(Lab::open(&dir)?.heal()?),
        Verb::Pause { node } => Ok(Lab::open(&dir)?.pause(node)?),
        Verb::Kill { node } => Ok(Lab::open(&dir)?.kill(node)?),
        Verb::Start { node } => {
            let mut lab = Lab::open(&dir)?;
            lab.start(node)?;
            Ok(lab.ready(node)?)
        }
        Verb::Exec { node, command } => {
            let status = Lab::open(&dir)?.exec(node)?.args(command).status()?;
            std::process::exit(status.code().unwrap_or(1));
        }
        Verb::Down => Ok(Lab::open(&dir)?.down()?),
    }
}

fn up(dir: &Path, nodes: usize, program: Option<&Path>) -> Result<()> {
    if !rustix::process::geteuid().is_root() {
        bail!("network namespaces need root: run this with sudo");
    }
    let program = match program {
        Some(program) => std::path::absolute(program)?,
        None => build()?,
    };
    let mut lab = Lab::create(dir, "novacron-lab", &program, true)?;
    lab.form(nodes).context("`cargo xtask cluster down` removes the partial cluster")?;
    status(&lab)
}

fn build() -> Result<PathBuf> {
    let built = Command::new(env!("CARGO")).args(["build", "--package", "novacron"]).status()?;
    if !built.success() {
        bail!("novacron was not built");
    }
    // Cargo builds it into the same directory as this program.
    Ok(std::env::current_exe()?.with_file_name("novacron"))
}

fn status(lab: &Lab) -> Result<()> {
    let nodes = lab.status()?;
    for node in &nodes {
        let daemon = match node.daemon {
            Daemon::Running => "running",
            Daemon::Paused => "paused",
            Daemon::Down => "down",
        };
        let cut = if node.cut { ", partitioned" } else { "" };
        println!("{}  https://{}  {daemon}{cut}", node.name, node.address);
    }
    let running = nodes.iter().find(|node| node.daemon == Daemon::Running && !node.cut);
    if let Some(node) = running {
        println!("\n{}", lab.run(&node.name, &["cluster", "status"])?);
        println!(
            "\ncargo xtask cluster exec {} -- novacron web   # a link into the console",
            node.name
        );
    }
    Ok(())
}
