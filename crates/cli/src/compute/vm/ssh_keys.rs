//! Reads SSH public keys from the user's `~/.ssh` and from named files.

use std::path::Path;

use novacron_model::compute::vm::cloud_init::ssh_key;

use crate::failure::{Failure, Result};
use crate::{input, output};

/// The `~/.ssh/*.pub` files, sorted by path, with the keys in each. A file that cannot be used is
/// skipped with a warning.
pub fn own(directory: &Path) -> Vec<(String, Vec<String>)> {
    let entries = std::fs::read_dir(directory).into_iter().flatten().flatten();
    let mut files = Vec::new();
    for path in entries.map(|entry| entry.path()) {
        if path.extension().is_some_and(|extension| extension == "pub") {
            match read(&path) {
                Ok(keys) => files.push((path.display().to_string(), keys)),
                Err(failure) => output::note(format!("warning: skipping {}", failure.message)),
            }
        }
    }
    files.sort();
    files
}

/// Reads all public keys in a file. Fails if there are none, or if a line is not a key. `path` may
/// also be a key itself.
pub fn read(path: &Path) -> Result<Vec<String>> {
    let literal = path.to_str().filter(|text| text.contains(" AAAA") && !path.exists());
    let (name, text) = match literal {
        Some(key) => ("--ssh-key".to_owned(), key.to_owned()),
        None => (input::display_name(path), input::read_text(path)?),
    };
    let keys = ssh_key::parse(&text).map_err(|error| Failure::usage(format!("{name}: {error}")))?;
    if keys.is_empty() {
        return Err(Failure::usage(format!("{name} contains no public key"))
            .hint("give the file that ends with .pub"));
    }
    Ok(keys)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_public_keys_are_taken() {
        let home = tempfile::tempdir().unwrap();
        let write = |name: &str, text: &str| std::fs::write(home.path().join(name), text).unwrap();
        write("id_ed25519.pub", "# mine\nssh-ed25519 AAAA me@here\n");
        write("id_ed25519", "-----BEGIN OPENSSH PRIVATE KEY-----\nssh-secret x\n");
        write("broken.pub", "-----BEGIN\n");
        let own = own(home.path());
        assert_eq!(own.len(), 1);
        assert!(own[0].0.ends_with("id_ed25519.pub"));
        assert_eq!(own[0].1, ["ssh-ed25519 AAAA me@here"]);
        assert!(super::own(&home.path().join("nowhere")).is_empty());
        assert_eq!(read(&home.path().join("broken.pub")).unwrap_err().exit, 2);
    }
}
