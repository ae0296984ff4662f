//! Aliases that apply to every noun: `ls`, `rm`, `delete`, `reboot` and `shutdown`.

use clap::Command;

/// Each alias and the verbs that it can stand for; the first one that a noun has gets it.
const ALIASES: [(&str, &[&str]); 5] = [
    ("ls", &["list"]),
    ("rm", &["delete", "remove", "revoke"]),
    ("delete", &["remove", "revoke"]),
    ("reboot", &["restart"]),
    ("shutdown", &["stop"]),
];

/// Adds the aliases to a command's subcommands, at every depth.
pub fn add_aliases(command: Command) -> Command {
    let additions: Vec<(&str, &str)> = ALIASES
        .into_iter()
        .filter(|(alias, _)| command.find_subcommand(alias).is_none())
        .filter_map(|(alias, verbs)| {
            Some((*verbs.iter().find(|verb| command.find_subcommand(verb).is_some())?, alias))
        })
        .collect();
    command.mut_subcommands(|subcommand| {
        let own = additions.iter().filter(|(verb, _)| *verb == subcommand.get_name());
        let aliases: Vec<&str> = own.map(|(_, alias)| *alias).collect();
        add_aliases(subcommand.visible_aliases(aliases))
    })
}

#[cfg(test)]
mod tests {
    #[test]
    fn every_noun_has_the_aliases() {
        for (line, verb) in [
            ("ls", "list"),
            ("rm web", "delete"),
            ("reboot web", "restart"),
            ("vm shutdown web", "stop"),
            ("volume ls", "list"),
            ("pool rm fast", "delete"),
            ("cluster token ls", "list"),
            ("token delete ci", "revoke"),
            ("context delete lab", "remove"),
            ("stop --selector tier=web", "stop"),
            ("backup policy create nightly --selector tier=db", "create"),
            ("backup restore monday --name web-2", "restore"),
            ("set web --description shop", "set"),
        ] {
            let words = std::iter::once("novacron").chain(line.split(' '));
            let matches = crate::command().try_get_matches_from(words).unwrap();
            let path = std::iter::successors(matches.subcommand(), |(_, inner)| inner.subcommand());
            assert_eq!(path.last().unwrap().0, verb, "{line}");
        }
    }
}
