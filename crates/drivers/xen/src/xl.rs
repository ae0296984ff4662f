//! Runs Xen's command line tools and reads their output.

use std::fs::{File, TryLockError};
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use novacron_base::tool::{self, Kill, Limit};
use novacron_model::{Bytes, Code, Error, Result};
use novacron_network::namespace::find_program;
use tokio::process::Command;
use tokio::time::Instant;
use uuid::Uuid;

/// Longer than the timeouts of `xl` itself, whose errors are more specific.
const TIMEOUT: Duration = Duration::from_mins(3);
const BACKEND_TIMEOUT: Duration = Duration::from_secs(20);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The facts of `xl info`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HostInfo {
    pub version: String,
    pub cpus: u32,
    pub memory: Bytes,
    pub scheduler: String,
}

/// A line of `xl list -v`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Domain {
    pub id: u32,
    pub uuid: Uuid,
    pub memory: Bytes,
    pub cpu_time: Duration,
    pub state: DomainState,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DomainState {
    Running,
    Paused,
    PoweredOff,
    /// The guest has stopped and asks for a new domain.
    Rebooting,
    Crashed,
    /// It is being destroyed.
    Dying,
}

pub async fn info() -> Result<HostInfo> {
    let text = run(&["info"]).await?;
    parse_info(&text).ok_or_else(|| Error::unavailable("cannot read the output of `xl info`"))
}

pub async fn domains() -> Result<Vec<Domain>> {
    parse_domains(&run(&["list", "-v"]).await?)
}

/// Finds a domain by its UUID, which stays the same if an administrator renames the domain.
pub async fn domain(uuid: Uuid) -> Result<Option<Domain>> {
    Ok(domains().await?.into_iter().find(|domain| domain.uuid == uuid))
}

/// Creates a paused domain. No `xl` process stays behind, so a domain that shuts down is kept.
pub async fn create(config: &Path, log: &Path) -> Result<()> {
    let failed = |error| crate::io_error("write", log, &error);
    // A pipe would stay open if the domain's disk back end inherited it.
    let output = File::create(log).map_err(failed)?;
    // `xl` inherits the lock with its output, and holds it until it exits.
    lock(&output).await?;

    let mut command = command("xl")?;
    command.args(["create", "-q", "-e", "-p"]).arg(config);
    command.stdout(output.try_clone().map_err(failed)?).stderr(output);
    let child = command.spawn();
    drop(command);

    if with_timeout("xl create", async { child?.wait().await }).await?.success() {
        return Ok(());
    }
    let reason = failure_reason(&std::fs::read(log).unwrap_or_default());
    Err(Error::conflict(format!("Xen cannot create the domain: {reason}")))
}

/// Waits for the `xl create` that writes this log. It keeps running if its daemon is killed.
pub async fn wait_for_create(log: &Path) -> Result<()> {
    let Ok(file) = File::open(log) else { return Ok(()) };
    lock(&file).await
}

async fn lock(log: &File) -> Result<()> {
    let locked = async {
        loop {
            match log.try_lock() {
                Err(TryLockError::WouldBlock) => tokio::time::sleep(POLL_INTERVAL).await,
                result => return result.map_err(std::io::Error::from),
            }
        }
    };
    with_timeout("xl create", locked).await
}

/// Runs `xl` and returns its output.
pub async fn run(arguments: &[&str]) -> Result<String> {
    run_program("xl", arguments).await
}

/// Runs a subcommand of `xl` whose first operand is a domain.
pub async fn control(subcommand: &[&str], domain: u32, operands: &[&str]) -> Result<()> {
    let domain = domain.to_string();
    run(&[subcommand, &[domain.as_str()][..], operands].concat()).await.map(drop)
}

pub async fn read_store(key: &str) -> Result<String> {
    Ok(run_program("xenstore-read", &[key]).await?.trim().to_owned())
}

