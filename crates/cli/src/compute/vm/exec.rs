//! `exec`: runs a program in the guest and passes through its input, output, signals and exit code.
//!
//! Where the server, the node or the guest cannot stream, one request carries all input and output.

mod stdio;
pub(super) mod stream;

use std::io::{self, IsTerminal};
use std::os::unix::fs::FileTypeExt;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use clap::Args;
use novacron_model::Seconds;
use novacron_model::compute::guest_access::{ExecStart, STDERR, STDOUT};
use novacron_model::request::{ExecRequest, ExecResult, System};
use serde_json::json;
use tokio::sync::mpsc;

use super::NOUN;
use super::boot_wait::BootWaitArgs;
use crate::args::typed;
use crate::client::ApiRequest;
use crate::decode::decode;
use crate::failure::{Failure, Result, TIMEOUT};
use crate::output;
use crate::partial::{Partial, field};
use crate::session::Session;
use stream::RemoteProgram;

const DEFAULT_TIMEOUT: Seconds = Seconds(60);
/// More input than this does not fit in a request.
const BUFFERED_INPUT_MAX: usize = 16 << 20;

#[derive(Debug, Clone, Args)]
pub struct ExecArgs {
    /// Name of the VM
    #[arg(value_name = "VM")]
    name: String,
    /// Add an environment variable in the guest; NAME alone copies the local value; may be repeated
    #[arg(short, long = "env", value_name = "NAME=VALUE")]
    env: Vec<String>,
    /// In a container, run as this user (root, 1000:1000) [default: the container's user]
    #[arg(short, long, value_name = "USER[:GROUP]")]
    user: Option<String>,
    /// Terminate the program after this time [default: none on a terminal; otherwise stop waiting
    /// after 60s without input or output]
    #[arg(long, value_name = "DURATION", value_parser = typed::<Seconds>)]
    timeout: Option<Seconds>,
    /// Do not read stdin
    #[arg(short, long)]
    no_stdin: bool,
    #[command(flatten)]
    boot: BootWaitArgs,
    /// Program and arguments, after --; run without a shell
    #[arg(required = true, last = true, value_name = "PROGRAM")]
    argv: Vec<String>,
}

/// An older node would ignore the user, and run the program with the container's privileges.
async fn require_user_support(session: &Session) -> Result<()> {
    const EXEC_USER_VERSION: u32 = 5;
    let system: System = decode(&session.client.get("/v1/system").await?)?;
    if system.cluster_version.is_some_and(|version| version >= EXEC_USER_VERSION) {
        return Ok(());
    }
    let message = format!("--user needs cluster version {EXEC_USER_VERSION}");
    Err(Failure::usage(message).hint("upgrade all nodes, then run `novacron cluster activate`"))
}

/// Runs a program in the guest and exits with its code. Its input and output are streamed if the
/// node and the guest support that, and otherwise buffered.
pub async fn exec(session: &Session, args: &ExecArgs) -> Result<()> {
    if args.user.is_some() {
        require_user_support(session).await?;
    }
    args.boot.agent(session, &args.name, args.timeout).await?;

    let is_interactive = !args.no_stdin && stdio::is_interactive();
    let shell_options = shell_options(&args.argv).filter(|_| is_interactive);
    let mut command = args.argv.clone();
    command.extend(shell_options.unwrap_or_default().iter().copied().map(str::to_owned));

    let needs_idle_timeout = args.timeout.is_none() && !is_interactive;
    let program = ExecStart {
        argv: command,
        env: variables(&args.env),
        user: args.user.clone(),
        timeout: args.timeout,
        idle_timeout: needs_idle_timeout.then_some(DEFAULT_TIMEOUT),
    };

    let code = match RemoteProgram::start(session, &args.name, program).await? {
        Some(program) => {
            streamed(session, program, is_interactive || has_piped_input(args)).await?
        }
        None if shell_options.is_some() => return no_shell(session, args).await,
        None => buffered(session, args).await?,
    };

    // A local exit code must fit in one byte.
    match u8::try_from(code) {
        Ok(0) => Ok(()),
        Ok(code) => Err(Failure::silent(code)),
        Err(_) => Err(Failure::silent(u8::MAX)),
    }
}

/// For a shell without arguments, the options that make it prompt without a terminal.
fn shell_options(argv: &[String]) -> Option<&'static [&'static str]> {
    let [program] = argv else { return None };
    match program.rsplit(['/', '\\']).next()?.trim_end_matches(".exe") {
        "bash" => Some(&["--noediting", "-i", "+m"]),
        "sh" | "ash" | "dash" | "ksh" | "zsh" => Some(&["-i", "+m"]),
        "cmd" | "powershell" | "pwsh" => Some(&[]),
        _ => None,
    }
}

