//! The processes and sockets of one load balancer. All calls block.
//!
//! The directory has one control socket per process, named `NUMBER-PID-BUILD.sock`. The process
//! with the highest number accepts connections; earlier ones only finish theirs.

use std::fs::{self, File, Permissions};
use std::io;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd};
use std::os::unix::fs::PermissionsExt;
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use novacron_base::process::{Signal, signal_if};
use rustix::io::Errno;
use rustix::net::RecvFlags;

use super::sockets::{self, Sockets};
use crate::Error;
use crate::config::{Blocked, Config};
use crate::control::{self, Request, Response};
use crate::status::{LogQuery, Status};

/// Consecutive timeouts after which a process is killed and replaced.
const TIMEOUTS_MAX: u32 = 3;
/// The most earlier processes that may finish their connections. A user starts a new one with each
/// change of the threads.
const RETIRED_MAX: usize = 3;

/// Starts proxy processes.
pub trait Launcher: Send + Sync {
    /// Identifies the executable, in letters and digits. A process of another build is replaced.
    fn build(&self) -> String;

    /// Starts a process that calls [`crate::serve`] on `control`, with the empty directory `root`
    /// as its working directory. Returns its process id.
    fn launch(&self, control: UnixListener, root: &Path) -> io::Result<u32>;
}

pub struct Instance {
    path: PathBuf,
    /// Socket addresses go through this descriptor, because their length is limited.
    directory: File,
    launcher: Arc<dyn Launcher>,
    sockets: Sockets,
    /// Oldest first.
    processes: Vec<Process>,
    applied: Option<Config>,
    /// The last bans that were reported, for the next process.
    bans: Vec<Blocked>,
}

struct Process {
    number: u64,
    pid: u32,
    build: String,
    timeouts: u32,
}

impl Process {
    fn parse(file_name: &str) -> Option<Self> {
        let mut parts = file_name.strip_suffix(".sock")?.splitn(3, '-');
        let number = parts.next()?.parse().ok()?;
        let pid = parts.next()?.parse().ok()?;
        Some(Self { number, pid, build: parts.next()?.to_owned(), timeouts: 0 })
    }

    fn file_name(&self) -> String {
        format!("{}-{}-{}.sock", self.number, self.pid, self.build)
    }
}

impl Instance {
    /// Opens or creates the directory, and adopts the processes that are running from it.
    pub fn open(path: &Path, launcher: Arc<dyn Launcher>) -> io::Result<Self> {
        fs::create_dir_all(path.join("root"))?;
        fs::set_permissions(path, Permissions::from_mode(0o700))?;
        fs::set_permissions(path.join("root"), Permissions::from_mode(0o555))?;

        let names =
            fs::read_dir(path)?.filter_map(|entry| entry.ok()?.file_name().into_string().ok());
        let mut processes: Vec<_> = names.filter_map(|name| Process::parse(&name)).collect();
        processes.sort_by_key(|process| process.number);

        let directory = File::open(path)?;
        let path = path.to_owned();
        let sockets = Sockets::new();
        let bans = Vec::new();
        Ok(Self { path, directory, launcher, sockets, processes, applied: None, bans })
    }

    /// Makes the proxy use a configuration; starts, restarts or upgrades its process as needed.
    pub fn apply(&mut self, config: &Config) -> Result<(), Error> {
        if self.applied.as_ref() == Some(config) {
            return Ok(());
        }

        // A bad certificate or port is refused before any process is started or reconfigured.
        crate::certificate::load_all(&config.certificates).map_err(Error::Refused)?;
        if self.sockets.is_empty() {
            self.adopt_sockets()?;
        }
        let sockets = sockets::open(config, &self.sockets)?;

        // Another number of threads needs a new process, as an upgrade does.
        let build = format!("{}t{}", self.launcher.build(), config.threads.max(1));
        if self.processes.last().is_none_or(|process| process.build != build)
            || !self.current_is_accepting()?
        {
            self.start(build)?;
        }

        let ids = config.listeners.iter().map(|listener| config.socket_id(listener));
        let descriptors: Vec<_> = ids.map(|id| sockets[&id].as_fd()).collect();
        let bans = self.bans.clone();
        let request = Request::Configure { config: Box::new(config.clone()), bans };
        let current = self.processes.len() - 1;
        if let (Response::Refused(reason), _) = self.call(current, &request, &descriptors)? {
            return Err(Error::Refused(reason));
        }
        self.sockets = sockets;

        // Earlier processes still serve requests, so they too must stop using a drained target.
        for index in (0..current).rev() {
            let timeout = (current - index > RETIRED_MAX).then_some(0);
            let retired = self.call(index, &Request::Retire { timeout }, &[]);
            ignore_exited(retired.and_then(|_| self.call(index, &request, &[])))?;
        }

        self.applied = Some(config.clone());
        Ok(())
    }

