//! The Docker engine of the container driver. It uses the Engine API, version 1.41 or newer.
//!
//! Containers get none of Docker's networks, so Docker's firewall rules do not apply to them.

mod client;
mod config;

use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use async_trait::async_trait;
use futures::stream::{BoxStream, StreamExt, TryStreamExt};
use http::Method;
use http_body_util::{BodyDataStream, BodyExt, StreamBody};
use hyper::body::Frame;
use hyper_util::rt::TokioIo;
use novacron_base::tool::{self, Kill, Limit};
use novacron_driver_container::engine::{
    Engine, ExecProcess, ExecState, Execution, IdRange, Launch, Limits, Status, UserNamespace,
    explain_start,
};
use novacron_driver_container::{ContainerDir, Image, io_error};
use novacron_model::compute::driver::Driver;
use novacron_model::compute::guest_access::ExecStart;
use novacron_model::{Code, Error, Result};
use serde_json::{Value, json};
use tokio_util::io::{ReaderStream, StreamReader};

use client::{Client, found, frames, json_body};
use config::{GATE_OPEN, GATE_PROGRAM};

/// The static program from `gate.rs`; empty if it could not be linked.
const GATE: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/gate"));
const GATE_DIR: &str = "gate";
/// The size of a subordinate ID range, as `useradd` assigns it.
const REMAPPED_IDS: u32 = 65_536;
const CHUNK_BYTES: usize = 1 << 20;
const START_POLLS: u32 = 1000;
const START_POLL_INTERVAL: Duration = Duration::from_millis(10);

pub struct Docker {
    client: Client,
}

impl Docker {
    pub fn new(socket: PathBuf) -> Self {
        Self { client: Client { socket } }
    }

    /// The container's `State`; `None` if Docker has no such container.
    async fn state(&self, dir: &ContainerDir) -> Result<Option<Value>> {
        let container = found(self.client.get(&path(dir, "/json")).await)?;
        Ok(container.map(|mut container| container["State"].take()))
    }

    async fn act(&self, dir: &ContainerDir, action: &str) -> Result<()> {
        self.client.post(&path(dir, action), &Value::Null).await.map(drop)
    }

    async fn log(&self, dir: &ContainerDir, query: &str) -> Result<BoxStream<'static, Vec<u8>>> {
        let path = path(dir, &format!("/logs?stdout=1&stderr=1&{query}"));
        let response = self.client.send(Method::GET, &path, json_body(&Value::Null), false).await?;
        let body =
            TryStreamExt::map_err(BodyDataStream::new(response.into_body()), io::Error::other);
        Ok(frames(StreamReader::new(body)).map(|(_, bytes)| bytes).boxed())
    }
}

fn path(dir: &ContainerDir, rest: &str) -> String {
    format!("/containers/{}{rest}", dir.name())
}

/// Writes a closed gate to `dir`, which every user of the container may read.
fn install_gate(dir: &Path) -> io::Result<()> {
    if dir.exists() {
        fs::remove_dir_all(dir)?;
    }
    fs::create_dir(dir)?;

    fs::write(dir.join(GATE_PROGRAM), GATE)?;
    fs::set_permissions(dir.join(GATE_PROGRAM), Permissions::from_mode(0o755))?;
    fs::set_permissions(dir, Permissions::from_mode(0o755))
}

/// Sets the host name in the UTS namespace of a process. Docker cannot change the host name of a
/// container, and a new container would lose the files of a VM that was only renamed.
async fn set_hostname(pid: u32, name: &str) -> Result<()> {
    let script = r#"printf %s "$1" > /proc/sys/kernel/hostname"#;
    let mut command = tokio::process::Command::new("nsenter");
    command.arg(format!("--uts=/proc/{pid}/ns/uts")).args(["sh", "-c", script, "sh", name]);

    let reason = match tool::run(command, Kill::OnDrop, Limit::After(tool::QUICK)).await {
        Ok(output) if output.status.success() => return Ok(()),
        Ok(output) => output.stderr.trim().to_owned(),
        Err(error) => format!("cannot run nsenter: {error}"),
    };
    Err(Error::unavailable(format!("cannot set the container's host name: {reason}")))
}

