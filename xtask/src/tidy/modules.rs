//! Finds files that no module declares. The compiler ignores them, so their tests never run.

use std::path::Path;

use super::sources::Source;

pub fn violations(sources: &[Source]) -> Vec<String> {
    let orphans = sources.iter().filter(|source| !is_compiled(source, sources));
    orphans.map(|source| format!("{}: no `mod` declares it", source.path.display())).collect()
}

fn is_compiled(source: &Source, sources: &[Source]) -> bool {
    let dir = source.path.parent().unwrap_or(Path::new(""));
    let name = source.path.file_stem().and_then(|stem| stem.to_str()).unwrap_or_default();
    let parent = dir.with_extension("rs");
    let is_test_crate = dir.ends_with("tests") && !sources.iter().any(|other| other.path == parent);
    if is_test_crate || ["lib", "main", "mod"].contains(&name) || source.text.contains("fn main(") {
        return true;
    }
    let parents = [parent, dir.join("lib.rs"), dir.join("main.rs"), dir.join("mod.rs")];
    let declaration = format!("mod {name};");
    sources.iter().any(|other| parents.contains(&other.path) && other.text.contains(&declaration))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_without_a_declaration_is_reported() {
        let sources = [
            ("a/tests/all/main.rs", "mod network;"),
            ("a/tests/all/network.rs", "pub mod routed;"),
            ("a/tests/all/network/routed.rs", ""),
            ("a/tests/all/network/lost.rs", ""),
            ("a/tests/single.rs", ""),
        ]
        .map(|(path, text)| Source { path: path.into(), text: text.into(), test: true });
        assert_eq!(violations(&sources), ["a/tests/all/network/lost.rs: no `mod` declares it"]);
    }
}
