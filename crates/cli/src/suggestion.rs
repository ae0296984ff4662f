//! Makes suggested commands work when they are pasted. A hint says `novacron show web`, and this
//! adds the `sudo` and the global flags that the user's own command had.

use std::sync::OnceLock;

use crate::client::text::quote;
use crate::globals::Globals;
use crate::sudo;

const START: &str = "`novacron ";
/// Commands that choose their cluster themselves.
const WITHOUT_TARGET: [&str; 3] = ["login", "context", "config"];
/// Commands that work on this machine, without the API.
const LOCAL: [&str; 3] = ["server", "doctor", "db"];

static INVOCATION: OnceLock<Invocation> = OnceLock::new();

/// How this process was called.
#[derive(Debug, Default)]
struct Invocation {
    has_sudo: bool,
    /// Each global flag that selects a cluster or a project, with its value.
    flags: Vec<(&'static str, String)>,
}

pub fn remember(globals: &Globals) {
    let data_dir = globals.data_dir.as_ref().map(|dir| dir.display().to_string());
    let given = [
        ("--context", globals.context.clone()),
        ("--data-dir", data_dir),
        ("--project", globals.project.clone()),
    ];
    let flags = given.into_iter().filter_map(|(flag, value)| Some((flag, quote(&value?))));
    INVOCATION
        .get_or_init(|| Invocation { has_sudo: sudo::user().is_some(), flags: flags.collect() });
}

/// The command line that runs `novacron` with these arguments.
pub fn command(arguments: &str) -> String {
    INVOCATION.get().unwrap_or(&Invocation::default()).command(arguments, false)
}

/// Completes each command in backticks.
pub fn complete(text: &str) -> String {
    INVOCATION.get().map_or_else(|| text.to_owned(), |invocation| invocation.complete(text))
}

impl Invocation {
    fn complete(&self, text: &str) -> String {
        let mut parts = text.split(START);
        let mut completed = parts.next().unwrap_or_default().to_owned();
        for part in parts {
            let Some((arguments, rest)) = part.split_once('`') else {
                completed.extend([START, part]);
                continue;
            };
            // As in "`novacron cluster token create` on a member".
            let is_for_another_host = rest.starts_with(" on ");
            completed.extend(["`", &self.command(arguments, is_for_another_host), "`", rest]);
        }
        completed
    }

    fn command(&self, arguments: &str, is_for_another_host: bool) -> String {
        let name = arguments.split(' ').next().unwrap_or_default();
        let applies = |flag: &str| {
            !is_for_another_host
                && !arguments.split(' ').any(|word| word == flag)
                && !WITHOUT_TARGET.contains(&name)
                && (flag == "--data-dir" || !LOCAL.contains(&name))
        };

        let mut words = if self.has_sudo { vec!["sudo", "novacron"] } else { vec!["novacron"] };
        for (flag, value) in &self.flags {
            if applies(flag) {
                words.extend([*flag, value.as_str()]);
            }
        }
        words.push(arguments);
        words.join(" ")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_suggestion_gets_sudo_and_the_flags_that_apply_to_it() {
        let flags =
            vec![("--data-dir", quote("/srv/it's here")), ("--project", quote("acme:shop"))];
        let invocation = Invocation { has_sudo: true, flags };
        let dir = r"--data-dir '/srv/it'\''s here'";
        assert_eq!(
            invocation.complete("run `novacron exec web -- sh` or `novacron doctor`"),
            format!(
                "run `sudo novacron {dir} --project acme:shop exec web -- sh` or \
                 `sudo novacron {dir} doctor`"
            )
        );
        for unchanged in ["server --data-dir /tmp`", "context list`", "web` on a voter"] {
            let completed = invocation.complete(&format!("`novacron {unchanged}"));
            assert_eq!(completed, format!("`sudo novacron {unchanged}"));
        }
        assert_eq!(invocation.complete("`novacron list"), "`novacron list");
    }
}
