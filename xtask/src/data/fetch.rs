//! Downloads the data sets that `sets.toml` pins, and verifies their checksums.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context, Result, ensure};
use serde::Deserialize;
use sha2::{Digest, Sha256};

use super::VARIABLE;

const SETS: &str = include_str!("sets.toml");

#[derive(clap::Args)]
pub struct Args {
    /// The data sets to fetch [default: all].
    sets: Vec<String>,
    /// A server that has each file at URL/OWNER/REPOSITORY/COMMIT/PATH.
    #[arg(long, value_name = "URL", default_value = "https://raw.githubusercontent.com")]
    mirror: String,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct DataSet {
    /// Files that the benchmarks read, but that cannot be downloaded.
    #[serde(default)]
    unavailable: Vec<String>,
    upstreams: Vec<Upstream>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Upstream {
    repository: String,
    commit: String,
    terms: String,
    files: Vec<DataFile>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct DataFile {
    /// Its path in the repository.
    from: String,
    /// Its path in the set, if that differs.
    to: Option<String>,
    /// Whether it is compressed with zstd after the download.
    #[serde(default)]
    compress: bool,
    /// Of the file in the repository.
    sha256: String,
}

pub fn run(args: &Args) -> Result<()> {
    let mut sets: BTreeMap<String, DataSet> = toml::from_str(SETS)?;
    for name in &args.sets {
        let known: Vec<&str> = sets.keys().map(String::as_str).collect();
        let known = known.join(", ");
        ensure!(sets.contains_key(name), "there is no data set \"{name}\"; the sets are {known}");
    }
    sets.retain(|name, _| args.sets.is_empty() || args.sets.contains(name));
    let directories = super::directories()?;
    for (name, set) in &sets {
        let folder = set.fetch(name, &directories, &args.mirror)?;
        println!(
            "{name}: {} files match their checksums in {}",
            set.files().count(),
            folder.display()
        );
        for file in set.unavailable.iter().filter(|file| !folder.join(file).exists()) {
            println!("{name}: {file} is missing, and cannot be downloaded");
        }
    }
    Ok(())
}

impl DataSet {
    fn files(&self) -> impl Iterator<Item = &DataFile> {
        self.upstreams.iter().flat_map(|upstream| &upstream.files)
    }

    /// Returns the set's folder. One that exists is verified and never changed.
    fn fetch(&self, name: &str, directories: &[PathBuf], mirror: &str) -> Result<PathBuf> {
        if let Some(folder) = super::find_set(directories, name) {
            self.files().try_for_each(|file| file.verify(&folder)).with_context(|| {
                format!("{} is not the pinned data; remove it and fetch again", folder.display())
            })?;
            return Ok(folder);
        }
        let parent = directories.first();
        let parent =
            parent.with_context(|| format!("set {VARIABLE} to a directory for the data"))?;
        fs::create_dir_all(parent)
            .with_context(|| format!("cannot create {}", parent.display()))?;
        // Readers take a set's folder to be complete, so it gets its name last.
        let staging = tempfile::Builder::new().prefix(".fetch-").tempdir_in(parent)?;
        let staged = staging.path().join(name);
        for upstream in &self.upstreams {
            let Upstream { repository, commit, terms, files } = upstream;
            println!("{name}: downloading from {repository} ({terms})");
            let base_url = format!("{}/{repository}/{commit}", mirror.trim_end_matches('/'));
            files.iter().try_for_each(|file| file.download(&base_url, &staged))?;
        }
        let folder = parent.join(name);
        fs::rename(&staged, &folder)
            .with_context(|| format!("cannot create {}", folder.display()))?;
        Ok(folder)
    }
}

impl DataFile {
    fn path_in(&self, folder: &Path) -> PathBuf {
        folder.join(self.to.as_ref().unwrap_or(&self.from))
    }

    fn download(&self, base_url: &str, folder: &Path) -> Result<()> {
        let url = format!("{base_url}/{}", self.from);
        let mut curl = Command::new("curl");
        curl.args(["--fail", "--silent", "--show-error", "--location", "--retry", "3"]);
        // A retry starts a file again, but would append to a pipe.
        let download = tempfile::NamedTempFile::new()?;
        curl.arg("--output").arg(download.path()).args(["--url", &url]);
        read_stdout(&mut curl).with_context(|| format!("cannot download {url}"))?;
        let mut content = fs::read(download.path())?;
        self.check_content(&content, &url)?;
        if self.compress {
            content = read_stdout(Command::new("zstd").arg("-c").arg(download.path()))?;
        }
        let path = self.path_in(folder);
        fs::create_dir_all(path.parent().unwrap_or(folder))?;
        fs::write(&path, content).with_context(|| format!("cannot write {}", path.display()))
    }

    fn verify(&self, folder: &Path) -> Result<()> {
        let path = self.path_in(folder);
        let content = if self.compress {
            read_stdout(Command::new("zstd").arg("-dc").arg(&path))
        } else {
            fs::read(&path).map_err(Into::into)
        };
        let content = content.with_context(|| format!("cannot read {}", path.display()))?;
        self.check_content(&content, &path.to_string_lossy())
    }

    fn check_content(&self, content: &[u8], origin: &str) -> Result<()> {
        let actual = sha256(content);
        ensure!(actual == self.sha256, "{origin} has the SHA-256 {actual}, not {}", self.sha256);
        Ok(())
    }
}

fn sha256(content: &[u8]) -> String {
    Sha256::digest(content).iter().fold(String::new(), |mut hex, byte| {
        let _ = write!(hex, "{byte:02x}");
        hex
    })
}

fn read_stdout(command: &mut Command) -> Result<Vec<u8>> {
    let program = command.get_program().display().to_string();
    let output = command.stderr(Stdio::inherit()).output();
    let output =
        output.with_context(|| format!("cannot run {program}; `make data` installs it"))?;
    ensure!(output.status.success(), "{program} failed: {}", output.status);
    Ok(output.stdout)
}

#[cfg(test)]
mod tests {
    use tempfile::TempDir;

    use super::*;

    /// A mirror on the file system with the set "cases", and two empty data directories.
    struct Fixture {
        root: TempDir,
        set: DataSet,
    }

    impl Fixture {
        fn new() -> Self {
            let root = tempfile::tempdir().unwrap();
            let upstream = root.path().join("mirror/owner/project/1234");
            fs::create_dir_all(&upstream).unwrap();
            fs::write(upstream.join("a.txt"), "a").unwrap();
            fs::write(upstream.join("b.txt"), "b").unwrap();
            let manifest = format!(
                "[[upstreams]]\nrepository = 'owner/project'\ncommit = '1234'\nterms = 'MIT'\n\
                 files = [{{ from = 'a.txt', to = 'x/first', sha256 = '{}' }}, \
                 {{ from = 'b.txt', sha256 = '{}' }}]",
                sha256(b"a"),
                sha256(b"b"),
            );
            Self { root, set: toml::from_str(&manifest).unwrap() }
        }

        fn path(&self, path: &str) -> PathBuf {
            self.root.path().join(path)
        }

        fn fetch(&self) -> Result<PathBuf, String> {
            let mirror = format!("file://{}", self.path("mirror").display());
            let directories = [self.path("one"), self.path("two")];
            self.set.fetch("cases", &directories, &mirror).map_err(|error| format!("{error:#}"))
        }
    }

    #[test]
    fn a_set_is_downloaded_into_the_first_directory() {
        let fixture = Fixture::new();
        assert_eq!(fixture.fetch(), Ok(fixture.path("one/cases")));
        assert_eq!(fs::read(fixture.path("one/cases/x/first")).unwrap(), b"a");
        assert_eq!(fs::read(fixture.path("one/cases/b.txt")).unwrap(), b"b");
    }

    #[test]
    fn a_download_with_a_wrong_checksum_leaves_nothing_behind() {
        let fixture = Fixture::new();
        fs::write(fixture.path("mirror/owner/project/1234/b.txt"), "changed").unwrap();
        assert!(fixture.fetch().unwrap_err().contains("b.txt has the SHA-256"));
        assert_eq!(fs::read_dir(fixture.path("one")).unwrap().count(), 0);
    }

    #[test]
    fn an_existing_set_is_verified_and_never_changed() {
        let fixture = Fixture::new();
        fixture.fetch().unwrap();
        fs::rename(fixture.path("one"), fixture.path("two")).unwrap();
        assert_eq!(fixture.fetch(), Ok(fixture.path("two/cases")));
        fs::write(fixture.path("two/cases/b.txt"), "edited").unwrap();
        assert!(fixture.fetch().unwrap_err().contains("is not the pinned data"));
        assert_eq!(fs::read(fixture.path("two/cases/b.txt")).unwrap(), b"edited");
    }

    #[test]
    fn every_file_is_pinned_to_a_commit_and_a_checksum() {
        let is_hex = |text: &str, length| {
            text.len() == length && text.bytes().all(|byte| byte.is_ascii_hexdigit())
        };
        for (name, set) in toml::from_str::<BTreeMap<String, DataSet>>(SETS).unwrap() {
            assert!(set.upstreams.iter().all(|upstream| is_hex(&upstream.commit, 40)), "{name}");
            assert!(set.files().all(|file| is_hex(&file.sha256, 64)), "{name}");
        }
    }
}
