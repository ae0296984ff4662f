//! The JSON documents of an OCI or Docker image: indexes, manifests and configurations.

use novacron_model::compute::vm::container::ImageReference;
use novacron_model::{Bytes, Result};
use serde::Deserialize;

use super::{Image, ImageConfig, damaged, digest_of};

/// The largest index, manifest or configuration, in bytes.
pub const DOCUMENT_MAX: u64 = 4 << 20;
/// How deeply indexes may be nested.
pub const DEPTH_MAX: usize = 4;
const LAYERS_MAX: usize = 128;
pub const IMAGE_MAX: Bytes = Bytes::gib(64);
const PLATFORM: (&str, &str) = ("linux", "amd64");

/// A configuration's bytes, and the layers from the lowest.
pub type Parts = (Vec<u8>, Vec<Descriptor>);

/// A reference to a blob.
#[derive(Debug, Clone, Deserialize)]
pub struct Descriptor {
    /// `sha256:HEX`; for a layer in a tar file, its path.
    pub digest: String,
    pub size: u64,
    pub platform: Option<Platform>,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub struct Platform {
    os: String,
    architecture: String,
    variant: Option<String>,
}

impl Platform {
    fn is_supported(&self) -> bool {
        (self.os.as_str(), self.architecture.as_str()) == PLATFORM
    }
}

pub enum Document {
    /// An index, with its entry for this platform.
    Index(Descriptor),
    Manifest {
        config: Descriptor,
        layers: Vec<Descriptor>,
    },
}

/// Parses a manifest, or an index from which it selects the entry for this platform.
pub fn parse(bytes: &[u8]) -> Result<Document> {
    #[derive(Deserialize)]
    struct Fields {
        manifests: Option<Vec<Descriptor>>,
        config: Option<Descriptor>,
        layers: Option<Vec<Descriptor>>,
    }

    let fields: Fields = serde_json::from_slice(bytes).map_err(|_| damaged("invalid manifest"))?;
    // Digests become parts of URLs and of paths in an archive.
    let mut blobs = fields.manifests.iter().chain(&fields.layers).flatten().chain(&fields.config);
    if !blobs.all(|blob| ImageReference::is_digest(&blob.digest)) {
        return Err(damaged("its manifest has a digest that is not SHA-256"));
    }

    match fields {
        Fields { manifests: Some(mut entries), .. } => {
            entries.retain(|entry| entry.platform.as_ref().is_none_or(Platform::is_supported));
            // A variant such as `v3` needs a newer CPU.
            entries.sort_by_key(|entry| {
                (
                    entry.platform.is_none(),
                    entry.platform.as_ref().map(|platform| platform.variant.clone()),
                )
            });

            let best =
                entries.first().ok_or_else(|| damaged("it has no version for linux/amd64"))?;
            if best.platform.is_none() && entries.iter().any(|other| other.digest != best.digest) {
                return Err(damaged("its index lists several images").hint("export only one"));
            }
            Ok(Document::Index(best.clone()))
        }
        Fields { config: Some(config), layers: Some(layers), .. } => {
            check_size(&layers).map(|()| Document::Manifest { config, layers })
        }
        _ => Err(damaged("its manifest has an unsupported format")),
    }
}

pub fn check_size(layers: &[Descriptor]) -> Result<()> {
    let total = layers.iter().fold(0_u64, |total, layer| total.saturating_add(layer.size));
    if layers.len() > LAYERS_MAX || total > IMAGE_MAX.0 {
        return Err(damaged(format!("it has more than {LAYERS_MAX} layers or {IMAGE_MAX}")));
    }
    Ok(())
}

pub fn verify(bytes: &[u8], digest: &str) -> Result<()> {
    if digest.strip_prefix("sha256:") == Some(digest_of(bytes).as_str()) {
        return Ok(());
    }
    Err(damaged(format!("the content of {digest} does not match its digest")))
}

/// Reads the configuration of an image that has this many layers.
pub fn parse_config(bytes: &[u8], layers: usize) -> Result<Image> {
    #[derive(Deserialize)]
    struct Fields {
        #[serde(flatten)]
        platform: Platform,
        config: Option<ImageConfig>,
        rootfs: RootFs,
    }
    #[derive(Deserialize)]
    struct RootFs {
        diff_ids: Vec<String>,
    }

    let invalid = |_| damaged("it has no valid image configuration");
    let Fields { platform, config, rootfs } = serde_json::from_slice(bytes).map_err(invalid)?;
    if !platform.is_supported() {
        return Err(damaged("it is not built for linux/amd64"));
    }

    let diff_ids = rootfs.diff_ids;
    let is_valid = diff_ids.iter().all(|id| ImageReference::is_digest(id));
    if layers == 0 || diff_ids.len() != layers || !is_valid {
        return Err(damaged("its configuration does not match its layers"));
    }

    Ok(Image { id: digest_of(bytes), config: config.unwrap_or_default(), diff_ids })
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn entry(digit: &str, platform: &Value) -> Value {
        json!({"digest": format!("sha256:{}", digit.repeat(64)), "size": 1, "platform": platform})
    }

    #[test]
    fn an_index_yields_the_baseline_amd64_image() {
        let index = json!({"manifests": [
            entry("1", &json!({"os": "unknown", "architecture": "unknown"})),
            entry("2", &json!({"os": "linux", "architecture": "arm64"})),
            entry("3", &json!({"os": "linux", "architecture": "amd64", "variant": "v3"})),
            entry("4", &json!({"os": "linux", "architecture": "amd64"})),
            entry("5", &Value::Null),
        ]});
        let Ok(Document::Index(found)) = parse(index.to_string().as_bytes()) else { panic!() };
        assert!(found.digest.ends_with('4'));
    }

    #[test]
    fn an_index_of_several_images_is_refused() {
        let is_read = |digits: [&str; 2]| {
            let index = json!({"manifests": digits.map(|digit| entry(digit, &Value::Null))});
            parse(index.to_string().as_bytes()).is_ok()
        };
        assert!(is_read(["1", "1"]), "one image with two tags");
        assert!(!is_read(["1", "2"]));
    }

    #[test]
    fn a_digest_cannot_name_a_path() {
        let blob = json!({"digest": "sha256:../../x", "size": 1});
        assert!(parse(json!({"config": blob, "layers": []}).to_string().as_bytes()).is_err());
    }
}
