//! The running kernel, and whether the host needs a reboot.

use std::fs;
use std::path::Path;

pub fn kernel_release() -> String {
    rustix::system::uname().release().to_string_lossy().into_owned()
}

/// Why the host needs a reboot.
pub fn reboot_reason() -> Option<String> {
    let entries = fs::read_dir("/boot").into_iter().flatten().flatten();
    let installed: Vec<String> = entries
        .filter_map(|entry| Some(entry.file_name().to_str()?.strip_prefix("vmlinuz-")?.to_owned()))
        .collect();

    let kernel = newer_kernel(&kernel_release(), &installed);
    kernel.map(|release| format!("kernel {release} is installed")).or_else(|| {
        Path::new("/run/reboot-required").exists().then(|| "a package asks for it".to_owned())
    })
}

/// The newest installed kernel of the running one's flavor, if that is not the running one.
fn newer_kernel<'a>(running: &str, installed: &'a [String]) -> Option<&'a str> {
    let alike = installed.iter().filter(|release| flavor(release) == flavor(running));
    let newest = alike.max_by_key(|release| numbers(release))?;
    (numbers(newest) > numbers(running)).then_some(newest)
}

/// The words at the end of a release: `cloud-amd64`, `pve` or `x86_64`.
fn flavor(release: &str) -> Vec<&str> {
    let is_word = |part: &&str| part.starts_with(|first: char| first.is_ascii_alphabetic());
    let parts = release.rsplit(['-', '.']).take_while(is_word);
    parts.filter(|part| !part.starts_with("el")).collect()
}

fn numbers(release: &str) -> Vec<u64> {
    let parts = release.split(['-', '.', '+']);
    parts.filter_map(|part| part.parse().ok()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_newer_kernel_of_the_same_flavor_needs_a_reboot() {
        for (running, installed, expected) in [
            ("6.1.0-9-amd64", "6.1.0-9-amd64 6.1.0-28-amd64", Some("6.1.0-28-amd64")),
            ("6.1.0-28-amd64", "6.1.0-9-amd64 6.1.0-28-amd64", None),
            ("6.1.0-9-amd64", "6.1.0-9-amd64 6.1.0-28-rt-amd64", None),
            ("6.12.9+deb13-amd64", "6.12.38+deb13-amd64", Some("6.12.38+deb13-amd64")),
            ("5.14.0-70.el9_0.x86_64", "5.14.0-427.el9_4.x86_64", Some("5.14.0-427.el9_4.x86_64")),
            ("6.8.0-31-generic", "", None),
        ] {
            let installed: Vec<String> = installed.split_whitespace().map(String::from).collect();
            assert_eq!(newer_kernel(running, &installed), expected, "{running}");
        }
    }
}
