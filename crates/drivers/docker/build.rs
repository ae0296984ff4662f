//! Compiles `gate.rs` to a static program, which the crate embeds.

use std::env::var;
use std::error::Error;
use std::process::Command;

fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo::rerun-if-changed=gate.rs");
    let output = format!("{}/gate", var("OUT_DIR")?);
    let options = ["target-feature=+crt-static", "panic=abort", "opt-level=s", "strip=symbols"];
    let status = Command::new(var("RUSTC")?)
        .args(["gate.rs", "--edition=2024", "--target", &var("TARGET")?, "-o", &output])
        .args(options.map(|option| format!("-C{option}")))
        .status()?;

    if !status.success() {
        println!("cargo::warning=the Docker driver is disabled: it needs a static C library");
        std::fs::write(output, "")?;
    }
    Ok(())
}
