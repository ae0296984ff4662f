//! The interface between the container driver and an engine.

use std::path::{Path, PathBuf};

use async_trait::async_trait;
use futures::stream::BoxStream;
use novacron_model::compute::driver::Driver;
use novacron_model::compute::guest_access::ExecStart;
use novacron_model::{Bytes, Error, Result};
use tokio::io::AsyncWrite;

use crate::{ContainerDir, Image};

/// The Linux capabilities of a container's root user.
pub const CAPABILITIES: [&str; 10] = [
    "CAP_CHOWN",
    "CAP_DAC_OVERRIDE",
    "CAP_FOWNER",
    "CAP_FSETID",
    "CAP_KILL",
    "CAP_NET_BIND_SERVICE",
    "CAP_SETGID",
    "CAP_SETPCAP",
    "CAP_SETUID",
    "CAP_SYS_CHROOT",
];
/// The most processes and threads in one container.
pub const PROCESSES_MAX: u32 = 4096;
/// The period of the CPU quota, in microseconds.
pub const CPU_PERIOD: u64 = 100_000;

/// Settings of a container's network namespace: any user may ping and listen on any port.
pub fn sysctls(launch: &Launch) -> serde_json::Value {
    let last_group = launch.ids.map_or(i32::MAX.cast_unsigned(), |ids| ids.count - 1);
    serde_json::json!({
        "net.ipv4.ping_group_range": format!("0 {last_group}"),
        "net.ipv4.ip_unprivileged_port_start": "0",
    })
}

/// Replaces runc's error for a program that does not exist. Both engines pass it on only as text.
pub fn explain_start(error: Error, field: &str, program: &str) -> Error {
    if !error.message.contains("exec: \"") {
        return error;
    }
    Error::invalid(field, format!("the container has no executable program \"{program}\""))
        .hint("no shell is used; for a command line, write `-- sh -c 'COMMAND'`")
}

/// A container engine on this host. Every method that changes something is idempotent, except
/// `create`.
#[async_trait]
pub trait Engine: Send + Sync + 'static {
    fn driver(&self) -> Driver;

    /// Where the engine listens.
    fn socket(&self) -> &Path;

    async fn version(&self) -> Result<String>;

    /// Whether containers that start now get a user namespace.
    async fn user_namespace(&self) -> Result<UserNamespace>;

    /// Whether the image with this name is ready to run.
    async fn has_image(&self, image: &Image) -> Result<bool>;

    /// Loads a tar file in the format of `docker save`, which holds only this image.
    async fn load_image(&self, image: &Image, archive: &Path) -> Result<()>;

    async fn remove_image(&self, name: &str) -> Result<()>;

    /// Creates the container's first process, in an empty network namespace and with its volumes
    /// mounted, and returns its PID. The program does not run before [`Engine::release`]. A root
    /// file system from an earlier run is reused.
    async fn create(&self, dir: &ContainerDir, launch: &Launch) -> Result<u32>;

    async fn release(&self, dir: &ContainerDir) -> Result<()>;

    async fn status(&self, dir: &ContainerDir) -> Result<Status>;

    /// Pauses a running container, or resumes a paused one.
    async fn set_paused(&self, dir: &ContainerDir, paused: bool) -> Result<()>;

    async fn set_limits(&self, dir: &ContainerDir, limits: Limits) -> Result<()>;

    /// Kills all processes and returns once they have exited. The root file system remains.
    async fn kill(&self, dir: &ContainerDir) -> Result<()>;

    /// Removes a killed container with its root file system.
    async fn remove(&self, dir: &ContainerDir) -> Result<()>;

    /// Starts a program, as the container's user unless it names another. Its variables are added
    /// to the container's environment.
    async fn exec(&self, dir: &ContainerDir, program: &ExecStart) -> Result<Execution>;

    /// The last `limit` bytes of the container's output.
    async fn read_log(&self, dir: &ContainerDir, limit: u64) -> Result<Vec<u8>>;

    /// The container's output from now on.
    async fn follow_log(&self, dir: &ContainerDir) -> Result<BoxStream<'static, Vec<u8>>>;
}

/// The complete description of a container.
#[derive(Debug, Clone)]
pub struct Launch {
    pub hostname: String,
    pub image: Image,
    pub argv: Vec<String>,
    pub env: Vec<String>,
    pub limits: Limits,
    /// The size of `/dev/shm`.
    pub shm_size: Bytes,
    /// Files of the host that are mounted read-only, with their paths in the container.
    pub files: Vec<(PathBuf, String)>,
    /// Links to block devices with ext4, with their mount points. Parents come first. With `ids`,
    /// they are directories to bind instead.
    pub volumes: Vec<(PathBuf, String)>,
    /// Present if the container has a user namespace.
    pub ids: Option<IdRange>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum UserNamespace {
    Mapped(IdRange),
    /// A container's root is the host's, for this reason.
    Absent(&'static str),
}

/// The IDs on the host that a container's IDs from zero stand for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct IdRange {
    pub uid: u32,
    pub gid: u32,
    pub count: u32,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Limits {
    pub cpus: u32,
    pub memory: Bytes,
}

impl Limits {
    /// The CPU time per [`CPU_PERIOD`].
    pub fn cpu_quota(self) -> u64 {
        u64::from(self.cpus) * CPU_PERIOD
    }
}

/// The state of a container's first process.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Status {
    /// The engine does not know the process.
    Missing,
    /// Created and not yet released.
    Held,
    Running,
    Paused,
    /// Holds the exit code, which is 128 plus the signal's number if it was killed.
    Exited(i32),
}

/// A program that [`Engine::exec`] has started.
pub struct Execution {
    pub stdin: Box<dyn AsyncWrite + Send + Unpin>,
    /// Chunks of output, each with `STDOUT` or `STDERR`.
    pub output: BoxStream<'static, (u8, Vec<u8>)>,
    pub process: Box<dyn ExecProcess>,
}

#[async_trait]
pub trait ExecProcess: Send + Sync {
    async fn state(&self) -> Result<ExecState>;

    /// Called after [`Execution::stdin`] has been shut down.
    async fn close_stdin(&self) {}

    /// Drops the engine's record of a program that has exited.
    async fn remove(&self) {}
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ExecState {
    /// Holds the PID on the host, which is zero until the program has started.
    Running(u32),
    Exited(i32),
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_missing_program_is_blamed_on_the_request() {
        let field = |text: &str| explain_start(Error::unavailable(text), "argv", "top").field;
        let missing = "OCI runtime exec failed: exec failed: unable to start container process: \
                       exec: \"top\": executable file not found in $PATH: unknown";
        assert_eq!(field(missing).as_deref(), Some("argv"));
        assert_eq!(field("exec failed: cannot exec in a stopped container"), None);
    }
}
