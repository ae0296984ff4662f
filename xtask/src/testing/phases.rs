//! The commands of each phase of a test run.
//!
//! All cargo commands of the debug profile select the whole workspace. A smaller selection would
//! resolve other features, and compile the dependencies a second time.

use std::fs;

use anyhow::{Context, Result};

use super::shell::Shell;

/// Has a folder for each release, named after its commit.
const RELEASE_FIXTURES: &str = "crates/novacron/tests/data";

/// A named step of a test run, with its own line in the summary.
pub struct Phase {
    pub name: &'static str,
    /// The public data set without which it is skipped.
    pub data_set: Option<&'static str>,
    pub run: fn(&mut Shell) -> Result<()>,
}

impl Phase {
    pub const fn new(name: &'static str, run: fn(&mut Shell) -> Result<()>) -> Self {
        Self { name, data_set: None, run }
    }

    pub const fn with_data_set(self, data_set: &'static str) -> Self {
        Self { data_set: Some(data_set), ..self }
    }
}

/// The phases that every run starts with.
pub const PREPARE: &[Phase] = &[
    Phase::new("setup", |shell| shell.run(&make(&["setup"]))),
    Phase::new("build the binary", |shell| shell.run(&make(&["build"]))),
    Phase::new("build the tests", |shell| shell.run(&nextest(&["--no-run"]))),
    Phase::new("build the guests", |shell| build_guests(shell, &["micro", "debian", "fio"])),
];

pub const CHECK_CONSOLE: Phase = Phase::new("check the console", |shell| {
    shell.run(&["setup/console", "--dependencies"])?;
    for script in ["types:check", "typecheck", "lint", "test"] {
        shell.run(&["npm", "--prefix", "console", "run", "--silent", script])?;
    }
    Ok(())
});

pub const BUILD_VSPHERE_SIMULATOR: Phase = Phase::new("build the vSphere simulator", |shell| {
    shell.run(&["setup/vsphere-simulator/build"])
});

pub const BUILD_OPTIMIZED: Phase = Phase::new("build the optimized binary", |shell| {
    shell.export_last_line("NOVACRON_RELEASE_BIN", &make(&["release"]))
});

pub const BUILD_RELEASES: Phase = Phase::new("build the earlier releases", |shell| {
    for commit in release_commits()? {
        shell.run(&["setup/previous-release", &commit])?;
    }
    Ok(())
});

// A journey would build these itself, but that takes the cores from the guests of other journeys.
pub const BUILD_RELEASE_0_3: Phase =
    Phase::new("build release 0.3", |shell| shell.run(&["setup/previous-release", "e0785e07"]));
pub const BUILD_RELEASE_0_4: Phase =
    Phase::new("build release 0.4", |shell| shell.run(&["setup/previous-release", "93c30884"]));

pub const BUILD_TEST_HOST: Phase = Phase::new("build the test host", |shell| {
    build_guests(shell, &["hostkernel", "hostdisk", "debian13host"])
});

pub const BUILD_CLUSTER_HOST: Phase = Phase::new("build the cluster's hosts", |shell| {
    shell.run(&["setup/test-host-qemu"])?;
    build_guests(shell, &["clusterhost"])
});

pub const BUILD_CLOUD_IMAGE: Phase =
    Phase::new("build the cloud image", |shell| build_guests(shell, &["cloudimage"]));

pub const AUDIT: Phase = Phase::new("audit dependencies", |shell| {
    shell.run(&make(&["audit", "CHECKS=licenses bans sources"]))
});

pub const FUZZ_API: Phase = Phase::new("fuzz the API", |shell| shell.run(&["setup/fuzz-api"]));

pub const INSTALL_STORAGE: Phase =
    Phase::new("install LVM and Ceph", |shell| shell.run(&["setup/install", "storage"]));

pub const UNPACK_QEMU_BUILDS: Phase = Phase::new("unpack the QEMU builds", |shell| {
    for suite in ["bookworm", "bookworm-backports", "trixie"] {
        shell.run(&["setup/unpack-qemu", suite])?;
    }
    Ok(())
});

pub const INSTALL_REPLICATION: Phase =
    Phase::new("install DRBD", |shell| shell.run(&["setup/install", "replication"]));

pub const SAN_TESTS: Phase = Phase::new("SAN pools", |shell| {
    shell.run(&["setup/install", "san"])?;
    build_guests(shell, &["hostkernel"])?;
    shell.run(&ignored_tests("package(novacron-storage) & binary(san)"))
});