/// Reads a key that a back end writes shortly after a domain is created.
pub async fn wait_for_key(key: &str) -> Result<String> {
    let deadline = Instant::now() + BACKEND_TIMEOUT;
    loop {
        match read_store(key).await {
            Ok(value) if !value.is_empty() => return Ok(value),
            _ if Instant::now() < deadline => tokio::time::sleep(POLL_INTERVAL).await,
            _ => return Err(Error::new(Code::Timeout, format!("xenstore has no key {key}"))),
        }
    }
}

pub async fn write_store(key: &str, value: &str) -> Result<()> {
    run_program("xenstore-write", &[key, value]).await.map(drop)
}

async fn run_program(program: &str, arguments: &[&str]) -> Result<String> {
    let shown = format!("{program} {}", arguments.join(" "));
    let mut command = command(program)?;
    command.args(arguments);
    let output = tool::run(command, Kill::OnDrop, Limit::After(TIMEOUT)).await;
    let output = output.map_err(|error| run_error(&shown, error))?;

    if !output.status.success() {
        let reason = failure_reason(output.stderr.as_bytes());
        return Err(Error::unavailable(format!("`{shown}` failed: {reason}")));
    }
    Ok(output.stdout_text())
}

fn command(program: &str) -> Result<Command> {
    let path = find_program(program).ok_or_else(|| {
        Error::unsupported(format!("{program} is not installed")).hint("see docs/compute/xen.md")
    })?;

    let mut command = Command::new(path);
    // In its own process group, a disk back end does not receive the daemon's Ctrl-C.
    command.env("LC_ALL", "C").stdin(Stdio::null()).process_group(0).kill_on_drop(true);
    Ok(command)
}

async fn with_timeout<T>(shown: &str, work: impl Future<Output = std::io::Result<T>>) -> Result<T> {
    let Ok(result) = tokio::time::timeout(TIMEOUT, work).await else {
        return Err(run_error(shown, tool::Error::Timeout(TIMEOUT)));
    };
    result.map_err(|error| run_error(shown, error.into()))
}

fn run_error(shown: &str, error: tool::Error) -> Error {
    match error {
        tool::Error::Timeout(limit) => {
            let message = format!("`{shown}` did not finish within {} s", limit.as_secs());
            Error::new(Code::Timeout, message)
        }
        tool::Error::Io(error) => Error::unavailable(format!("cannot run `{shown}`: {error}")),
    }
}

/// The first error that `xl` printed. Later ones describe its cleanup.
pub fn failure_reason(output: &[u8]) -> String {
    let output = String::from_utf8_lossy(output);
    let mut lines = output.lines().map(str::trim).filter(|line| !line.is_empty());
    let first = lines.clone().find(|line| line.contains("error")).or_else(|| lines.next());
    let line = first.unwrap_or("it printed no reason");

    // `libxl: error: FILE:LINE:FUNCTION: MESSAGE`
    let located = line.strip_prefix("libxl: error: ").and_then(|rest| rest.split_once(": "));
    located.map_or(line, |(_, message)| message).trim_end_matches('.').to_owned()
}

fn parse_info(text: &str) -> Option<HostInfo> {
    let value = |key: &str| {
        let mut pairs = text.lines().filter_map(|line| line.split_once(':'));
        pairs.find(|(name, _)| name.trim() == key).map(|(_, value)| value.trim())
    };

    Some(HostInfo {
        version: value("xen_version")?.to_owned(),
        cpus: value("nr_cpus")?.parse().ok()?,
        memory: Bytes::mib(value("total_memory")?.parse().ok()?),
        scheduler: value("xen_scheduler")?.to_owned(),
    })
}

/// A guest that is missing from the result is restarted, so any unreadable line is an error.
fn parse_domains(text: &str) -> Result<Vec<Domain>> {
    let mut domains = Vec::new();
    for line in text.lines().skip(1) {
        let unreadable = || Error::unavailable(format!("cannot read `xl list`: {line}"));
        let domain = parse_domain(line).ok_or_else(unreadable)?;
        // A destroyed domain stays listed, without a name, while dom0 maps any of its memory.
        if !(domain.state == DomainState::Dying && line.starts_with("(null) ")) {
            domains.push(domain);
        }
    }

    if domains.iter().all(|domain| domain.id != 0) {
        return Err(Error::unavailable("`xl list` does not show dom0").hint("check xenstored"));
    }
    Ok(domains)
}

