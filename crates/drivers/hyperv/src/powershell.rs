//! Runs the operations of `operations.ps1` in PowerShell.
//!
//! The command line and the script are constants. A request is a JSON document on standard input,
//! so users' text reaches PowerShell only as data. Script, request and result are in Base64, which
//! every code page preserves.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use novacron_model::{Code, Error, Result};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::one_line;
use crate::winrm::{Output, Shell};

const SCRIPT: &str = include_str!("operations.ps1");

/// Loads the script from standard input, because a command line holds only 8191 characters.
const LOADER: &str = "$ProgressPreference = 'SilentlyContinue'; \
    $script, $request = $input | ForEach-Object { \
    [Text.Encoding]::UTF8.GetString([Convert]::FromBase64String($_)) }; \
    & ([scriptblock]::Create($script)) $request";

/// Starts the line with the result. Modules may print other lines.
const RESULT_PREFIX: &str = "novacron-result:";

#[derive(Deserialize)]
struct Outcome {
    #[serde(default)]
    value: Value,
    error: Option<Failure>,
}

#[derive(Deserialize)]
struct Failure {
    code: Code,
    message: String,
}

/// Runs the operation that the request's `operation` field names.
pub async fn run<T: DeserializeOwned>(shell: &dyn Shell, request: Value) -> Result<T> {
    let loader: Vec<u8> = LOADER.encode_utf16().flat_map(u16::to_le_bytes).collect();
    let loader = STANDARD.encode(loader);
    let arguments = ["-NoProfile", "-NonInteractive", "-EncodedCommand", loader.as_str()];

    let script = STANDARD.encode(SCRIPT);
    let request = STANDARD.encode(request.to_string());
    let stdin = format!("{script}\r\n{request}\r\n");
    read_result(&shell.run("powershell.exe", &arguments, stdin.as_bytes()).await?)
}

fn read_result<T: DeserializeOwned>(output: &Output) -> Result<T> {
    let stdout = String::from_utf8_lossy(&output.stdout);
    let Some(line) = stdout.lines().rev().find_map(|line| line.strip_prefix(RESULT_PREFIX)) else {
        let status = output.exit_code;
        let reason = one_line(&error_text(&output.stderr));
        return Err(Error::unavailable(format!(
            "PowerShell exited with status {status} and no result: {reason}"
        )));
    };

    let invalid = |problem: &dyn std::fmt::Display| {
        let problem = one_line(&problem.to_string());
        Error::unavailable(format!("the result from PowerShell is invalid: {problem}"))
    };
    let json = STANDARD.decode(line.trim()).map_err(|error| invalid(&error))?;
    let outcome: Outcome = serde_json::from_slice(&json).map_err(|error| invalid(&error))?;

    match outcome.error {
        Some(failure) => Err(Error::new(failure.code, one_line(&failure.message))),
        None => serde_json::from_value(outcome.value).map_err(|error| invalid(&error)),
    }
}

/// The text of PowerShell's error stream, which is in the CLIXML format when it is redirected.
fn error_text(stderr: &[u8]) -> String {
    let stderr = String::from_utf8_lossy(stderr);
    if !stderr.starts_with("#< CLIXML") {
        return stderr.into_owned();
    }

    let parts = stderr.split("<S S=\"Error\">").skip(1);
    let text: String = parts.filter_map(|part| part.split("</S>").next()).collect();
    let text = text.replace("_x000D_", "").replace("_x000A_", " ");
    novacron_xml::unescape(&text).map_or_else(|_| text.clone(), std::borrow::Cow::into_owned)
}
