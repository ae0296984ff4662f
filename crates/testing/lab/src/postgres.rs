//! A PostgreSQL server from Debian's package, listening on a socket in a temporary directory.

use std::io::{Error, Result};
use std::os::unix::fs::chown;
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::Command;

use tempfile::TempDir;

use crate::process::run_checked;

/// A running server, which is stopped on drop.
#[derive(Debug)]
pub struct Postgres {
    folder: TempDir,
    programs: PathBuf,
    /// The `postgres` uid and gid if this process is root, because the server refuses to run as
    /// root.
    user: Option<(u32, u32)>,
}

impl Postgres {
    pub fn start() -> Result<Self> {
        let versions = std::fs::read_dir("/usr/lib/postgresql").into_iter().flatten().flatten();
        let programs = versions.map(|version| version.path().join("bin")).max();
        let programs = programs.ok_or_else(|| Error::other("`make setup` installs PostgreSQL"))?;
        let mut server = Self { folder: tempfile::tempdir()?, programs, user: None };
        if rustix::process::geteuid().is_root() {
            let (user, group) = (id("-u")?, id("-g")?);
            chown(server.folder.path(), Some(user), Some(group))?;
            server.user = Some((user, group));
        }
        run_checked(server.command("initdb").args(["-U", "postgres", "-A", "trust", "--no-sync"]))?;
        server.run()?;
        Ok(server)
    }

    /// Starts the server and returns once it accepts connections.
    pub fn run(&self) -> Result<()> {
        let options = format!("-k {} -c listen_addresses=", self.folder.path().display());
        run_checked(self.command("pg_ctl").args(["start", "-l", "log", "-o", &options])).map(drop)
    }

    /// Stops the server without a checkpoint, as a crash would.
    pub fn kill(&self) -> Result<()> {
        run_checked(self.command("pg_ctl").args(["stop", "-m", "immediate"])).map(drop)
    }

    pub fn url(&self) -> String {
        format!("postgres://postgres@localhost/postgres?host={}", self.folder.path().display())
    }

    /// Runs a statement and returns its rows, without headers.
    pub fn sql(&self, statement: &str) -> Result<String> {
        Ok(run_checked(self.command("psql").args(["-XAtc", statement]))?.trim().to_owned())
    }

    /// Dumps the database for [`Self::restore`].
    pub fn dump(&self) -> Result<()> {
        run_checked(self.command("pg_dump").args(["--clean", "-f", "dump.sql"])).map(drop)
    }

    /// Restores the last dump.
    pub fn restore(&self) -> Result<()> {
        run_checked(self.command("psql").args(["-Xv", "ON_ERROR_STOP=1", "-f", "dump.sql"]))
            .map(drop)
    }

    /// Builds a command for a PostgreSQL program, configured for this server.
    pub fn command(&self, program: &str) -> Command {
        let (mut command, folder) = (Command::new(self.programs.join(program)), self.folder.path());
        if let Some((user, group)) = self.user {
            command.uid(user).gid(group);
        }
        command.current_dir(folder).env("PGHOST", folder).env("PGDATA", folder.join("data"));
        command.env("PGUSER", "postgres");
        command
    }
}

impl Drop for Postgres {
    fn drop(&mut self) {
        // It may have been killed before.
        let _ = self.kill();
    }
}

fn id(which: &str) -> Result<u32> {
    run_checked(Command::new("id").args([which, "postgres"]))?.trim().parse().map_err(Error::other)
}
