//! References to images in OCI registries: `[REGISTRY/]REPOSITORY[:TAG][@sha256:HEX]`.

use std::fmt;
use std::str::FromStr;

use crate::error::{Error, Result};

const DOCKER_HUB: &str = "docker.io";
const BYTES_MAX: usize = 512;

/// An image in a registry. All parts can be used in a URL without escaping.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ImageReference {
    /// `HOST` or `HOST:PORT`.
    pub registry: String,
    pub repository: String,
    /// A tag, or a digest such as `sha256:HEX`.
    pub version: String,
}

impl ImageReference {
    pub fn is_digest(text: &str) -> bool {
        let is_hex = |byte: u8| matches!(byte, b'0'..=b'9' | b'a'..=b'f');
        text.strip_prefix("sha256:").is_some_and(|hex| hex.len() == 64 && hex.bytes().all(is_hex))
    }
}

impl FromStr for ImageReference {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self> {
        let invalid = |part: &str| {
            let shown: String = text.chars().take(100).collect();
            Error::invalid("image", format!("the image reference {shown:?} has an invalid {part}"))
                .hint("write it like docker.io/library/nginx:1.27")
        };
        if text.len() > BYTES_MAX {
            return Err(invalid("length"));
        }

        let (name, digest) =
            text.split_once('@').map_or((text, None), |(name, digest)| (name, Some(digest)));
        let (registry, path) = match name.split_once('/') {
            Some((host, path)) if host.contains(['.', ':']) || host == "localhost" => (host, path),
            _ => (DOCKER_HUB, name),
        };
        let (repository, tag) = path.split_once(':').unwrap_or((path, "latest"));

        let checks = [
            ("registry", is_registry(registry)),
            ("repository", repository.split('/').all(is_component)),
            ("tag", is_tag(tag)),
            ("digest", digest.is_none_or(Self::is_digest)),
        ];
        if let Some((part, _)) = checks.into_iter().find(|(_, is_valid)| !is_valid) {
            return Err(invalid(part));
        }

        let registry = if registry == "index.docker.io" { DOCKER_HUB } else { registry };
        let is_official = registry == DOCKER_HUB && !repository.contains('/');
        Ok(Self {
            registry: registry.to_ascii_lowercase(),
            repository: [if is_official { "library/" } else { "" }, repository].concat(),
            version: digest.unwrap_or(tag).to_owned(),
        })
    }
}

impl fmt::Display for ImageReference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let separator = if Self::is_digest(&self.version) { '@' } else { ':' };
        write!(f, "{}/{}{separator}{}", self.registry, self.repository, self.version)
    }
}

fn is_registry(text: &str) -> bool {
    let (host, port) = text.split_once(':').unwrap_or((text, "443"));
    let is_label = |label: &str| {
        !label.is_empty() && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
    };
    host.split('.').all(is_label) && !port.starts_with('+') && port.parse::<u16>().is_ok()
}

fn is_component(text: &str) -> bool {
    let is_plain = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit();
    text.starts_with(is_plain)
        && text.ends_with(is_plain)
        && text.chars().all(|c| is_plain(c) || "._-".contains(c))
}

fn is_tag(text: &str) -> bool {
    (1..=128).contains(&text.len())
        && !text.starts_with(['.', '-'])
        && text.chars().all(|c| c.is_ascii_alphanumeric() || "._-".contains(c))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn short_references_are_completed() {
        let digest = format!("sha256:{}", "a".repeat(64));
        for (given, full) in [
            ("nginx", "docker.io/library/nginx:latest"),
            ("docker.io/nginx:1.27", "docker.io/library/nginx:1.27"),
            ("grafana/grafana", "docker.io/grafana/grafana:latest"),
            ("localhost:5000/a/b_c:V1", "localhost:5000/a/b_c:V1"),
            (format!("quay.io/a:1@{digest}").as_str(), format!("quay.io/a@{digest}").as_str()),
        ] {
            assert_eq!(given.parse::<ImageReference>().unwrap().to_string(), full);
        }
    }

    #[test]
    fn a_reference_cannot_change_the_url() {
        for text in ["", "Nginx", "a.io/../b", "a.io/b?c", "a.io/b:", "u@a.io/b", "https://a.io/b"]
        {
            assert!(text.parse::<ImageReference>().is_err(), "{text}");
        }
    }
}
