//! The help of `--force` and `--unprotect`, which every `delete` accepts but few act on.

use clap::Command;

/// What `--force` does, by the noun before `delete`. The VM commands also work without a noun.
const FORCE: [(&str, &str); 7] = [
    ("novacron", "Power off a running VM and delete it"),
    ("vm", "Power off a running VM and delete it"),
    (
        "volume",
        "Delete a volume even if it holds a snapshot's memory; for a volume that is already being deleted, give up removing its archive",
    ),
    ("backup", "Only forget the backup, and keep its data in the repository"),
    ("key", "Also delete the only key to the data of forgotten backups"),
    ("import-plan", "Do not wait until its snapshots are removed from an unreachable hypervisor"),
    ("provider", "Also delete the provider's users"),
];

/// Describes both flags for each noun, and hides them where they have no effect.
pub fn describe_delete_flags(noun: Command) -> Command {
    let force = FORCE.iter().find(|(name, _)| *name == noun.get_name()).map(|(_, help)| *help);
    let is_vm = ["novacron", "vm"].contains(&noun.get_name());
    noun.mut_subcommands(|command| {
        let is_standard = command.get_name() == "delete"
            && command.get_arguments().any(|argument| argument.get_id() == "unprotect");
        if !is_standard {
            return describe_delete_flags(command);
        }
        command.mut_args(|argument| match (argument.get_id().as_str(), force) {
            ("force", Some(help)) => argument.help(help),
            ("force", None) => argument.hide(true),
            ("unprotect", _) => argument.hide(!is_vm),
            _ => argument,
        })
    })
}

#[cfg(test)]
mod tests {
    fn help(line: &str) -> String {
        let words = std::iter::once("novacron").chain(line.split(' ')).chain(["--help"]);
        crate::command().try_get_matches_from(words).unwrap_err().to_string()
    }

    #[test]
    fn a_delete_describes_only_its_own_flags_and_accepts_the_others() {
        assert!(help("delete").contains("--unprotect") && help("vm delete").contains("Power off"));
        assert!(help("provider delete").contains("the provider's users"));
        assert!(!help("pool delete").contains("--force") && !help("backup delete").contains("VM"));
        let line = ["novacron", "pool", "delete", "fast", "--force", "--unprotect"];
        crate::command().try_get_matches_from(line).unwrap();
    }
}
