//! Benchmarks placement throughput and quality: `placement rate NODES VMS`, `placement quality`.
//! Prints a line of JSON.

mod decisions;
mod fleet;
mod log;
mod packing;
mod rule;
mod trace;

use anyhow::{Result, bail};
use fleet::Size;
use novacron_model::Bytes;
use serde_json::json;

/// As in the daemon.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// A node size with enough capacity for all VMs.
const SIZE: Size = Size { cpus: 128, memory: Bytes::gib(1 << 10) };

#[tokio::main]
async fn main() -> Result<()> {
    let args: Vec<String> = std::env::args().skip(1).collect();
    let args: Vec<&str> = args.iter().map(String::as_str).collect();
    let results = match args[..] {
        ["rate", nodes, vms] => {
            let (nodes, vms) = (nodes.parse()?, vms.parse()?);
            let decisions = decisions::rate(nodes, SIZE, vms)?;
            let placements = log::rate(nodes, SIZE, vms).await?;
            json!({"decisions_per_second": decisions, "placements_per_second": placements})
        }
        ["quality"] => packing::compare()?,
        _ => bail!("placement rate NODES VMS | placement quality"),
    };
    println!("{results}");
    Ok(())
}
