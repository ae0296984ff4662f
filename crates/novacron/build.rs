//! Builds the web console and the manual with `setup/console`, and writes the table of files that
//! `main.rs` embeds. It also chooses an option of the linker.
//!
//! `NOVACRON_SKIP_CONSOLE=1` builds a binary without both, which needs no Node.js.

use std::fmt::Write;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};
use std::{env, fs, io};

/// Build scripts run in their package's directory.
const CONSOLE: &str = "../../console";
/// The inputs of the console's build. `setup/console` hashes the same ones.
const SOURCES: [&str; 6] =
    ["src", "public", "index.html", "package-lock.json", "tsconfig.json", "vite.config.ts"];
/// The further inputs of the manual, also relative to the console's directory.
const MANUAL_SOURCES: [&str; 6] = [
    "manual",
    "../docs",
    "../ARCHITECTURE.md",
    "../CHANGELOG.md",
    "../CONTRIBUTING.md",
    "../SECURITY.md",
];
const SKIP: &str = "NOVACRON_SKIP_CONSOLE";

fn main() -> ExitCode {
    fold_identical_functions();

    if let Err(error) = embed_console() {
        eprintln!("The web console could not be built: {error}");
        eprintln!("Set {SKIP}=1 to build NovaCron without its console.");
        return ExitCode::FAILURE;
    }
    ExitCode::SUCCESS
}

/// Makes the linker of a release build keep one copy of functions that have the same machine code.
/// GNU ld lacks the option, so this needs a toolchain that links with its own lld, as rustup's do.
fn fold_identical_functions() {
    let variable = |name| env::var(name).unwrap_or_default();
    let is_default_link = variable("TARGET") == "x86_64-unknown-linux-gnu"
        && variable("RUSTC_LINKER").is_empty()
        && !variable("CARGO_ENCODED_RUSTFLAGS").contains("fuse-ld");
    if variable("PROFILE") != "release" || !is_default_link {
        return;
    }

    let Ok(printed) = Command::new(variable("RUSTC")).args(["--print", "target-libdir"]).output()
    else {
        return;
    };
    let libraries = PathBuf::from(String::from_utf8_lossy(&printed.stdout).trim());
    if libraries.with_file_name("bin").join("rust-lld").exists() {
        println!("cargo::rustc-link-arg-bins=-Wl,--icf=all");
    }
}

fn embed_console() -> io::Result<()> {
    println!("cargo::rerun-if-env-changed={SKIP}");
    let out_dir = PathBuf::from(env::var_os("OUT_DIR").ok_or(io::ErrorKind::NotFound)?);
    let mut table = String::from("&[\n");
    if env::var_os(SKIP).is_some_and(|value| value == "1") {
        println!("cargo::warning={SKIP} is set: this binary has no web console and no manual");
    } else {
        let dist = build_console()?;
        for (index, file) in files(&dist)?.iter().enumerate() {
            // The daemon decompresses a file for the rare client that needs it.
            if file.with_added_extension("gz").exists() {
                continue;
            }

            // A copy, because the checkout may be gone when this crate is next compiled.
            fs::copy(file, out_dir.join(format!("console-{index}")))?;
            let path = file.strip_prefix(&dist).map_err(io::Error::other)?.display();
            writeln!(table, r#"(r"{path}", include_bytes!("console-{index}")),"#)
                .map_err(io::Error::other)?;
        }
    }
    fs::write(out_dir.join("console.rs"), table + "]")
}

/// Returns the directory with the built files.
fn build_console() -> io::Result<PathBuf> {
    for source in SOURCES.into_iter().chain(MANUAL_SOURCES) {
        // Files and not directories, whose times `setup/build-cache` does not restore.
        for file in files(&Path::new(CONSOLE).join(source))? {
            println!("cargo::rerun-if-changed={}", file.display());
        }
    }
    let status = Command::new("../../setup/console").stdout(io::stderr()).status()?;
    if !status.success() {
        return Err(io::Error::other("see the messages above"));
    }
    Ok(Path::new(CONSOLE).join("dist"))
}

/// All files at or below `path`, in order and without hidden ones.
fn files(path: &Path) -> io::Result<Vec<PathBuf>> {
    if !path.is_dir() {
        return Ok(vec![path.to_owned()]);
    }
    let mut found = Vec::new();
    for entry in fs::read_dir(path)? {
        let entry = entry?;
        if !entry.file_name().as_encoded_bytes().starts_with(b".") {
            found.extend(files(&entry.path())?);
        }
    }
    found.sort();
    Ok(found)
}