/// A name without a value takes the local value, and is omitted if there is none.
fn variables(given: &[String]) -> Vec<String> {
    let complete = |text: &String| {
        if text.contains('=') {
            return Some(text.clone());
        }
        std::env::var(text).ok().map(|value| format!("{text}={value}"))
    };
    given.iter().filter_map(complete).collect()
}

/// Whether stdin is a pipe or file, but not a terminal or device.
fn has_piped_input(args: &ExecArgs) -> bool {
    let kind = std::fs::metadata("/proc/self/fd/0").map(|metadata| metadata.file_type());
    !args.no_stdin && !io::stdin().is_terminal() && kind.is_ok_and(|kind| !kind.is_char_device())
}

async fn streamed(session: &Session, program: RemoteProgram, has_input: bool) -> Result<i32> {
    let (to_guest, signals) = mpsc::channel(16);
    let mut collected = [Vec::new(), Vec::new()];
    let relay = program.relay(stdio::input(has_input), signals, async |stream, bytes| {
        if session.is_table() {
            return stdio::write(stream, bytes).await;
        }
        collected[usize::from(stream == STDERR)].extend(bytes);
        Ok(())
    });

    let exit_code = tokio::select! {
        result = relay => result?,
        result = stdio::forward_signals(to_guest) => result?,
    };

    if !session.is_table() {
        let [stdout, stderr] = collected.map(|bytes| STANDARD.encode(bytes));
        let result = ExecResult { exit_code, stdout, stderr, truncated: false };
        output::value(session.format, &json!(result), String::new)?;
    }
    Ok(exit_code)
}

/// Explains why there is no interactive shell. A request that starts the shell without input finds
/// the more specific causes, such as a missing VM or a blocked agent.
async fn no_shell(session: &Session, args: &ExecArgs) -> Result<()> {
    let path = NOUN.path(&session.project, &args.name) + "/exec";
    let body = Partial::<ExecRequest>::new().with(field!(argv), &args.argv);
    session.client.call(ApiRequest::post(path, &body)).await?;

    Err(Failure::failed("an interactive shell needs a Linux guest and an up-to-date node")
        .hint(format!("give the shell a command, or use `novacron console {}`", args.name)))
}

async fn buffered(session: &Session, args: &ExecArgs) -> Result<i32> {
    let stdin = if has_piped_input(args) { Some(read_input(args).await?) } else { None };
    let request = ExecRequest {
        argv: args.argv.clone(),
        env: variables(&args.env),
        user: args.user.clone(),
        stdin: stdin.map(|bytes| STANDARD.encode(bytes)),
        timeout: args.timeout,
    };
    let path = NOUN.path(&session.project, &args.name) + "/exec";
    let response = session.client.call(ApiRequest::post(path, &request)).await?;

    let result: ExecResult = decode(&response.value)?;
    if session.is_table() {
        stdio::write(STDOUT, decoded(&result.stdout)?).await?;
        stdio::write(STDERR, decoded(&result.stderr)?).await?;
    } else {
        output::value(session.format, &response.value, String::new)?;
    }

    if result.truncated {
        let code = result.exit_code;
        let message = format!("the guest agent truncated the output; the exit code was {code}");
        return Err(Failure::failed(message).hint(format!(
            "write the output to a file in the guest, and run `novacron file pull {}:PATH`",
            args.name
        )));
    }
    Ok(result.exit_code)
}

/// Reads all of stdin within the time limit.
async fn read_input(args: &ExecArgs) -> Result<Vec<u8>> {
    let read = async {
        let mut input = stdio::input(true);
        let mut bytes = Vec::new();
        while let Some(chunk) = input.recv().await {
            bytes.extend(chunk?);
            if bytes.len() > BUFFERED_INPUT_MAX {
                return Err(Failure::usage("stdin is too large for a guest that cannot stream")
                    .hint(format!("copy it with `novacron file push FILE {}:PATH`", args.name)));
            }
        }
        Ok(bytes)
    };
    let seconds = args.timeout.unwrap_or(DEFAULT_TIMEOUT).0;
    tokio::time::timeout(Duration::from_secs(seconds), read).await.unwrap_or_else(|_| {
        let message = format!("stdin did not end within {seconds} s; the program was not started");
        Err(Failure::new(TIMEOUT, message)
            .hint("this guest or server cannot stream input; use --no-stdin if there is none"))
    })
}

fn decoded(text: &str) -> Result<Vec<u8>> {
    STANDARD
        .decode(text)
        .map_err(|error| Failure::failed(format!("cannot decode the program's output: {error}")))
}
