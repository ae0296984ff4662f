//! Checks the manual: relative links and their anchors lead somewhere, the index lists every page,
//! and the pages that Rust code names exist.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};

use super::sources::Source;

/// The manual's table of contents, from which `docs/build-site` also derives the site's navigation.
const INDEX: &str = "docs/README.md";

pub fn violations(root: &Path, sources: &[Source]) -> Result<Vec<String>> {
    let manual = pages_below(&root.join("docs"))?;
    let mut found = Vec::new();
    for page in pages_in(root)?.iter().chain(&manual) {
        let name = page.strip_prefix(root)?.display();
        let text = read(page)?;
        for link in relative_links(&text) {
            if !link_resolves(page, link)? {
                found.push(format!("{name}: the link to {link} leads nowhere"));
            }
        }
    }
    let index = root.join(INDEX);
    let index_text = read(&index)?;
    let listed: Vec<PathBuf> =
        relative_links(&index_text).map(|link| index.with_file_name(link)).collect();
    let generated = root.join(crate::docs::PROVIDER_PAGES);
    let written = manual.iter().filter(|page| **page != index && !page.starts_with(&generated));
    for page in written.filter(|page| !listed.contains(page)) {
        found.push(format!("{}: add the page to {INDEX}", page.strip_prefix(root)?.display()));
    }
    for source in sources.iter().filter(|source| !source.path.starts_with("xtask/src/tidy")) {
        for page in named_pages(&source.text).filter(|page| !root.join(page).exists()) {
            found.push(format!("{}: {page} does not exist", source.path.display()));
        }
    }
    Ok(found)
}

fn read(path: &Path) -> Result<String> {
    fs::read_to_string(path).with_context(|| path.display().to_string())
}

/// The entries of a directory, in path order.
fn entries(dir: &Path) -> Result<Vec<PathBuf>> {
    let mut paths = Vec::new();
    for entry in fs::read_dir(dir).with_context(|| dir.display().to_string())? {
        paths.push(entry?.path());
    }
    paths.sort();
    Ok(paths)
}

fn is_page(path: &Path) -> bool {
    path.extension().is_some_and(|extension| extension == "md")
}

fn pages_in(dir: &Path) -> Result<Vec<PathBuf>> {
    Ok(entries(dir)?.into_iter().filter(|path| is_page(path)).collect())
}

fn pages_below(dir: &Path) -> Result<Vec<PathBuf>> {
    let mut pages = pages_in(dir)?;
    for folder in entries(dir)?.iter().filter(|path| path.is_dir()) {
        pages.extend(pages_below(folder)?);
    }
    Ok(pages)
}

/// The lines of a page outside its code blocks.
fn prose_lines(text: &str) -> impl Iterator<Item = &str> {
    let mut in_code_block = false;
    text.lines().filter(move |line| {
        in_code_block ^= line.trim_start().starts_with("```");
        !in_code_block
    })
}

/// The targets of a page's links and pictures, except URLs.
fn relative_links(text: &str) -> impl Iterator<Item = &str> {
    prose_lines(text)
        .flat_map(|line| line.split("](").skip(1))
        .filter_map(|rest| Some(rest.split_once(')')?.0))
        .filter(|link| !link.contains(':'))
}

fn link_resolves(page: &Path, link: &str) -> Result<bool> {
    let (file, anchor) = link.split_once('#').unwrap_or((link, ""));
    let target = if file.is_empty() { page.to_path_buf() } else { page.with_file_name(file) };
    // The site has no page for a directory.
    if !target.is_file() {
        return Ok(false);
    }
    Ok(anchor.is_empty() || anchors(&read(&target)?).any(|heading| heading == anchor))
}

/// The anchors of a page's headings, as GitHub and mdBook derive them.
fn anchors(text: &str) -> impl Iterator<Item = String> {
    prose_lines(text).filter(|line| line.starts_with('#')).map(|line| {
        let heading = line.trim_start_matches('#').trim().to_lowercase().replace(' ', "-");
        heading.replace(|letter: char| !letter.is_alphanumeric() && !"-_".contains(letter), "")
    })
}

/// The paths of the form `docs/….md` in code.
fn named_pages(code: &str) -> impl Iterator<Item = &str> {
    code.split(|letter: char| !letter.is_ascii_alphanumeric() && !"/.-_".contains(letter))
        .map(|word| word.trim_end_matches('.'))
        .filter(|word| word.starts_with("docs/") && is_page(Path::new(word)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn broken_links_unlisted_pages_and_stale_paths_are_reported() {
        let root = tempfile::tempdir().unwrap();
        fs::create_dir_all(root.path().join("docs/start")).unwrap();
        for (path, text) in [
            ("README.md", "[a](docs/start/a.md#tls-2fa) [b](docs/a.md) [c](https://example.org)"),
            (INDEX, "* [A](start/a.md)"),
            ("docs/start/a.md", "## TLS (`2FA`)\n```\n# code\n[x](y)\n```\n[code](#code)"),
            ("docs/start/b.md", "[index](../README.md)"),
        ] {
            fs::write(root.path().join(path), text).unwrap();
        }
        let text = "// See docs/start/a.md, and docs/b.md.".to_owned();
        let source = Source { path: "lib.rs".into(), text, test: false };
        assert_eq!(
            violations(root.path(), &[source]).unwrap(),
            [
                "README.md: the link to docs/a.md leads nowhere",
                "docs/start/a.md: the link to #code leads nowhere",
                "docs/start/b.md: add the page to docs/README.md",
                "lib.rs: docs/b.md does not exist",
            ]
        );
    }
}
