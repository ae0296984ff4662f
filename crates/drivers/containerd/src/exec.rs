//! Runs a further program in a container. The shim exchanges its input and output through FIFOs.

use std::io;
use std::path::{Path, PathBuf};

use async_trait::async_trait;
use futures::stream::{BoxStream, StreamExt};
use novacron_driver_container::engine::{ExecProcess, ExecState, Execution, explain_start};
use novacron_driver_container::{ContainerDir, ImageConfig, io_error};
use novacron_model::compute::guest_access::{ExecStart, STDERR, STDOUT};
use novacron_model::{Error, Result};
use rustix::fs::{CWD, FileType, Mode, mknodat};
use serde_json::{Value, json};
use tokio::net::unix::pipe::{OpenOptions, Receiver};
use tokio_util::io::ReaderStream;
use uuid::Uuid;

use crate::PROCESS_FILE;
use crate::api::{self, Any, CloseIo, ExecRequest, ProcessId, ProcessResponse};
use crate::grpc::Client;
use crate::user::User;

const CHUNK_BYTES: usize = 64 << 10;

/// The FIFOs for standard input, output and error; removed on drop.
struct Fifos([PathBuf; 3]);

impl Fifos {
    fn create(dir: &Path, id: &str) -> io::Result<Self> {
        let fifos = Self(["in", "out", "err"].map(|name| dir.join(format!("exec-{id}.{name}"))));
        for path in &fifos.0 {
            mknodat(CWD, path, FileType::Fifo, Mode::RUSR | Mode::WUSR, 0)?;
        }
        Ok(fifos)
    }
}

impl Drop for Fifos {
    fn drop(&mut self) {
        for path in &self.0 {
            let _ = std::fs::remove_file(path);
        }
    }
}

struct Process {
    client: Client,
    id: ProcessId,
    _fifos: Fifos,
}

/// Starts a program with the settings of the container's first process, as `user` if given.
pub async fn start(
    client: &Client,
    dir: &ContainerDir,
    ExecStart { argv, env, .. }: &ExecStart,
    user: Option<&User>,
) -> Result<Execution> {
    let missing = || Error::conflict("the container has not been started");
    let mut spec: Value = dir.read(PROCESS_FILE)?.ok_or_else(missing)?;
    let mut own_env: Vec<String> = serde_json::from_value(spec["env"].take()).unwrap_or_default();
    if let Some(user) = user {
        spec["user"] = crate::spec::user_ids(user);
        own_env.push(format!("HOME={}", user.home));
    }
    spec["env"] = json!(ImageConfig::merge_env(&[&own_env[..], env].concat()));
    spec["args"] = json!(argv);

    let id = ProcessId { container_id: dir.name(), exec_id: Uuid::now_v7().simple().to_string() };
    let fifos = Fifos::create(&dir.path, &id.exec_id).map_err(io_error(&dir.path))?;
    let read =
        |n: usize| OpenOptions::new().open_receiver(&fifos.0[n]).map_err(io_error(&dir.path));
    let output = futures::stream::select(chunks(read(1)?, STDOUT), chunks(read(2)?, STDERR));
    let input = OpenOptions::new().read_write(true).open_sender(&fifos.0[0]);
    let input = input.map_err(io_error(&dir.path))?;

    let [stdin, stdout, stderr] = fifos.0.each_ref().map(|path| path.display().to_string());
    let request = ExecRequest {
        container_id: id.container_id.clone(),
        stdin,
        stdout,
        stderr,
        spec: Some(Any::of("Process", &spec)),
        exec_id: id.exec_id.clone(),
    };
    let process = Process { client: client.clone(), id, _fifos: fifos };

    client.run("tasks.v1.Tasks/Exec", &request).await?;
    if let Err(error) = client.run("tasks.v1.Tasks/Start", &process.id).await {
        process.remove().await;
        return Err(explain_start(error, "argv", &argv[0]));
    }

    Ok(Execution { stdin: Box::new(input), output: output.boxed(), process: Box::new(process) })
}

fn chunks(fifo: Receiver, stream: u8) -> BoxStream<'static, (u8, Vec<u8>)> {
    let chunks = ReaderStream::with_capacity(fifo, CHUNK_BYTES);
    chunks.filter_map(move |chunk| async move { Some((stream, chunk.ok()?.to_vec())) }).boxed()
}

#[async_trait]
impl ExecProcess for Process {
    async fn state(&self) -> Result<ExecState> {
        let response: ProcessResponse = self.client.call("tasks.v1.Tasks/Get", &self.id).await?;
        let process = response.process.unwrap_or_default();
        Ok(if process.status == api::STOPPED {
            ExecState::Exited(process.exit_status)
        } else {
            ExecState::Running(process.pid)
        })
    }

    async fn close_stdin(&self) {
        let ProcessId { container_id, exec_id } = self.id.clone();
        let request = CloseIo { container_id, exec_id, stdin: true };
        // The program may have exited.
        let _ = self.client.run("tasks.v1.Tasks/CloseIO", &request).await;
    }

    async fn remove(&self) {
        // Otherwise the record ends with the container.
        let _ = self.client.run("tasks.v1.Tasks/DeleteProcess", &self.id).await;
    }
}