fn number<T: TryFrom<i64> + Default>(value: &Value) -> T {
    value.as_i64().and_then(|number| T::try_from(number).ok()).unwrap_or_default()
}

#[async_trait]
impl Engine for Docker {
    fn driver(&self) -> Driver {
        Driver::Docker
    }

    fn socket(&self) -> &Path {
        &self.client.socket
    }

    /// Docker decides this for all its containers.
    async fn user_namespace(&self) -> Result<UserNamespace> {
        let info = self.client.get("/info").await?;
        let mut options = info["SecurityOptions"].as_array().into_iter().flatten();
        if !options.any(|option| option == "name=userns") {
            return Ok(UserNamespace::Absent("Docker runs without `userns-remap`"));
        }

        // Its directory is named after the IDs of the containers' root.
        let first_ids = || {
            let (uid, gid) = info["DockerRootDir"].as_str()?.rsplit('/').next()?.split_once('.')?;
            Some(IdRange { uid: uid.parse().ok()?, gid: gid.parse().ok()?, count: REMAPPED_IDS })
        };
        let unknown = || Error::unavailable("Docker does not show the IDs of its user namespace");
        first_ids().map(UserNamespace::Mapped).ok_or_else(unknown)
    }

    async fn version(&self) -> Result<String> {
        Ok(self.client.get("/version").await?["Version"].as_str().unwrap_or("unknown").to_owned())
    }

    async fn has_image(&self, image: &Image) -> Result<bool> {
        let path = format!("/images/{}/json", image.name());
        Ok(found(self.client.get(&path).await)?.is_some())
    }

    async fn load_image(&self, _image: &Image, archive: &Path) -> Result<()> {
        let file = tokio::fs::File::open(archive).await.map_err(io_error(archive))?;
        let chunks = ReaderStream::with_capacity(file, CHUNK_BYTES).map_ok(Frame::data);
        let body = StreamBody::new(chunks).boxed_unsync();
        let response = self.client.send(Method::POST, "/images/load?quiet=1", body, false).await?;

        // A failure may be reported in the body of a successful response.
        let text = self.client.read(response).await?;
        let mut messages = serde_json::Deserializer::from_slice(&text).into_iter::<Value>();
        let failure =
            messages.find_map(|message| Some(message.ok()?["error"].as_str()?.to_owned()));
        failure.map_or(Ok(()), |reason| {
            Err(Error::unavailable(format!("Docker cannot load the image: {reason}"))
                .hint("check Docker's free space; zstd layers need Docker 23 or newer"))
        })
    }

    async fn remove_image(&self, name: &str) -> Result<()> {
        self.client.delete(&format!("/images/{name}")).await
    }

    async fn create(&self, dir: &ContainerDir, launch: &Launch) -> Result<u32> {
        if std::hint::black_box(GATE).is_empty() {
            return Err(Error::unsupported("this binary was built without the Docker driver")
                .hint("build it on a system with a static C library"));
        }

        let gate = dir.path.join(GATE_DIR);
        install_gate(&gate).map_err(io_error(&gate))?;

        // An existing container is reused, because it holds the files of earlier runs.
        if self.state(dir).await?.is_some() {
            self.set_limits(dir, launch.limits).await?;
        } else {
            let path = format!("/containers/create?name={}", dir.name());
            self.client.post(&path, &config::container(launch, &gate)).await?;
        }

        self.act(dir, "/start").await?;
        let container = self.client.get(&path(dir, "/json")).await?;
        let pid: u32 = number(&container["State"]["Pid"]);
        if pid != 0 && container["Config"]["Hostname"] != launch.hostname.as_str() {
            set_hostname(pid, &launch.hostname).await?;
        }
        Ok(pid)
    }

    async fn release(&self, dir: &ContainerDir) -> Result<()> {
        let path = dir.path.join(GATE_DIR).join(GATE_OPEN);
        fs::write(&path, "").map_err(io_error(&path))
    }

    async fn status(&self, dir: &ContainerDir) -> Result<Status> {
        let Some(state) = self.state(dir).await? else { return Ok(Status::Missing) };
        Ok(match state["Status"].as_str().unwrap_or_default() {
            "running" if dir.path.join(GATE_DIR).join(GATE_OPEN).exists() => Status::Running,
            "running" => Status::Held,
            "paused" => Status::Paused,
            "exited" | "dead" => Status::Exited(number(&state["ExitCode"])),
            _ => Status::Missing,
        })
    }

