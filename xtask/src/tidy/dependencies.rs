//! Finds dependencies that no code of their package names, and entries of
//! `[workspace.dependencies]` that no package uses.

use std::fs;
use std::path::Path;

use anyhow::{Context, Result};

use super::sources::Source;
use crate::workspace::{Dependency, Package};

/// Dependencies whose library is not named after the package: (package, library).
const LIBRARY_NAMES: &[(&str, &str)] = &[("md-5", "md5"), ("rustls-webpki", "webpki")];

pub fn violations(root: &Path, packages: &[Package], sources: &[Source]) -> Result<Vec<String>> {
    let manifest: toml::Table = fs::read_to_string(root.join("Cargo.toml"))?.parse()?;
    let shared = manifest.get("workspace").and_then(|table| table.get("dependencies")?.as_table());
    let shared = shared.context("Cargo.toml has no [workspace.dependencies]")?;
    let mut found = unused_in_workspace(shared, packages);
    for package in packages {
        found.extend(unused_in_package(root, package, sources));
    }
    Ok(found)
}

fn unused_in_workspace(shared: &toml::Table, packages: &[Package]) -> Vec<String> {
    let dependencies = packages.iter().flat_map(|package| &package.dependencies);
    let used: Vec<&str> = dependencies.map(manifest_key).collect();
    let unused = shared.keys().filter(|key| !used.contains(&key.as_str()));
    unused.map(|key| format!("Cargo.toml: no crate depends on {key}; remove it")).collect()
}

fn unused_in_package(root: &Path, package: &Package, sources: &[Source]) -> Vec<String> {
    let manifest = package.manifest_path.strip_prefix(root).unwrap_or(&package.manifest_path);
    let dir = manifest.parent().unwrap_or(manifest);
    let mut found = Vec::new();
    for dependency in &package.dependencies {
        // A normal dependency that only `tests/` or `examples/` name belongs in dev-dependencies.
        let scope = if dependency.kind.is_none() { dir.join("src") } else { dir.to_path_buf() };
        let library = library_name(dependency);
        let mut in_scope = sources.iter().filter(|source| source.path.starts_with(&scope));
        if !in_scope.any(|source| names_library(&source.text, &library)) {
            let key = manifest_key(dependency);
            found.push(format!(
                "{}: nothing in {} uses {key}",
                manifest.display(),
                scope.display()
            ));
        }
    }
    found
}

fn manifest_key(dependency: &Dependency) -> &str {
    dependency.rename.as_deref().unwrap_or(&dependency.name)
}

fn library_name(dependency: &Dependency) -> String {
    let key = manifest_key(dependency);
    let exception = LIBRARY_NAMES.iter().find(|(package, _)| *package == key);
    exception.map_or(key, |(_, library)| library).replace('-', "_")
}

/// Whether code outside comments has `LIBRARY::` at the start of a path, or `use LIBRARY`.
fn names_library(text: &str, library: &str) -> bool {
    let is_in_name = |character: char| character.is_alphanumeric() || character == '_';
    text.match_indices(library).any(|(start, _)| {
        let before = text[..start].rsplit('\n').next().unwrap_or_default();
        let after = &text[start + library.len()..];
        let starts_path = !before.strip_suffix("::").unwrap_or(before).ends_with(is_in_name);
        let is_import = before.ends_with("use ") && !after.starts_with(is_in_name);
        let is_comment = before.trim_start().starts_with("//");
        !is_comment && starts_path && (after.starts_with("::") || is_import)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn package(dependencies: &[(&str, Option<&str>)]) -> Package {
        let dependencies = dependencies.iter().map(|(name, kind)| Dependency {
            name: (*name).into(),
            kind: kind.map(Into::into),
            rename: None,
        });
        let manifest_path = "/checkout/a/Cargo.toml".into();
        Package { name: "a".into(), manifest_path, dependencies: dependencies.collect() }
    }

    #[test]
    fn only_a_path_or_an_import_names_a_library() {
        for used in ["http::Uri", "#[derive(http::Error)]", "use http as web;", "(::http::Uri)"] {
            assert!(names_library(used, "http"), "{used}");
        }
        for unused in ["// http::Uri", "tower_http::cors", "axum::http::Uri", "use http_body;"] {
            assert!(!names_library(unused, "http"), "{unused}");
        }
    }

    #[test]
    fn a_dependency_must_be_used_by_its_own_package() {
        let files = [
            ("a/src/lib.rs", "serde_json::json!(1)"),
            ("a/tests/all.rs", "tar::Builder; tempfile::tempdir()"),
            ("b/src/lib.rs", "subtle::Choice"),
        ];
        let sources =
            files.map(|(path, text)| Source { path: path.into(), text: text.into(), test: false });
        let dependencies =
            [("serde-json", None), ("subtle", None), ("tar", None), ("tempfile", Some("dev"))];
        assert_eq!(
            unused_in_package(Path::new("/checkout"), &package(&dependencies), &sources),
            [
                "a/Cargo.toml: nothing in a/src uses subtle",
                "a/Cargo.toml: nothing in a/src uses tar"
            ]
        );
    }

    #[test]
    fn a_workspace_dependency_must_be_used_by_some_package() {
        let shared = "tar = '1'\nrstest = '1'".parse().unwrap();
        assert_eq!(
            unused_in_workspace(&shared, &[package(&[("tar", None)])]),
            ["Cargo.toml: no crate depends on rstest; remove it"]
        );
    }
}