/// Reads a line from its end, because a name may contain spaces.
fn parse_domain(line: &str) -> Option<Domain> {
    let fields: Vec<&str> = line.split_whitespace().collect();
    let [.., id, memory, _, flags, seconds, uuid, reason, _] = fields[..] else { return None };

    let state = match reason {
        _ if flags.contains('d') => DomainState::Dying,
        "-" if flags.contains('p') => DomainState::Paused,
        // Reason 2 is a suspension, as during an administrator's `xl save`.
        "2" => DomainState::Paused,
        "-" => DomainState::Running,
        "0" => DomainState::PoweredOff,
        "1" => DomainState::Rebooting,
        // A panic, an expired watchdog, or a `kexec`, which needs an `xl` process.
        _ => DomainState::Crashed,
    };

    Some(Domain {
        id: id.parse().ok()?,
        uuid: uuid.parse().ok()?,
        memory: Bytes::mib(memory.parse().ok()?),
        cpu_time: Duration::try_from_secs_f64(seconds.parse().ok()?).ok()?,
        state,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const UUID: &str = "11111111-2222-3333-4444-555555555555";
    const START: &str = "Name ID Mem VCPUs\tState\tTime(s) UUID Reason-Code\tSecurity Label\n\
        Domain-0  0  1536  1  r-----  61.3 00000000-0000-0000-0000-000000000000  -  -\n";

    fn guests(name: &str, flags: &str, reason: &str) -> Vec<Domain> {
        let line = format!("{name}   7   200   1   {flags}   3.5 {UUID}   {reason}   -\n");
        parse_domains(&format!("{START}{line}")).unwrap().split_off(1)
    }

    #[test]
    fn the_state_comes_from_the_flags_and_the_shutdown_reason() {
        let cases = [
            ("-b----", "-", DomainState::Running),
            ("------", "-", DomainState::Running),
            ("--p---", "-", DomainState::Paused),
            ("---s--", "0", DomainState::PoweredOff),
            ("---sr-", "1", DomainState::Rebooting),
            ("---sc-", "3", DomainState::Crashed),
            ("--ps-d", "0", DomainState::Dying),
        ];
        for (flags, reason, state) in cases {
            let (uuid, cpu_time) = (UUID.parse().unwrap(), Duration::from_millis(3500));
            let expected = Domain { id: 7, uuid, memory: Bytes::mib(200), cpu_time, state };
            assert_eq!(guests("a name 1 2", flags, reason), [expected]);
        }
    }

    #[test]
    fn the_remains_of_a_destroyed_domain_are_not_a_guest() {
        assert_eq!(guests("(null)", "--p--d", "-"), []);
        assert_eq!(guests("(null)", "-b----", "-").len(), 1);
    }

    #[test]
    fn an_incomplete_list_is_an_error() {
        let header = START.lines().next().unwrap();
        let truncated = format!("{START}web 7 200");
        for text in ["", header, truncated.as_str()] {
            assert_eq!(parse_domains(text).unwrap_err().code, Code::Unavailable);
        }
    }

    #[test]
    fn host_facts_are_read() {
        let text = "nr_cpus    : 8\nvirt_caps  : pv hvm_directio\ntotal_memory  : 3071\n\
            xen_version : 4.17.7\nxen_scheduler : credit2\nxen_commandline : dom0_mem=1G,max:1G\n";
        let info = parse_info(text).unwrap();
        assert_eq!((info.cpus, info.memory), (8, Bytes::mib(3071)));
        assert_eq!(parse_info(""), None);
    }

    #[test]
    fn the_first_error_is_reported_without_its_source_location() {
        let output = b"libxl: warning: x\nlibxl: error: libxl_dom.c:5:build: no memory: -3\n\
            libxl: error: libxl_domain.c:9:destroy: Non-existant domain\n";
        assert_eq!(failure_reason(output), "no memory: -3");
    }
}
