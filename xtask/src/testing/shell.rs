//! Runs the commands of a test run in one environment, or prints them in a dry run.

use std::collections::BTreeMap;
use std::ffi::{OsStr, OsString};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::{env, fs, mem};

use anyhow::{Context, Result, ensure};

use crate::{data, guest, tidy};

/// `cargo xtask` sets variables with these prefixes to describe xtask. Build scripts watch some of
/// them, so a cargo command that inherited them would rebuild those crates.
const CARGO_RUN_PREFIXES: [&str; 2] = ["CARGO_PKG_", "CARGO_MANIFEST_"];

#[derive(Default)]
pub struct Shell {
    cache_dir: PathBuf,
    target_dir: PathBuf,
    search_path: Vec<PathBuf>,
    data_dirs: Vec<PathBuf>,
    /// The variables that commands get in addition to the inherited ones.
    exported: BTreeMap<OsString, OsString>,
    /// Why the current phase, or parts of it, did not run.
    skip_reasons: Vec<String>,
    is_dry_run: bool,
}

impl Shell {
    /// Changes to the root of the checkout. Outside make, it uses the Makefile's defaults.
    pub fn enter_checkout(is_dry_run: bool) -> Result<Self> {
        let cache_dir = std::path::absolute(guest::cache_dir()?)?;
        let target_dir = env::var_os("CARGO_TARGET_DIR").filter(|dir| !dir.is_empty());
        let target_dir = target_dir.map_or(Ok(cache_dir.join("target")), std::path::absolute)?;
        let mut search_path: Vec<_> =
            env::split_paths(&env::var_os("PATH").unwrap_or_default()).collect();
        let tools = cache_dir.join("tools/bin");
        if search_path.first() != Some(&tools) {
            search_path.insert(0, tools);
        }
        let data_dirs = data::directories()?;
        env::set_current_dir(tidy::root())?;

        let mut shell =
            Self { cache_dir, target_dir, search_path, data_dirs, is_dry_run, ..Self::default() };
        shell.export("NOVACRON_CACHE", shell.cache_dir.clone());
        shell.export("CARGO_TARGET_DIR", shell.target_dir.clone());
        shell.export("NOVACRON_BIN", shell.debug_binary("novacron"));
        shell.export("PATH", env::join_paths(&shell.search_path)?);
        if !shell.data_dirs.is_empty() {
            // Tests run in their crate's directory, where a relative path would mean another place.
            shell.export(data::VARIABLE, env::join_paths(&shell.data_dirs)?);
        }
        Ok(shell)
    }

    pub fn cache_dir(&self) -> &Path {
        &self.cache_dir
    }

    pub fn debug_binary(&self, name: &str) -> PathBuf {
        self.target_dir.join("debug").join(name)
    }

    pub fn has_program(&self, name: &str) -> bool {
        self.search_path.iter().any(|dir| dir.join(name).is_file())
    }

    pub fn has_data_set(&self, name: &str) -> bool {
        data::find_set(&self.data_dirs, name).is_some()
    }

    /// The value of `PATH` with `dir` at its end.
    pub fn path_followed_by(&self, dir: &Path) -> Result<OsString> {
        Ok(env::join_paths(self.search_path.iter().map(PathBuf::as_path).chain([dir]))?)
    }

    /// Sets a variable for all later commands.
    pub fn export(&mut self, name: &str, value: impl Into<OsString>) {
        self.exported.insert(name.into(), value.into());
    }

    /// Records that the current phase, or a part of it, cannot run.
    pub fn skip(&mut self, reason: String) {
        println!("skipped: {reason}");
        self.skip_reasons.push(reason);
    }

    pub fn take_skip_reasons(&mut self) -> Vec<String> {
        mem::take(&mut self.skip_reasons)
    }

    /// `words` are the program and its arguments.
    pub fn command(&self, words: &[&str]) -> Command {
        let mut command = Command::new(words[0]);
        command.args(&words[1..]).envs(&self.exported);
        for (name, _) in env::vars_os() {
            if CARGO_RUN_PREFIXES.iter().any(|prefix| name.to_string_lossy().starts_with(prefix)) {
                command.env_remove(name);
            }
        }
        command
    }

    pub fn run(&self, words: &[&str]) -> Result<()> {
        self.execute(&mut self.command(words))
    }

    pub fn execute(&self, command: &mut Command) -> Result<()> {
        let line = self.command_line(command);
        if self.is_dry_run {
            println!("{line}");
            return Ok(());
        }
        let status = command.status().with_context(|| format!("`{line}` cannot be run"))?;
        ensure!(status.success(), "`{line}` failed: {status}");
        Ok(())
    }

    /// Runs a command, and exports the last line of its output as `name`.
    pub fn export_last_line(&mut self, name: &str, words: &[&str]) -> Result<()> {
        let mut command = self.command(words);
        let line = self.command_line(&command);
        if self.is_dry_run {
            println!("export {name}=$({line} | tail -1)");
            return Ok(());
        }
        let output = command.stdin(Stdio::inherit()).stderr(Stdio::inherit()).output();
        let output = output.with_context(|| format!("`{line}` cannot be run"))?;
        ensure!(output.status.success(), "`{line}` failed: {}", output.status);
        let text = String::from_utf8_lossy(&output.stdout);
        let value = text.lines().last().with_context(|| format!("`{line}` printed nothing"))?;
        self.export(name, value);
        Ok(())
    }

    /// Runs a script that appends a line to the file `NOVACRON_SKIP_LOG` for each part that it skips.
    pub fn run_with_skip_log(&mut self, words: &[&str]) -> Result<()> {
        let log = tempfile::NamedTempFile::new()?;
        let result = self.execute(self.command(words).env("NOVACRON_SKIP_LOG", log.path()));
        self.skip_reasons.extend(fs::read_to_string(log.path())?.lines().map(str::to_owned));
        result
    }

    /// The command in shell syntax, with the variables that only it gets.
    fn command_line(&self, command: &Command) -> String {
        let mut words = Vec::new();
        if let Some(dir) = command.get_current_dir() {
            words.push(format!("cd {} &&", quote(dir.as_os_str())));
        }
        for (name, value) in command.get_envs() {
            if let Some(value) = value
                && self.exported.get(name).is_none_or(|exported| exported != value)
            {
                words.push(format!("{}={}", name.display(), quote(value)));
            }
        }
        words.push(quote(command.get_program()));
        words.extend(command.get_args().map(quote));
        words.join(" ")
    }
}

fn quote(word: &OsStr) -> String {
    let word = word.to_string_lossy();
    let is_plain = |character: char| character.is_alphanumeric() || "-_./:=".contains(character);
    if !word.is_empty() && word.chars().all(is_plain) {
        return word.into_owned();
    }
    format!("'{}'", word.replace('\'', r"'\''"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_line_of_a_command_reaches_later_commands() {
        let mut shell = Shell::default();
        shell.export_last_line("GUEST", &["printf", r"building\n/a guest\n"]).unwrap();
        shell.run(&["sh", "-c", r#"[ "$GUEST" = "/a guest" ]"#]).unwrap();
        assert!(shell.export_last_line("GUEST", &["sh", "-c", "echo path; exit 3"]).is_err());
    }

    #[test]
    fn commands_do_not_inherit_what_cargo_says_about_xtask() {
        assert!(env::var_os("CARGO_MANIFEST_DIR").is_some());
        let script = r#"[ -z "$CARGO_MANIFEST_DIR$CARGO_PKG_NAME" ]"#;
        Shell::default().run(&["sh", "-c", script]).unwrap();
    }
}