    async fn set_paused(&self, dir: &ContainerDir, paused: bool) -> Result<()> {
        self.act(dir, if paused { "/pause" } else { "/unpause" }).await
    }

    async fn set_limits(&self, dir: &ContainerDir, limits: Limits) -> Result<()> {
        self.client.post(&path(dir, "/update"), &config::resources(limits)).await.map(drop)
    }

    async fn kill(&self, dir: &ContainerDir) -> Result<()> {
        match self.act(dir, "/kill").await {
            Err(error) if matches!(error.code, Code::NotFound | Code::Conflict) => {}
            killed => killed?,
        }

        found(self.act(dir, "/wait").await)?;
        // A container that is started in Docker itself would have no network.
        dir.remove(&format!("{GATE_DIR}/{GATE_OPEN}"))
    }

    async fn remove(&self, dir: &ContainerDir) -> Result<()> {
        self.client.delete(&path(dir, "?v=1&force=1")).await
    }

    async fn exec(&self, dir: &ContainerDir, program: &ExecStart) -> Result<Execution> {
        let ExecStart { argv, env, user, .. } = program;
        let request = json!({
            "Cmd": argv, "Env": env, "User": user,
            "AttachStdin": true, "AttachStdout": true, "AttachStderr": true,
        });
        let created = self.client.post(&path(dir, "/exec"), &request).await?;
        let base = format!("/exec/{}", created["Id"].as_str().unwrap_or_default());

        let start = format!("{base}/start");
        let body = json_body(&json!({"Detach": false}));
        let response = self.client.send(Method::POST, &start, body, true).await?;
        let connection = hyper::upgrade::on(response).await;
        let connection = connection.map_err(|error| self.client.unreachable(&error))?;
        let (reader, writer) = tokio::io::split(TokioIo::new(connection));

        let process = Process { client: self.client.clone(), path: format!("{base}/json") };
        let mut output = frames(reader);
        if process.failed_to_start().await? {
            // Docker sends its error as if it were the program's standard output.
            let (_, reason) = output.next().await.unwrap_or_default();
            let message = format!("Docker: {}", String::from_utf8_lossy(&reason).trim());
            return Err(explain_start(Error::unavailable(message), "argv", &argv[0]));
        }

        Ok(Execution { stdin: Box::new(writer), output, process: Box::new(process) })
    }

    async fn read_log(&self, dir: &ContainerDir, limit: u64) -> Result<Vec<u8>> {
        // Docker counts lines, and each has at least one byte.
        let query = format!("tail={}", limit.min(100_000));
        let Some(chunks) = found(self.log(dir, &query).await)? else { return Ok(Vec::new()) };

        let mut log = chunks.concat().await;
        let limit = usize::try_from(limit).unwrap_or(usize::MAX);
        Ok(log.split_off(log.len().saturating_sub(limit)))
    }

    async fn follow_log(&self, dir: &ContainerDir) -> Result<BoxStream<'static, Vec<u8>>> {
        self.log(dir, "follow=1&tail=0").await
    }
}

/// A program that was started with `exec`.
struct Process {
    client: Client,
    path: String,
}

impl Process {
    /// Waits for the start. A program that could not be started has an exit code but no PID.
    async fn failed_to_start(&self) -> Result<bool> {
        for _ in 0..START_POLLS {
            let state = self.client.get(&self.path).await?;
            if number::<u32>(&state["Pid"]) != 0 {
                break;
            }
            if let Some(code) = state["ExitCode"].as_i64() {
                return Ok(matches!(code, 126 | 127));
            }
            tokio::time::sleep(START_POLL_INTERVAL).await;
        }
        Ok(false)
    }
}

#[async_trait]
impl ExecProcess for Process {
    async fn state(&self) -> Result<ExecState> {
        let state = self.client.get(&self.path).await?;
        Ok(if state["ExitCode"].is_null() || state["Running"] == true {
            ExecState::Running(number(&state["Pid"]))
        } else {
            ExecState::Exited(number(&state["ExitCode"]))
        })
    }
}