    /// The status of the current process, with the connections of earlier ones added. After an
    /// error, [`Instance::apply`] replaces a process that has died.
    pub fn status(&mut self, log: LogQuery) -> io::Result<Status> {
        let current = self.processes.len().checked_sub(1).ok_or(io::ErrorKind::NotConnected)?;
        let mut status = self.status_of(current, log).inspect_err(|_| self.applied = None)?;

        // In reverse, because a call removes a process that has exited from the list.
        for index in (0..current).rev() {
            let Some(earlier) = ignore_exited(self.status_of(index, LogQuery::default()))? else {
                continue;
            };
            status.open_connections += earlier.open_connections;
            for target in &mut status.targets {
                let same = earlier.targets.iter().find(|other| other.id == target.id);
                target.active += same.map_or(0, |same| same.active);
            }
        }

        self.bans.clone_from(&status.bans);
        Ok(status)
    }

    /// Closes the listeners and removes the directory. Open connections get `timeout` seconds.
    pub fn remove(&mut self, timeout: u64) -> io::Result<()> {
        self.sockets.clear();
        self.applied = None;

        for index in (0..self.processes.len()).rev() {
            ignore_exited(self.call(index, &Request::Retire { timeout: Some(timeout) }, &[]))?;
        }
        fs::remove_dir_all(&self.path)
    }

    fn status_of(&mut self, index: usize, log: LogQuery) -> io::Result<Status> {
        match self.call(index, &Request::Status(log), &[])? {
            (Response::Status(status), _) => Ok(*status),
            _ => Err(io::Error::other("unexpected response")),
        }
    }

    /// Whether the newest process is alive and has listeners, which a retired one has not.
    fn current_is_accepting(&mut self) -> io::Result<bool> {
        let Some(current) = self.processes.len().checked_sub(1) else { return Ok(false) };
        let response = ignore_exited(self.call(current, &Request::Sockets, &[]))?;
        Ok(response.is_some_and(|(_, descriptors)| !descriptors.is_empty()))
    }

    /// Takes copies of the sockets and bans of the processes that an earlier daemon started.
    fn adopt_sockets(&mut self) -> io::Result<()> {
        for index in (0..self.processes.len()).rev() {
            let response = ignore_exited(self.call(index, &Request::Sockets, &[]))?;
            if let Some((Response::Sockets(ids), descriptors)) = response
                && self.sockets.is_empty()
            {
                let named = ids.into_iter().zip(descriptors.into_iter().map(socket2::Socket::from));
                // The process is not trusted to name them.
                self.sockets = named
                    .filter(|(id, socket)| sockets::is_bound_to(socket, *id))
                    .map(|(id, socket)| (id, sockets::register(id, socket)))
                    .collect();
                self.bans = self.status_of(index, LogQuery::default())?.bans;
            }
        }
        Ok(())
    }

    fn start(&mut self, build: String) -> io::Result<()> {
        // A process that never gets its configuration exits by itself.
        let starting = self.socket_path("starting");
        ignore_exited(fs::remove_file(&starting))?;
        let pid = self.launcher.launch(UnixListener::bind(&starting)?, &self.path.join("root"))?;

        let number = self.processes.last().map_or(1, |process| process.number + 1);
        let process = Process { number, pid, build, timeouts: 0 };
        fs::rename(starting, self.socket_path(&process.file_name()))?;
        self.processes.push(process);
        Ok(())
    }

    fn socket_path(&self, name: &str) -> PathBuf {
        format!("/proc/self/fd/{}/{name}", self.directory.as_raw_fd()).into()
    }

    /// Sends a request to a process. One that has exited is removed from the list.
    fn call(
        &mut self,
        index: usize,
        request: &Request,
        descriptors: &[BorrowedFd<'_>],
    ) -> io::Result<(Response, Vec<OwnedFd>)> {
        let path = self.socket_path(&self.processes[index].file_name());
        let stream = UnixStream::connect(&path).inspect_err(|error| {
            if has_exited(error) {
                self.processes.remove(index);
                // A leftover file is found and removed again by the next daemon.
                let _ = fs::remove_file(&path);
            }
        })?;

        let result =
            control::send(&stream, request, descriptors).and_then(|()| control::receive(&stream));

        let process = &mut self.processes[index];
        let timed_out =
            result.as_ref().is_err_and(|error| error.kind() == io::ErrorKind::WouldBlock);
        process.timeouts = if timed_out { process.timeouts + 1 } else { 0 };
        if process.timeouts >= TIMEOUTS_MAX {
            signal_if(process.pid, Signal::KILL, || is_open(&stream))?;
        }
        result
    }
}

/// Whether the other end of a connection is still open, so that its process has not exited.
fn is_open(stream: &UnixStream) -> bool {
    let received = rustix::net::recv(stream, &mut [0; 1], RecvFlags::PEEK | RecvFlags::DONTWAIT);
    matches!(received, Ok((1, _)) | Err(Errno::AGAIN))
}

fn has_exited(error: &io::Error) -> bool {
    use io::ErrorKind::{BrokenPipe, ConnectionRefused, ConnectionReset, NotFound, UnexpectedEof};
    matches!(
        error.kind(),
        ConnectionRefused | NotFound | ConnectionReset | BrokenPipe | UnexpectedEof
    )
}

fn ignore_exited<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if has_exited(&error) => Ok(None),
        result => result.map(Some),
    }
}
