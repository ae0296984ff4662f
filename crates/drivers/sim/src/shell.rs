//! The few commands that simulated guests understand, on the serial console and through the agent.

use std::path::Path;

use super::world::Files;

pub(super) const PROMPT: &str = "sim# ";

/// The result of a command.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Outcome {
    pub exit_code: i32,
    pub stdout: Vec<u8>,
    pub stderr: Vec<u8>,
}

/// The guest environment that a command runs in.
pub(super) struct Context<'a> {
    pub hostname: &'a str,
    pub env: &'a [String],
    pub stdin: &'a [u8],
    pub files: &'a Files,
}

/// Runs one command; `None` when there is no such program.
pub(super) fn run(argv: &[String], context: &Context<'_>) -> Option<Outcome> {
    let (program, arguments) = argv.split_first()?;
    let name = Path::new(program).file_name()?.to_str()?;
    let print = |text: String| Some(Outcome::of(0, text.into_bytes()));
    match name {
        "true" => Some(Outcome::of(0, Vec::new())),
        "false" => Some(Outcome::of(1, Vec::new())),
        "echo" => print(format!("{}\n", arguments.join(" "))),
        "uname" => print(uname(arguments, context.hostname)),
        "hostname" => print(format!("{}\n", context.hostname)),
        "id" => print("uid=0(root) gid=0(root) groups=0(root)\n".to_owned()),
        "env" => print(context.env.iter().flat_map(|line| [line.as_str(), "\n"]).collect()),
        "ls" => print(list(context.files)),
        "cat" => Some(cat(arguments, context)),
        "sh" | "bash" => shell(arguments, context),
        _ => None,
    }
}

fn list(files: &Files) -> String {
    files.keys().flat_map(|path| [path.to_string_lossy(), "\n".into()]).collect()
}

fn uname(arguments: &[String], hostname: &str) -> String {
    if arguments.iter().any(|arg| arg == "-a") {
        format!("Linux {hostname} 6.1.0-sim #1 SMP NovaCron x86_64 GNU/Linux\n")
    } else {
        "Linux\n".to_owned()
    }
}

fn cat(arguments: &[String], context: &Context<'_>) -> Outcome {
    if arguments.is_empty() {
        return Outcome::of(0, context.stdin.to_vec());
    }

    let mut outcome = Outcome::of(0, Vec::new());
    for path in arguments {
        let Some(bytes) = context.files.get(Path::new(path)) else {
            outcome.exit_code = 1;
            let line = format!("cat: {path}: No such file or directory\n");
            outcome.stderr.extend_from_slice(line.as_bytes());
            continue;
        };
        outcome.stdout.extend_from_slice(bytes);
    }
    outcome
}

/// `sh -c SCRIPT`: commands split at `;`, words at blanks, and `exit N`.
fn shell(arguments: &[String], context: &Context<'_>) -> Option<Outcome> {
    let [flag, script, ..] = arguments else { return Some(Outcome::of(0, Vec::new())) };
    if flag != "-c" {
        return None;
    }

    let mut combined = Outcome::of(0, Vec::new());
    for command in script.split(';') {
        let arguments: Vec<String> = command.split_whitespace().map(str::to_owned).collect();
        match arguments.first().map(String::as_str) {
            None => {}
            Some("exit") => {
                let code = arguments.get(1).and_then(|code| code.parse().ok());
                combined.exit_code = code.unwrap_or(combined.exit_code);
                break;
            }
            Some(name) => match run(&arguments, context) {
                Some(outcome) => combined.append(outcome),
                None => combined.append(not_found(name)),
            },
        }
    }
    Some(combined)
}

pub(super) fn not_found(name: &str) -> Outcome {
    let stderr = format!("sh: {name}: not found\n").into_bytes();
    Outcome { exit_code: 127, stdout: Vec::new(), stderr }
}

impl Outcome {
    fn of(exit_code: i32, stdout: Vec<u8>) -> Self {
        Self { exit_code, stdout, stderr: Vec::new() }
    }

    fn append(&mut self, mut other: Self) {
        self.exit_code = other.exit_code;
        self.stdout.append(&mut other.stdout);
        self.stderr.append(&mut other.stderr);
    }
}
