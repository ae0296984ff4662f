//! Finds the commit and describes the machine that a benchmark measures.

use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};

use super::{calibration, results};

/// What the binary is built from. Results that are committed in several steps keep one commit.
const SOURCES: &[&str] =
    &["Cargo.toml", "Cargo.lock", "crates", "console", ":!*/tests/*", ":!console/e2e"];

/// The last commit that changed the product, with `-dirty` if the checkout's code has changes.
/// `None` if `binary` was not built from the checkout as it is now.
pub fn commit(root: &Path, binary: &Path) -> Result<Option<String>> {
    if !is_built_from(root, binary) {
        println!(
            "bench: {} is not a build of this checkout's current files, so the commit of the \
             results is unknown; run `make release` first to record it",
            binary.display()
        );
        return Ok(None);
    }
    let head = git(root, &[&["log", "-1", "--abbrev=8", "--format=%h", "--"], SOURCES].concat())?;
    // An earlier run has changed the results and their pages.
    let stored_results = format!(":!{}", results::PATH);
    let changes = git(root, &["diff", "--name-only", "HEAD", "--", ":!*.md", &stored_results])?;
    Ok(Some(if changes.is_empty() { head } else { format!("{head}-dirty") }))
}

/// Whether the sources in cargo's dep-info file are this checkout's, and none is newer than the
/// binary. The embedded manual does not count, because each run rewrites its tables.
fn is_built_from(root: &Path, binary: &Path) -> bool {
    let modified = |path: &Path| fs::metadata(path).and_then(|file| file.modified()).ok();
    let Some(built_at) = modified(binary) else { return false };
    let dep_info = fs::read_to_string(binary.with_extension("d")).unwrap_or_default();
    // It is a Makefile rule: `BINARY: SOURCE…`, in which a backslash escapes a space.
    let rule = dep_info.replace("\\ ", "\0");
    let sources: Vec<String> =
        rule.split_whitespace().skip(1).map(|path| path.replace('\0', " ")).collect();

    let is_unchanged = |path: &Path| {
        path.extension().is_some_and(|extension| extension == "md")
            || modified(path).is_some_and(|time| time <= built_at)
    };
    sources.iter().any(|source| Path::new(source).starts_with(root.join("crates")))
        && sources.iter().map(Path::new).all(is_unchanged)
}

fn git(root: &Path, args: &[&str]) -> Result<String> {
    let output = Command::new("git").args(args).current_dir(root).output().context("git")?;
    ensure!(output.status.success(), "git: {}", String::from_utf8_lossy(&output.stderr));
    Ok(String::from_utf8(output.stdout)?.trim().to_owned())
}

/// The number of cores, the CPU model, and the disk's current speed.
pub fn machine() -> Result<String> {
    let cores = std::thread::available_parallelism()?;
    let cpus = fs::read_to_string("/proc/cpuinfo")?;
    let model = cpus.lines().find_map(|line| line.strip_prefix("model name")?.split_once(": "));
    let model = model.map_or("unknown CPU", |(_, name)| name);
    Ok(format!("{cores} cores, {model}, {:.0} fdatasync/s", calibration::fdatasync_rate()?))
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, SystemTime};

    use super::*;

    #[test]
    fn the_commit_is_recorded_only_for_a_current_build_of_the_checkout() {
        let directory = tempfile::Builder::new().prefix("a checkout").tempdir().unwrap();
        let root = directory.path();
        let source = root.join("crates/main.rs");
        let binary = root.join("novacron");
        fs::create_dir(root.join("crates")).unwrap();
        fs::write(&source, "one").unwrap();
        fs::write(root.join("README.md"), "one").unwrap();
        let identity = "-c user.name=test -c user.email=test@example.org -c commit.gpgsign=false";
        for line in ["init", "add .", &format!("{identity} commit -m one")] {
            git(root, &line.split(' ').collect::<Vec<_>>()).unwrap();
        }
        let head = git(root, &["rev-parse", "--short=8", "HEAD"]).unwrap();
        assert_eq!(commit(root, &binary).unwrap(), None);

        let escaped = source.to_str().unwrap().replace(' ', "\\ ");
        let page = root.join("README.md").to_str().unwrap().replace(' ', "\\ ");
        fs::write(binary.with_extension("d"), format!("novacron: {escaped} {page}\n")).unwrap();
        let build = |time| fs::File::create(&binary).unwrap().set_modified(time).unwrap();
        build(SystemTime::now());
        fs::write(root.join("README.md"), "two").unwrap();
        let rewritten_page = fs::File::open(root.join("README.md")).unwrap();
        rewritten_page.set_modified(SystemTime::now() + Duration::from_mins(1)).unwrap();
        assert_eq!(commit(root, &binary).unwrap(), Some(head.clone()));
        assert!(!is_built_from(Path::new("/another/checkout"), &binary));

        fs::write(&source, "two").unwrap();
        build(SystemTime::now() - Duration::from_mins(1));
        assert_eq!(commit(root, &binary).unwrap(), None);
        build(SystemTime::now());
        assert_eq!(commit(root, &binary).unwrap(), Some(format!("{head}-dirty")));
    }
}
