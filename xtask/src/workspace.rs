//! The packages of the workspace and their dependencies, as `cargo metadata` reports them.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, bail};
use serde::Deserialize;

#[derive(Deserialize)]
struct Metadata {
    packages: Vec<Package>,
}

#[derive(Default, Deserialize)]
pub struct Package {
    pub name: String,
    pub manifest_path: PathBuf,
    pub dependencies: Vec<Dependency>,
}

#[derive(Default, Deserialize)]
pub struct Dependency {
    pub name: String,
    /// Its key in the manifest, if that is not its name.
    pub rename: Option<String>,
    /// `dev` or `build`; none for a normal dependency.
    pub kind: Option<String>,
}

pub fn packages(root: &Path) -> Result<Vec<Package>> {
    let cargo = Command::new(env!("CARGO"))
        .args(["metadata", "--no-deps", "--format-version=1", "--offline"])
        .current_dir(root)
        .output()
        .context("cargo metadata")?;
    if !cargo.status.success() {
        bail!("cargo metadata: {}", String::from_utf8_lossy(&cargo.stderr));
    }
    Ok(serde_json::from_slice::<Metadata>(&cargo.stdout)?.packages)
}
