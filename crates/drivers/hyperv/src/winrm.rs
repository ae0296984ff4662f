//! A client for the remote shell of WinRM (MS-WSMV). Each command gets a shell of its own:
//! Create, Command, Send, Receive until done, Delete.

pub mod https;
pub mod request;
pub mod response;

use std::time::Duration;

use async_trait::async_trait;
use novacron_model::{Code, Error, Result};
use tokio::sync::Semaphore;

use request::Request;
use response::{Fault, Response};

/// Windows limits the shells of a user, to as few as five on old versions.
const MAX_SHELLS: usize = 4;
/// With its encoding, a chunk fits into the smallest envelope that Windows accepts.
const STDIN_CHUNK: usize = 64 << 10;
const MAX_OUTPUT: usize = 32 << 20;
const COMMAND_TIMEOUT: Duration = Duration::from_mins(5);

/// Runs programs on a host.
#[async_trait]
pub trait Shell: Send + Sync {
    /// The arguments pass through `cmd.exe` unquoted, so they must not contain users' text.
    async fn run(&self, program: &str, arguments: &[&str], stdin: &[u8]) -> Result<Output>;
}

/// The result of a program.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Output {
    pub exit_code: i64,
    pub stdout: Vec<u8>,
    pub stderr: Vec<u8>,
}

/// Exchanges SOAP envelopes with a host.
#[async_trait]
pub trait Transport: Send + Sync {
    /// The URL of the WinRM listener.
    fn url(&self) -> &str;

    /// Returns the response envelope, which may hold a fault.
    async fn post(&self, envelope: String) -> Result<String>;
}

pub struct Winrm<T> {
    transport: T,
    shells: Semaphore,
}

#[async_trait]
impl<T: Transport> Shell for Winrm<T> {
    async fn run(&self, program: &str, arguments: &[&str], stdin: &[u8]) -> Result<Output> {
        let _permit =
            self.shells.acquire().await.map_err(|error| Error::internal(error.to_string()))?;
        let created = self.call(&Request::Create).await?;
        let shell = created.shell_id.ok_or_else(|| missing("shell ID"))?;

        let command = self.run_in_shell(&shell, program, arguments, stdin);
        let result = tokio::time::timeout(COMMAND_TIMEOUT, command).await;

        // This also stops a command that is still running. Windows deletes an idle shell itself.
        if let Err(error) = self.call(&Request::Delete { shell: &shell }).await {
            tracing::debug!(%error, "cannot delete a WinRM shell");
        }

        result.unwrap_or_else(|_| {
            let seconds = COMMAND_TIMEOUT.as_secs();
            Err(Error::new(Code::Timeout, format!("{program} did not finish within {seconds} s")))
        })
    }
}

impl<T: Transport> Winrm<T> {
    pub fn new(transport: T) -> Self {
        Self { transport, shells: Semaphore::new(MAX_SHELLS) }
    }

    /// Starts a program in an open shell, sends its input, and collects its output until it exits.
    async fn run_in_shell(
        &self,
        shell: &str,
        program: &str,
        arguments: &[&str],
        stdin: &[u8],
    ) -> Result<Output> {
        let started = self.call(&Request::Command { shell, program, arguments }).await?;
        let command = started.command_id.ok_or_else(|| missing("command ID"))?;
        let command = command.as_str();

        let count = stdin.len().div_ceil(STDIN_CHUNK);
        for (index, data) in stdin.chunks(STDIN_CHUNK).enumerate() {
            self.call(&Request::Send { shell, command, data, end: index + 1 == count }).await?;
        }

        let mut output = Output::default();
        loop {
            let mut response = self.exchange(&Request::Receive { shell, command }).await?;
            match response.fault {
                // The command printed nothing during one operation timeout.
                Some(fault) if fault.is_timeout() => continue,
                Some(fault) => return Err(fault_error(&fault)),
                None => {}
            }

            output.stdout.append(&mut response.stdout);
            output.stderr.append(&mut response.stderr);
            if output.stdout.len() + output.stderr.len() > MAX_OUTPUT {
                let limit = MAX_OUTPUT >> 20;
                return Err(Error::unavailable(format!("{program} printed more than {limit} MiB")));
            }

            if response.done {
                output.exit_code = response.exit_code.ok_or_else(|| missing("exit code"))?;
                return Ok(output);
            }
        }
    }

    /// Like [`Self::exchange`], but a fault is an error.
    async fn call(&self, request: &Request<'_>) -> Result<Response> {
        let response = self.exchange(request).await?;
        match &response.fault {
            Some(fault) => Err(fault_error(fault)),
            None => Ok(response),
        }
    }

    async fn exchange(&self, request: &Request<'_>) -> Result<Response> {
        let envelope = request.envelope(self.transport.url());
        response::parse(&self.transport.post(envelope).await?)
    }
}

/// A fault does not show whether a command had an effect, so it is never a refusal.
fn fault_error(fault: &Fault) -> Error {
    let message = format!("WinRM reported a fault: {}", crate::one_line(fault.message()));
    if fault.subcode == "AccessDenied" {
        let hint =
            "use a local account that is a member of Administrators; see docs/compute/hyperv.md";
        return Error::new(Code::Unauthenticated, message).hint(hint);
    }
    Error::unavailable(message)
}

fn missing(part: &str) -> Error {
    Error::unavailable(format!("the WinRM response has no {part}"))
}