pub const SAMBA_TESTS: Phase = Phase::new("Samba domain controller", |shell| {
    shell.run(&["setup/install", "samba"])?;
    shell.run(&ignored_tests("test(/(^|::)samba::/)"))
});

const S3_JOURNEYS: &str = "binary(journeys) & test(/^backup::.*s3/)";

pub const S3_TESTS: Phase = Phase::new("S3 tests", |shell| {
    let minio =
        CondaProgram { name: "minio", package: "minio-server", version: "2025.01.20.14.49.07" };
    minio.run_with(shell, &ignored_tests(&format!("test(/minio/) + ({S3_JOURNEYS})")))
});

pub const SEAWEEDFS_TESTS: Phase = Phase::new("S3 tests on SeaweedFS", |shell| {
    let weed = CondaProgram { name: "weed", package: "seaweedfs", version: "4.18" };
    let mut words = vec!["env", "NOVACRON_S3_SERVER=seaweedfs"];
    words.extend(ignored_tests(S3_JOURNEYS));
    weed.run_with(shell, &words)
});

pub const REDFISH_TESTS: Phase = Phase::new("Redfish emulator", |shell| {
    shell.export_last_line("NOVACRON_REDFISH_SIMULATOR", &["setup/redfish-simulator"])?;
    shell.run(&ignored_tests("package(novacron-bmc) - test(/^recorded::/)"))
});

pub const REDFISH_RECORDINGS: Phase = Phase::new("Redfish recordings", |shell| {
    shell.run(&ignored_tests("package(novacron-bmc) & test(/^recorded::/)"))
})
.with_data_set("redfish");

pub const SMART_RECORDINGS: Phase = Phase::new("SMART recordings", |shell| {
    shell.run(&ignored_tests("package(novacron-host) & test(/::recorded::/)"))
})
.with_data_set("smartctl");

pub const BUILD_PYTHON_CLIENTS: Phase = Phase::new("build the Python package", |shell| {
    shell.export_last_line("NOVACRON_PYTHON_CLIENTS", &["setup/python-clients"])
});

pub const OPENTOFU_TESTS: Phase = Phase::new("provider in OpenTofu", |shell| {
    let tofu = CondaProgram { name: "tofu", package: "opentofu", version: "1.11.5" };
    tofu.run_with(shell, &ignored_tests("binary(journeys) & test(/^automation::/)"))
});

pub const VIRT_V2V_TESTS: Phase = Phase::new("conversion with virt-v2v", |shell| {
    shell.run(&["setup/install", "convert"])?;
    shell.run(&ignored_tests("binary(journeys) & test(/^vsphere::/)"))
});

pub const PROMQL_CASES: Phase =
    Phase::new("PromQL cases", |shell| shell.run(&ignored_tests("package(novacron-tsdb)")))
        .with_data_set("promql");

pub const PUBLIC_DEFINITIONS: Phase = Phase::new("public VM definitions", |shell| {
    shell.run(&ignored_tests("package(novacron-import)"))
})
.with_data_set("import");

pub const XEN_CONTRACT: Phase = Phase::new("driver contract on Xen", |shell| {
    build_guests(shell, &["hostkernel", "xen"])?;
    shell.run(&ignored_tests("package(novacron-driver-xen)"))
});

pub const WINRM_RECORDINGS: Phase = Phase::new("WinRM recordings", |shell| {
    shell.run(&ignored_tests("package(novacron-driver-hyperv) & test(/::recorded::/)"))
})
.with_data_set("winrm");

pub const POWERSHELL_TESTS: Phase = Phase::new("Hyper-V script in PowerShell", |shell| {
    let powershell = CondaProgram { name: "pwsh", package: "powershell", version: "7.6.6" };
    let filter = "(package(novacron-driver-hyperv) & test(/::script::/)) \
                  + (binary(journeys) & test(/^hyperv::/))";
    powershell.run_with(shell, &ignored_tests(filter))
});

pub const SIMULATION: Phase =
    Phase::new("simulation, optimized", |shell| simulate(shell, "100", &[]));

/// Turns on openraft's assertions on its own state, which are slow.
pub const SIMULATION_WITH_ASSERTIONS: Phase = Phase::new("simulation, with assertions", |shell| {
    let assertions = "profile.simulation.package.validit.debug-assertions=true";
    let filter = "test(/^fault_simulation::random_faults/)";
    simulate(shell, "10", &["-E", filter, "--config", assertions])
});

