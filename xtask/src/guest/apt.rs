//! Finds, downloads and unpacks Debian packages without installing them. Needs no root.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, bail};

use super::run;

/// Debian 12, from which the guests are built whichever release this machine runs.
pub const BOOKWORM: &str = "bookworm";
/// Debian 13.
pub const TRIXIE: &str = "trixie";

const KEYRING: &str = "/usr/share/keyrings/debian-archive-keyring.gpg";

/// A source of packages.
pub struct Apt {
    /// A file that overrides this machine's sources and package lists.
    config: Option<PathBuf>,
}

impl Apt {
    /// The packages of a Debian suite, from this machine's mirror. If the machine does not use that
    /// suite, its package lists are downloaded into `work`.
    pub fn for_suite(work: &Path, suite: &str) -> Result<Self> {
        let sources = debian_sources()?;
        if sources.iter().any(|source| source.suite == suite) {
            return Ok(Self { config: None });
        }
        let dir = work.join(format!("apt-{suite}"));
        fs::create_dir_all(dir.join("lists/partial"))?;
        fs::create_dir_all(dir.join("empty"))?;
        fs::write(dir.join("status"), "")?;
        let source = format!("deb [signed-by={KEYRING}] {} {suite} main\n", mirror()?);
        fs::write(dir.join("sources.list"), source)?;
        let config = dir.join("apt.conf");
        fs::write(&config, private_config(&dir))?;
        let apt = Self { config: Some(config) };
        run::run(apt.command("apt-get").args(["-qq", "--error-on=any", "update"]))?;
        Ok(apt)
    }

    /// Like [`Self::for_suite`], but another distribution uses its own packages.
    pub fn for_suite_or_host(work: &Path, suite: &str) -> Result<Self> {
        if debian_sources()?.is_empty() {
            return Ok(Self { config: None });
        }
        Self::for_suite(work, suite)
    }

    /// The argument of apt's option `-c`.
    pub fn config_file(&self) -> &Path {
        self.config.as_deref().unwrap_or(Path::new("/dev/null"))
    }

    fn command(&self, program: &str) -> Command {
        let mut command = Command::new(program);
        command.arg("-c").arg(self.config_file()).args(["-o", "APT::Sandbox::User="]);
        command
    }

    /// The names of `packages` and of everything that they depend on.
    pub fn closure(&self, packages: &[&str]) -> Result<Vec<String>> {
        let without = ["recommends", "suggests", "conflicts", "breaks", "replaces", "enhances"];
        let mut command = self.command("apt-cache");
        command.args(["depends", "--recurse"]);
        command.args(without.map(|kind| format!("--no-{kind}"))).args(packages);
        let printed = run::output(&mut command).context(
            "the package lists of this machine are missing or too old; run `apt-get update`",
        )?;
        let is_name = |line: &&str| line.starts_with(|c: char| c.is_ascii_alphanumeric());
        let mut names: Vec<_> = printed.lines().filter(is_name).map(String::from).collect();
        names.sort();
        names.dedup();
        Ok(names)
    }

    /// Downloads packages into `dir` and unpacks all of them into `root`.
    pub fn unpack(&self, packages: &[String], dir: &Path, root: &Path) -> Result<()> {
        fs::create_dir_all(dir)?;
        fs::create_dir_all(root)?;
        let mut download = self.command("apt-get");
        run::run(download.current_dir(dir).args(["-qq", "download"]).args(packages))?;
        for deb in debs(dir)? {
            run::run(Command::new("dpkg-deb").arg("-x").arg(&deb).arg(root))?;
        }
        Ok(())
    }
}

/// The URI of this machine's Debian mirror.
pub fn mirror() -> Result<String> {
    debian_sources()?.into_iter().next().map(|source| source.uri).context(
        "this guest is built on Debian, but apt lists no Debian mirror; on Debian, run `apt-get \
         update`",
    )
}

/// The `main` component of a Debian release.
struct DebianSource {
    suite: String,
    uri: String,
}

fn debian_sources() -> Result<Vec<DebianSource>> {
    let mut targets = Command::new("apt-get");
    targets.args(["indextargets", "--format", "$(CODENAME) $(REPO_URI)"]);
    let listed = run::output(targets.args(["Label: Debian", "Component: main"]))?;
    let sources = listed.lines().filter_map(|line| line.split_once(' '));
    Ok(sources.map(|(suite, uri)| DebianSource { suite: suite.into(), uri: uri.into() }).collect())
}

/// Settings that keep apt's sources and state in `dir`. Its proxy settings still apply.
fn private_config(dir: &Path) -> String {
    let dir = dir.display();
    format!(
        "Dir::Etc::sourcelist \"{dir}/sources.list\";
         Dir::Etc::sourceparts \"{dir}/empty\";
         Dir::Etc::preferencesparts \"{dir}/empty\";
         Dir::State::lists \"{dir}/lists\";
         Dir::State::status \"{dir}/status\";
         Dir::Cache \"{dir}\";
         APT::Default-Release \"\";
         #clear APT::Update;\n"
    )
}

fn debs(dir: &Path) -> Result<Vec<PathBuf>> {
    let mut debs = Vec::new();
    for entry in fs::read_dir(dir)? {
        debs.push(entry?.path());
    }
    debs.retain(|path| path.extension().is_some_and(|ext| ext == "deb"));
    if debs.is_empty() {
        bail!("apt-get fetched nothing into {}", dir.display());
    }
    debs.sort();
    Ok(debs)
}
