//! References that are generated from code, and the tables of benchmark results: written by
//! `make docs`, compared by `make check`.

use std::collections::BTreeMap;
use std::fmt::Write;
use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, bail};
use novacron_model::compute::qemu_defect;
use novacron_model::monitoring::catalog;
use serde_json::Value;

use crate::bench;
use crate::tidy::root;

/// It has an index of its own.
pub const PROVIDER_PAGES: &str = "docs/reference/terraform";

#[derive(clap::Args)]
pub struct Args {
    /// Writes nothing; fails if a page is out of date.
    #[arg(long)]
    check: bool,
    /// Only the tables of benchmark results, which need no build of `novacron`.
    #[arg(long)]
    results_only: bool,
}

pub fn run(args: &Args) -> Result<()> {
    let root = root();
    let mut pages = bench::pages::generate(&root)?;
    let provider_pages = if args.results_only { BTreeMap::new() } else { provider_reference()? };
    if !args.results_only {
        pages.extend(references(&root)?);
    }
    pages.extend(provider_pages.iter().map(|(path, text)| (path.as_str(), text.clone())));
    let mut stale = Vec::new();
    for (path, generated) in pages {
        let file = root.join(path);
        if fs::read_to_string(&file).is_ok_and(|current| current == generated) {
            continue;
        }
        stale.push(path);
        if !args.check {
            fs::create_dir_all(file.parent().unwrap_or(&root))?;
            fs::write(&file, generated).with_context(|| path.to_owned())?;
        }
    }
    match (stale.as_slice(), args.check) {
        ([], _) => println!("docs: the generated pages are up to date"),
        (_, false) => println!("docs: wrote {}", stale.join(", ")),
        (_, true) => bail!("out of date, run `make docs`: {}", stale.join(", ")),
    }
    Ok(())
}

/// The path and text of each reference.
fn references(root: &Path) -> Result<Vec<(&'static str, String)>> {
    // `make build` puts both programs into the same directory.
    let novacron = std::env::current_exe()?.with_file_name("novacron");
    let openapi = stdout_of(&novacron, &["reference", "--openapi"])?;
    Ok(vec![
        ("docs/reference/openapi.json", openapi.clone()),
        ("docs/reference/api.md", api_table(&openapi)?),
        ("docs/reference/cli.md", stdout_of(&novacron, &["reference"])?),
        ("docs/reference/settings.md", settings(root)?),
        ("docs/reference/drivers.md", drivers()),
        ("docs/reference/qemu-defects.md", qemu_defects()?),
        ("docs/reference/metrics.md", metrics()?),
    ])
}

/// The provider embeds the OpenAPI document, so its pages follow a change of that after a build.
fn provider_reference() -> Result<BTreeMap<String, String>> {
    let provider = std::env::current_exe()?.with_file_name("terraform-provider-novacron");
    let pages: BTreeMap<String, String> =
        serde_json::from_str(&stdout_of(&provider, &["--reference"])?)?;
    Ok(pages.into_iter().map(|(path, text)| (format!("{PROVIDER_PAGES}/{path}"), text)).collect())
}

/// Runs a program and returns its stdout.
fn stdout_of(program: &Path, args: &[&str]) -> Result<String> {
    let output = Command::new(program).args(args).output().context("run `make build` first")?;
    if !output.status.success() {
        let stderr = String::from_utf8_lossy(&output.stderr);
        bail!("{} {args:?}: {stderr}", program.display());
    }
    Ok(String::from_utf8(output.stdout)?)
}

/// Every path and method of the OpenAPI document with its summary.
fn api_table(openapi: &str) -> Result<String> {
    let document: Value = serde_json::from_str(openapi)?;
    let mut text = String::from(
        "# The REST API\n\nGenerated from the code. The whole document, with every schema, is \
         [openapi.json](openapi.json); a running node serves it at `/v1/openapi.json`.\n\n\
         | method | path | what it does |\n|---|---|---|\n",
    );
    let paths = document["paths"].as_object().context("the document has no paths")?;
    for (path, methods) in paths {
        for (method, operation) in methods.as_object().into_iter().flatten() {
            let Some(summary) = operation["summary"].as_str() else { continue };
            let method = method.to_uppercase();
            writeln!(text, "| {method} | `{path}` | {summary} |")?;
        }
    }
    text.push_str("\n## Standard field names\n\n| schema | standard | released |\n|---|---|---|\n");
    for (schema, released, standard) in novacron_model::standard_names::STANDARD_NAMES {
        writeln!(text, "| {schema} | `{standard}` | `{released}` |")?;
    }
    Ok(text)
}

fn drivers() -> String {
    let table = novacron_model::compute::driver::markdown();
    format!(
        "# Driver capabilities\n\nGenerated from the code. A request that needs a missing \
         capability is refused. See [Drivers](../compute/drivers.md).\n\n{table}"
    )
}

fn qemu_defects() -> Result<String> {
    let mut text = String::from(
        "# Known defects of QEMU\n\nGenerated from the code. \
         [Defects of QEMU](../compute/qemu-defects.md) explains what to do about them. A fixed \
         version counts for its own series; the last one also counts for all later series.\n\n\
         | Name | Trigger and result | Since | Fixed in | Workaround | QEMU's fix |\n\
         |---|---|---|---|---|---|\n",
    );
    for defect in qemu_defect::ALL {
        let name = format!("`{}`", defect.id);
        let since = defect.first_version().unwrap_or_default();
        let fixed = if defect.has_fix() { defect.fixed_versions() } else { "none".into() };
        let workaround = defect.workaround.unwrap_or("none");
        let cells = [&name, defect.description, &since, &fixed, workaround, defect.source];
        writeln!(text, "| {} |", cells.join(" | "))?;
    }
    Ok(text)
}

fn metrics() -> Result<String> {
    let mut text = String::from(
        "# Metrics\n\nGenerated from the code. [Metrics and logs](../monitoring/metrics.md) explains how to \
         query them. A metric without a unit is a count, or 1 for yes and 0 for no. A histogram has \
         the series `_bucket` (with the label `le`), `_count` and `_sum`.\n",
    );
    for (heading, metrics) in catalog::SECTIONS {
        writeln!(text, "\n## {heading}\n")?;
        writeln!(text, "| Name | Type | Labels | Unit | Meaning |\n|---|---|---|---|---|")?;
        for metric in *metrics {
            let labels: Vec<String> =
                metric.labels.iter().map(|name| format!("`{name}`")).collect();
            let name = format!("`{}`", metric.name);
            let unit = metric.unit().unwrap_or_default();
            let cells = [&name, metric.metric_type.name(), &labels.join(", "), unit, metric.help];
            writeln!(text, "| {} |", cells.join(" | "))?;
        }
    }
    Ok(text)
}

fn settings(root: &Path) -> Result<String> {
    let defaults = fs::read_to_string(root.join("crates/novacron/src/defaults.toml"))?;
    Ok(format!(
        "# Settings\n\nWhat `novacron config show --defaults` prints. `novacron server --config \
         FILE` reads a file of this form.\n\n```toml\n{defaults}```\n"
    ))
}
