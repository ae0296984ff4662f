//! Lists and creates a guest's directories with `sh`, because the agent has no such commands.

use std::time::Duration;

use novacron_driver::{Agent, Exec, Handle};
use novacron_model::compute::guest_access::{GuestEntry, GuestFileKind, GuestListing};
use novacron_model::{Code, Error, FileMode, Result};

const TIMEOUT: Duration = Duration::from_mins(2);
/// The shell's exit code for a missing program.
const COMMAND_NOT_FOUND: i32 = 127;

/// Prints fields that end with NUL: the kind of `$1`; for a directory, also its mode, its real
/// path and, unless `$2` is empty, the kind and name of each entry.
const LIST: &str = r#"kind() {
    if [ -d "$1" ]; then k=d; elif [ -f "$1" ]; then k=f; elif [ -e "$1" ]; then k=o; else k=m; fi
}
kind "$1"; printf '%s\0' "$k"; [ "$k" = d ] || exit 0
cd -P "$1" || exit
printf '%s\0' "$(stat -c %a . 2> /dev/null || stat -f %Lp .)" "$PWD"
[ -n "$2" ] || exit 0
for name in * .[!.]* ..?*; do
    kind "./$name"
    if [ "$k" != m ] || [ -L "./$name" ]; then printf '%s\0' "$k" "$name"; fi
done"#;
const CREATE: &str = r#"[ -d "$1" ] || mkdir -m "$2" "$1""#;

pub(crate) async fn list(
    agent: &dyn Agent,
    handle: &Handle,
    path: &str,
    with_entries: bool,
) -> Result<GuestListing> {
    let output = run_script(agent, handle, LIST, path, if with_entries { "1" } else { "" }).await?;
    parse(&output).ok_or_else(unsupported)
}

/// Creates a directory whose parent exists. An existing directory is left as it is.
pub(crate) async fn create(
    agent: &dyn Agent,
    handle: &Handle,
    path: &str,
    mode: FileMode,
) -> Result<()> {
    run_script(agent, handle, CREATE, path, &mode.to_string()).await.map(drop)
}

/// Runs a script in the guest, with `path` as `$1` and `option` as `$2`, and returns its output.
async fn run_script(
    agent: &dyn Agent,
    handle: &Handle,
    script: &str,
    path: &str,
    option: &str,
) -> Result<Vec<u8>> {
    let argv = ["/bin/sh", "-c", script, "sh", path, option].map(str::to_owned).into();
    let exec = Exec { argv, env: Vec::new(), user: None, stdin: Vec::new(), timeout: TIMEOUT };
    let output = match agent.exec(handle, &exec).await {
        // The guest agent could not start `/bin/sh`.
        Err(error) if error.code == Code::Invalid => return Err(unsupported()),
        output => output?,
    };

    match output.exit_code {
        0 if output.truncated => {
            Err(Error::new(Code::TooLarge, format!("directory \"{path}\" has too many entries")))
        }
        0 => Ok(output.stdout),
        COMMAND_NOT_FOUND => Err(unsupported()),
        _ => {
            let reason: String =
                String::from_utf8_lossy(&output.stderr).chars().take(500).collect();
            let message = format!("the guest cannot use directory \"{path}\": {}", reason.trim());
            Err(Error::invalid("path", message))
        }
    }
}

fn unsupported() -> Error {
    Error::unsupported("the guest has no Unix shell to list or create directories with")
        .hint("copy single files, or an archive")
}

/// Parses the output of [`LIST`].
fn parse(output: &[u8]) -> Option<GuestListing> {
    let mut fields = output.strip_suffix(b"\0")?.split(|byte| *byte == 0);
    let text = |field: &[u8]| String::from_utf8_lossy(field).into_owned();

    let kind = kind_of(fields.next()?)?;
    let mode = fields.next().and_then(|field| u32::from_str_radix(&text(field), 8).ok());
    let mode = mode.map(|bits| FileMode::from_bits(bits).to_string());
    let real_path = fields.next().map(text);

    let mut entries = Vec::new();
    while let Some(field) = fields.next() {
        let name = fields.next()?;
        let kind =
            if str::from_utf8(name).is_ok() { kind_of(field)? } else { GuestFileKind::Other };
        entries.push(GuestEntry { name: text(name), kind });
    }
    Some(GuestListing { kind, mode, real_path, entries })
}

fn kind_of(field: &[u8]) -> Option<GuestFileKind> {
    match field {
        b"f" => Some(GuestFileKind::File),
        b"d" => Some(GuestFileKind::Directory),
        b"o" => Some(GuestFileKind::Other),
        b"m" => Some(GuestFileKind::Missing),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_listing_keeps_unusual_names_and_marks_those_that_are_not_text() {
        let listing = parse(b"d\x001777\0/tmp\0f\0a\nb\0f\0\xff\0").unwrap();
        assert_eq!(listing.mode.as_deref(), Some("777"));
        let entries: Vec<_> =
            listing.entries.iter().map(|it| (it.name.as_str(), it.kind)).collect();
        assert_eq!(entries, [("a\nb", GuestFileKind::File), ("\u{fffd}", GuestFileKind::Other)]);
        assert_eq!(parse(b"sh: not found\n"), None);
    }
}