pub const SOAK: Phase = Phase::new("soak test", |shell| {
    shell.run(&[&shell.debug_binary("xtask").display().to_string(), "soak"])
});

pub const DEMO: Phase = Phase::new("demo", |shell| shell.run(&["setup/test-demo"]));

pub const CARGO_INSTALL: Phase =
    Phase::new("cargo install", |shell| shell.run(&["setup/test-cargo-install"]));

pub const DEPLOYMENTS: Phase =
    Phase::new("containers", |shell| shell.run_with_skip_log(&["setup/test-deploy"]));

pub fn make<'a>(args: &[&'a str]) -> Vec<&'a str> {
    [&["make", "--silent", "--no-print-directory"], args].concat()
}

const NEXTEST: &[&str] = &["setup/build-cache", "cargo", "nextest", "run"];

pub fn nextest<'a>(args: &[&'a str]) -> Vec<&'a str> {
    [NEXTEST, &["--workspace", "--locked", "--cargo-quiet"], args].concat()
}

/// Tests that need more than `make setup` installs are marked as ignored, so that other runs report
/// them as skipped.
fn ignored_tests(filter: &str) -> Vec<&str> {
    nextest(&["--profile", "nightly", "--run-ignored", "only", "-E", filter])
}

/// `specs` are files or patterns, relative to `console/e2e`.
pub fn run_browser_tests(shell: &Shell, specs: &[&str]) -> Result<()> {
    shell.run(&["setup/console", "--dependencies"])?;
    shell.run(&["setup/console"])?;
    let mut node = shell.command(&["node", "--test", "--test-concurrency=2"]);
    node.arg("--test-reporter=spec").args(specs.iter().map(|spec| format!("e2e/{spec}")));
    shell.execute(node.current_dir("console"))
}

/// Builds each guest if it is not cached, and exports its path as `NOVACRON_GUEST_NAME`.
fn build_guests(shell: &mut Shell, guests: &[&str]) -> Result<()> {
    let xtask = shell.debug_binary("xtask").display().to_string();
    for guest in guests {
        let variable = format!("NOVACRON_GUEST_{}", guest.to_uppercase());
        shell.export_last_line(&variable, &[&xtask, "guest", guest])?;
    }
    Ok(())
}

fn release_commits() -> Result<Vec<String>> {
    let mut commits = Vec::new();
    for entry in fs::read_dir(RELEASE_FIXTURES).context(RELEASE_FIXTURES)? {
        let entry = entry?;
        if entry.path().is_dir() {
            commits.push(entry.file_name().to_string_lossy().into_owned());
        }
    }
    commits.sort();
    Ok(commits)
}

fn simulate(shell: &Shell, runs: &str, args: &[&str]) -> Result<()> {
    let mut command = shell.command(NEXTEST);
    command.args(["--locked", "--cargo-quiet"]);
    command.args(["--package", "novacron-sim", "--package", "novacron-control"]);
    command.args(["--profile", "nightly", "--cargo-profile", "simulation"]);
    shell.execute(command.args(args).env("NOVACRON_RUNS", runs))
}

/// A program that Debian lacks and conda-forge has.
struct CondaProgram {
    name: &'static str,
    package: &'static str,
    version: &'static str,
}

impl CondaProgram {
    /// Runs a command with this program on its `PATH`, or skips it if that cannot be installed.
    fn run_with(&self, shell: &mut Shell, words: &[&str]) -> Result<()> {
        let prefix = shell.cache_dir().join(format!("{}-{}", self.package, self.version));
        let bin = prefix.join("bin");
        if !shell.has_program(self.name) && !bin.join(self.name).is_file() {
            if !shell.has_program("micromamba") {
                shell.skip(format!("neither {} nor micromamba is installed", self.name));
                return Ok(());
            }
            let mut create = shell.command(&["micromamba", "create", "--yes", "--quiet"]);
            create.arg("--prefix").arg(&prefix);
            create.args(["--override-channels", "--channel", "conda-forge"]);
            create.arg(format!("{}=={}", self.package, self.version));
            shell.execute(&mut create)?;
        }
        shell.execute(shell.command(words).env("PATH", shell.path_followed_by(&bin)?))
    }
}
