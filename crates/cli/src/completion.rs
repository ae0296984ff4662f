//! Shell completion. The script that `completion` prints calls this binary on every Tab, so it can
//! offer the names of objects as well as commands and flags.
//!
//! An argument completes names if its placeholder is the name of a kind, as in `VM` or `POOL`.

use std::time::Duration;

use clap::{Arg, Command, ValueHint};
use clap_complete::engine::{ArgValueCandidates, CompletionCandidate};
use clap_complete::env::{CompleteEnv, Shells};
use novacron_model::kind::KindId;

use crate::client::contexts::Contexts;
use crate::client::path::collection_of;
use crate::decode::object_name;
use crate::failure::{Failure, Result};
use crate::globals::Globals;
use crate::output;
use crate::session::Session;
use crate::verbs::{ListArgs, list};

/// Set by the script to the name of its shell.
const VARIABLE: &str = "NOVACRON_COMPLETE";
const PROGRAM: &str = "novacron";
/// The shell is blocked meanwhile.
const TIMEOUT: Duration = Duration::from_secs(2);
/// zsh runs a file from `fpath` as the completion function, once.
const ZSH_AUTOLOAD: &str =
    "if [ \"$funcstack[1]\" = _novacron ]; then _clap_dynamic_completer_novacron \"$@\"; fi\n";

/// Prints the completion script. A static one lists the commands and flags of `root` itself.
pub fn print_script(shell: &str, is_static: bool, mut root: Command) -> Result<()> {
    let mut script = Vec::new();
    let shells = Shells::builtins();
    if let Some(completer) = shells.completer(shell).filter(|_| !is_static) {
        completer.write_registration(VARIABLE, PROGRAM, PROGRAM, PROGRAM, &mut script)?;
        if shell == "zsh" {
            script.extend(ZSH_AUTOLOAD.bytes());
        }
    } else {
        let shell: clap_complete::Shell = shell.parse().map_err(Failure::usage)?;
        clap_complete::generate(shell, &mut root, PROGRAM, &mut script);
    }
    output::bytes(&script)
}

/// If a completion script started this process, prints the candidates and exits. Call it before any
/// thread starts.
pub fn complete_if_requested(root: fn() -> Command) {
    CompleteEnv::with_factory(|| add_candidates(root(), None)).var(VARIABLE).complete();
}

/// `noun` is the kind of the enclosing command, such as `volume`.
fn add_candidates(command: Command, noun: Option<KindId>) -> Command {
    let verb = command.get_name().to_owned();
    let noun = KindId::from_name(&verb).or(noun);
    let command = command.mut_args(|arg| {
        let placeholder = placeholder(&arg);
        if placeholder == "context" && verb != "add" || arg.get_long() == Some("context") {
            return arg.add(ArgValueCandidates::new(contexts));
        }
        match kind_of(&arg, &verb, noun) {
            Some(kind) => arg.add(ArgValueCandidates::new(move || candidates(kind))),
            None if placeholder.split('|').any(|word| matches!(word, "path" | "file" | "dir")) => {
                arg.value_hint(ValueHint::AnyPath)
            }
            None => arg,
        }
    });
    command.mut_subcommands(|subcommand| add_candidates(subcommand, noun))
}

fn placeholder(arg: &Arg) -> String {
    let first = arg.get_value_names().and_then(<[_]>::first);
    first.map_or(arg.get_id().as_str(), clap::builder::Str::as_str).to_ascii_lowercase()
}

/// The kind of existing object that an argument names.
fn kind_of(arg: &Arg, verb: &str, noun: Option<KindId>) -> Option<KindId> {
    if !arg.get_action().takes_values() {
        return None;
    }
    // Commands without a noun act on VMs.
    let own = noun.unwrap_or(KindId::Vm);
    let placeholder = placeholder(arg).replace('_', "-");
    let named = KindId::from_name(&placeholder).or_else(|| KindId::from_name(arg.get_long()?));
    let is_plain_name = arg.is_positional() && matches!(&*placeholder, "name" | "names");
    let kind = named.or(is_plain_name.then_some(own))?;
    let is_new = kind == own && matches!(verb, "create" | "launch" | "import" | "add");
    (!is_new).then_some(kind)
}

/// The words of the command line that is being completed.
fn typed_words() -> Vec<String> {
    let words = std::env::args_os().map(|word| word.to_string_lossy().into_owned());
    // Bash splits `--project=team` into three words.
    words.skip_while(|word| word != "--").skip(1).filter(|word| word != "=").collect()
}

/// The global flags among `words`, which select the cluster and the project.
fn globals_in(words: &[String]) -> Globals {
    let value = |flag: &str| {
        let found =
            words.iter().enumerate().find_map(|(n, word)| match word.strip_prefix(flag)? {
                "" => words.get(n + 1).map(String::as_str),
                rest => rest.strip_prefix('='),
            });
        found.map(|value| value.trim_matches(['"', '\'']).to_owned())
    };
    Globals {
        project: value("--project"),
        context: value("--context"),
        data_dir: value("--data-dir")
            .map(|path| crate::client::environment::expand_home(path.as_ref())),
        ..Globals::default()
    }
}

/// Completion stays silent about errors: an unreachable cluster offers no names.
fn candidates(kind: KindId) -> Vec<CompletionCandidate> {
    let words = typed_words();
    let names = fetch_names(kind, &globals_in(&words)).unwrap_or_default();
    let offered = names.iter().filter_map(|name| match name.split_once('.') {
        // Commands take a snapshot's VM and its own name as separate arguments.
        Some((vm, own)) if kind == KindId::Snapshot => {
            words.iter().any(|word| word == vm).then_some(own)
        }
        _ => Some(name.as_str()),
    });
    offered.map(CompletionCandidate::new).collect()
}

fn fetch_names(kind: KindId, globals: &Globals) -> Option<Vec<String>> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().ok()?;
    let objects = runtime.block_on(async {
        let session = Session::open(globals).ok()?;
        let collection = collection_of(kind, &session.project);
        let all = ListArgs::default();
        let objects = list::objects(&session, &collection, &all, |_| true);
        tokio::time::timeout(TIMEOUT, objects).await.ok()?.ok()
    });
    // Do not wait for a name lookup that hangs.
    runtime.shutdown_background();
    Some(objects?.iter().filter_map(object_name).map(str::to_owned).collect())
}

fn contexts() -> Vec<CompletionCandidate> {
    let names = Contexts::load().into_iter().flat_map(|file| file.contexts.into_keys());
    names.map(CompletionCandidate::new).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_typed_flags_select_the_cluster_and_project() {
        let words = ["novacron", "--project=team", "start", "--context", "prod"].map(str::to_owned);
        let globals = globals_in(&words);
        assert_eq!(globals.project.as_deref(), Some("team"));
        assert_eq!(globals.context.as_deref(), Some("prod"));
    }

    #[test]
    fn only_existing_objects_are_completed() {
        let vm = Arg::new("name").value_name("VM");
        let image = Arg::new("image");
        assert_eq!(kind_of(&vm, "start", None), Some(KindId::Vm));
        assert_eq!(kind_of(&vm, "launch", None), None);
        assert_eq!(kind_of(&image, "launch", None), Some(KindId::Image));
        assert_eq!(kind_of(&vm, "create", Some(KindId::Snapshot)), Some(KindId::Vm));
    }
}
