//! `novacron doctor`: prints the results of the `host` checks and the commands that fix problems.

mod limits;
mod replication;

use std::io::{IsTerminal, stdout};
use std::path::PathBuf;
use std::process::ExitCode;

use clap::Args as ClapArgs;
use novacron_cli::{Failure, Format, Globals};
use novacron_driver_qemu::doctor::{self, Finding, Verdict};
use novacron_model::error::display_chain;
use serde_json::json;

use crate::config::Config;
use crate::data_dir;

#[derive(ClapArgs)]
pub struct Args {
    /// Settings file (TOML) [default: for root, /etc/novacron/novacron.toml if it exists]
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
}

/// Runs the checks. Exits with 1 if a requirement for running guests is missing.
pub async fn run(args: &Args, globals: &Globals) -> ExitCode {
    // Another user's daemon is not the service, whose data directory that user cannot examine.
    let config = if rustix::process::geteuid().is_root() {
        Config::read_installed(args.config.as_deref(), globals)
    } else {
        Config::read(args.config.as_deref())
    };
    let config = match config {
        Ok(config) => config,
        Err(error) => {
            eprintln!("novacron: {}", display_chain(&*error));
            return ExitCode::from(2);
        }
    };

    let data_dir = config.data_dir(globals);
    let running = data_dir::in_use(&data_dir);
    let mut findings = doctor::examine(&doctor::Config {
        qemu: config.qemu.binary.clone(),
        own_users: config.qemu.own_users,
        qemu_img: "qemu-img".into(),
        // A running daemon holds the port itself.
        listen: if running { Vec::new() } else { vec![config.api.listen] },
        data_dir: data_dir.clone(),
    })
    .await;

    findings.extend(crate::network::findings(&config, &data_dir));
    findings.extend(replication::findings(&data_dir).await);
    findings.extend(limits::findings(&data_dir));
    findings.extend(ipmi_finding().await);
    crate::xen::update_findings(&config.xen, &mut findings).await;
    crate::drivers::update_findings(&config, &data_dir, &mut findings).await;

    if let Err(error) = print_findings(globals.output, &findings) {
        eprintln!("novacron: {error}");
        return ExitCode::FAILURE;
    }
    let failed = findings.iter().any(|finding| finding.verdict == Verdict::Fail);
    if failed { ExitCode::FAILURE } else { ExitCode::SUCCESS }
}

/// Only on hosts that have `ipmitool`. A voter that needs it fails the check of each IPMI BMC.
async fn ipmi_finding() -> Option<Finding> {
    let version = novacron_bmc::ipmitool_version().await.ok()?;
    let sentence = format!("ipmitool {version} can power nodes on and off");
    Some(Finding { check: "ipmi", verdict: Verdict::Ok, sentence, todo: None })
}

fn print_findings(format: Format, findings: &[Finding]) -> Result<(), Failure> {
    novacron_cli::print(format, &json!(findings), || {
        findings.iter().map(format_finding).collect::<Vec<_>>().join("\n")
    })
}

fn format_finding(finding: &Finding) -> String {
    let (label, colour) = match finding.verdict {
        Verdict::Ok => ("ok", "32"),
        Verdict::Warn => ("warn", "33"),
        Verdict::Fail => ("FAIL", "31"),
    };
    let label = format!("{label:<4}");
    let label =
        if stdout().is_terminal() { format!("\u{1b}[{colour}m{label}\u{1b}[0m") } else { label };

    let todo = finding.todo.as_ref().map(|todo| format!("\n{:20}{todo}", ""));
    format!("{label}  {:<12}  {}{}", finding.check, finding.sentence, todo.unwrap_or_default())
}
