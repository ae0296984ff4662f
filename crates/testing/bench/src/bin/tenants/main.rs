//! Benchmarks the multi-tenancy costs that need no API server: authorization and history
//! replication. Prints a line of JSON.

mod decision;
mod projection;

use anyhow::Result;
use serde_json::json;

/// As in the daemon.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

#[tokio::main]
async fn main() -> Result<()> {
    let (decisions, [sqlite, postgres]) = (decision::micros().await?, projection::measure().await?);
    println!("{}", json!({"decisions_us": decisions, "SQLite": sqlite, "PostgreSQL": postgres}));
    Ok(())
}
