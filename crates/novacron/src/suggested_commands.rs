//! Checks that every command that a message suggests is complete, so that it works when pasted.

use std::fs;
use std::path::{Path, PathBuf};

use clap::error::ErrorKind;
use novacron_model::{KindId, key};

/// The placeholders for values that only the user can choose, each with an example. A message that
/// knows the object must name it.
const PLACEHOLDERS: [(&str, &str); 13] = [
    ("FILE", "file"),
    ("GROUP", "staff"),
    ("NAME", "name"),
    ("NEW", "copy"),
    ("NODE", "n1"),
    ("PATH", "/path"),
    ("POOL", "fast"),
    ("RANGE", "192.0.2.10-192.0.2.20"),
    ("ROLE", "member"),
    ("TOKEN", "token"),
    ("URL", "https://n1:7600"),
    ("USER", "ana"),
    ("VOLUME", "data"),
];

/// Mentions that are not meant to be run as they stand, or that another test checks.
const EXEMPT: [&str; 8] = [
    "{}",
    "login https://HOST:7600",
    "{arguments}",
    "help COMMAND",
    // The tips for an unknown subcommand, whose arguments have not been parsed.
    "stop VM",
    "stop VM --force --timeout 0s",
    "delete VM",
    "snapshot restore VM SNAPSHOT",
];

fn sources(dir: &Path, extension: &str, found: &mut Vec<PathBuf>) {
    for path in fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path()) {
        let name = path.file_name().unwrap().to_str().unwrap();
        let is_product =
            !["tests", "tests.rs", "testing", "examples", "suggestion.rs", "suggested_commands.rs"]
                .contains(&name);
        if is_product && path.is_dir() {
            sources(&path, extension, found);
        } else if is_product && path.extension().is_some_and(|own| own == extension) {
            found.push(path);
        }
    }
}

/// The arguments of the commands in backticks in a file's strings.
fn suggestions(source: &str) -> Vec<String> {
    let product = source.split("#[cfg(test)]\nmod tests").next().unwrap();
    let code = product.lines().map(str::trim_start).filter(|line| !line.starts_with("//"));
    let text = code
        .collect::<Vec<_>>()
        .join("\n")
        .replace("\\\n", "")
        .replace("`sudo novacron ", "`novacron ");
    text.split("`novacron ")
        .skip(1)
        .map(|rest| rest.split('`').next().unwrap().to_owned())
        .collect()
}

/// Why the command line would be refused, if it would.
fn problem(root: &clap::Command, suggestion: &str) -> Option<String> {
    let mut line = suggestion.to_owned();
    // A number is also a valid name.
    while let Some((before, rest)) = line.split_once('{') {
        line = format!("{before}1{}", rest.split_once('}')?.1);
    }
    for (placeholder, example) in PLACEHOLDERS {
        line = line.replace(placeholder, example);
    }
    if line.replace("KiB", "").replace("MiB", "").contains(char::is_uppercase) {
        return Some("it has a placeholder for something that the message can name".to_owned());
    }
    let words = ["novacron"].into_iter().chain(line.split(' '));
    let error = root.clone().try_get_matches_from(words).err()?;
    (error.kind() != ErrorKind::DisplayHelp).then(|| error.to_string())
}

#[test]
fn every_suggested_command_parses() {
    let mut files = Vec::new();
    sources(Path::new(".."), "rs", &mut files);
    let mut all = Vec::new();
    for file in files {
        let found = suggestions(&fs::read_to_string(&file).unwrap());
        all.extend(found.into_iter().map(|suggestion| (file.display().to_string(), suggestion)));
    }
    assert!(all.len() > 150, "only {} suggestions were found", all.len());
    all.extend(
        KindId::ALL.iter().map(|kind| ("key.rs".to_owned(), key::list_command(kind.info().name))),
    );
    all.retain(|(_, suggestion)| !EXEMPT.contains(&suggestion.as_str()));
    let root = crate::help::command();
    let broken = all.iter().filter_map(|(file, suggestion)| {
        Some(format!("{file}: `novacron {suggestion}`: {}", problem(&root, suggestion)?))
    });
    let broken: Vec<String> = broken.collect();
    assert!(broken.is_empty(), "{}", broken.join("\n"));
}

/// Lines that the console assembles from a form are checked by its own tests.
#[test]
fn every_fixed_command_of_the_console_parses() {
    let mut files = Vec::new();
    sources(Path::new("../../console/src"), "tsx", &mut files);
    let texts: Vec<String> = files.iter().map(|file| fs::read_to_string(file).unwrap()).collect();
    let lines = texts.iter().flat_map(|text| text.split("text=\"novacron ").skip(1));
    let lines: Vec<&str> = lines
        .filter_map(|rest| rest.split('"').next())
        .filter(|line| !line.contains('\''))
        .collect();
    assert!(lines.len() > 25, "{lines:?}");
    let root = crate::help::command();
    for line in lines {
        assert_eq!(problem(&root, &line.to_lowercase()), None, "{line}");
    }
}

#[test]
fn an_incomplete_command_is_noticed() {
    let root = crate::help::command();
    let source =
        "hint(\"run `novacron volume \\\n    move`\"); // `novacron list`\n// `novacron x`";
    assert_eq!(suggestions(source), ["volume move", "list"]);
    for broken in ["volume move", "show VM", "backup-key list", "set {name} --profile"] {
        assert!(problem(&root, broken).is_some(), "{broken}");
    }
    assert_eq!(problem(&root, "volume move {name} --pool POOL"), None);
}
