//! What sharing a cluster costs where no API is needed to see it: a decision, and the history. Prints a line of JSON.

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
