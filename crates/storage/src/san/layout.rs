//! The logical volumes of a pool, as `pvs --segments` reports them, and the meaning of their tags.
//!
//! A logical volume is named `v_VOLUME_RANDOM`. It is *partial* while it is being filled, and then
//! gets the tag `ready`, which one logical volume per volume may have. A deletion tags it `deleted`.
//!
//! | Tag | Meaning |
//! |---|---|
//! | `holder=NODE:BOOT` | That node may map it and use it. |
//! | `evicted=NODE:BOOT` | That node may still map it, but must not use it. |
//! | `claim=VM.EPOCH`, `incoming=TASK` | See [`crate::Claim`] and [`crate::DirPool::prepare_incoming`]. |
//! | `record.N=BASE64` | A part of [the volume's record](crate::DirPool::write_record). |

use std::collections::BTreeMap;
use std::fmt;
use std::ops::Range;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use novacron_model::{Bytes, Error, Result};
use uuid::Uuid;

use crate::Usage;

pub(super) const READY: &str = "ready";
pub(super) const DELETED: &str = "deleted";
pub(super) const HOLDER: &str = "holder=";
pub(super) const EVICTED: &str = "evicted=";
pub(super) const CLAIM: &str = "claim=";
pub(super) const INCOMING: &str = "incoming=";
pub(super) const RECORD: &str = "record.";

/// The columns that [`Layout::parse`] reads, in bytes and separated by `|`.
pub(super) const COLUMNS: &str = "vg_name,pv_count,pe_start,vg_extent_size,pvseg_start,pvseg_size,\
                                  segtype,lv_name,lv_uuid,seg_start_pe,lv_tags";
/// LVM allows 1,024 characters in a tag.
const RECORD_PART_BYTES: usize = 720;

/// One boot of one node. No mapping outlives it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Holder {
    pub node: String,
    pub boot_id: String,
}

impl fmt::Display for Holder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.node, self.boot_id)
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct LogicalVolume {
    pub name: String,
    /// LVM's own identifier, without hyphens.
    pub id: String,
    pub volume: Uuid,
    pub tags: Vec<String>,
    /// The byte ranges of the LUN, in the volume's order.
    pub segments: Vec<Range<u64>>,
}

impl LogicalVolume {
    pub fn size(&self) -> Bytes {
        Bytes(self.segments.iter().map(|segment| segment.end - segment.start).sum())
    }

    pub fn has(&self, tag: &str) -> bool {
        self.tags.iter().any(|own| own == tag)
    }

    pub fn is_ready(&self) -> bool {
        self.has(READY) && !self.has(DELETED)
    }

    /// Whether the logical volume is ready, and that node is one of its holders.
    pub fn is_usable_by(&self, node: &Holder) -> bool {
        self.is_ready() && self.nodes(HOLDER).contains(node)
    }

    /// The whole tags that start with `prefix`.
    pub fn tags_with(&self, prefix: &str) -> Vec<String> {
        self.tags.iter().filter(|tag| tag.starts_with(prefix)).cloned().collect()
    }

    /// The rest of the first tag that starts with `prefix`.
    pub fn value(&self, prefix: &str) -> Option<&str> {
        self.tags.iter().find_map(|tag| tag.strip_prefix(prefix))
    }

    /// The nodes in the tags that start with [`HOLDER`] or [`EVICTED`].
    pub fn nodes(&self, prefix: &str) -> Vec<Holder> {
        let parse = |tag: &String| {
            let (node, boot_id) = tag.strip_prefix(prefix)?.split_once(':')?;
            Some(Holder { node: node.to_owned(), boot_id: boot_id.to_owned() })
        };
        self.tags.iter().filter_map(parse).collect()
    }

    /// Joins the parts of the volume's record, up to the first that is missing or unreadable.
    pub fn record(&self) -> Option<String> {
        let decode_part = |index: usize| {
            let encoded = self.value(&format!("{RECORD}{index}="))?;
            URL_SAFE_NO_PAD.decode(encoded).ok()
        };

        let bytes: Vec<u8> = (0..).map_while(decode_part).flatten().collect();
        String::from_utf8(bytes).ok().filter(|text| !text.is_empty())
    }
}

pub(super) fn record_tags(text: &str) -> Vec<String> {
    let parts = text.as_bytes().chunks(RECORD_PART_BYTES).enumerate();
    parts.map(|(index, part)| format!("{RECORD}{index}={}", URL_SAFE_NO_PAD.encode(part))).collect()
}

/// A name that no earlier logical volume has had.
pub(super) fn new_name(volume: Uuid) -> String {
    format!("v_{}_{:08x}", volume.simple(), Uuid::now_v7().as_u128() & 0xffff_ffff)
}

/// The volume's UID in the name of a logical volume; `None` if NovaCron did not create it.
pub(super) fn volume_of(name: &str) -> Option<Uuid> {
    let (volume, _random) = name.strip_prefix("v_")?.split_once('_')?;
    volume.parse().ok()
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Layout {
    /// Excludes logical volumes that NovaCron did not create.
    pub volumes: Vec<LogicalVolume>,
    pub extent: Bytes,
    /// The part of the LUN that has extents.
    pub data: Range<u64>,
    pub free: Bytes,
}

impl Layout {
    /// Parses the output of `pvs --segments`, which has one row for each segment of the LUN. Fails
    /// unless it describes a volume group named `group` on exactly one device.
    pub fn parse(report: &str, group: &str) -> Result<Self> {
        let mut layout = Self::default();

        // The rows need not be in a volume's order, so its segments are keyed by their start in it.
        let mut volumes: BTreeMap<&str, (LogicalVolume, BTreeMap<u64, Range<u64>>)> =
            BTreeMap::new();
        for line in report.lines().map(str::trim).filter(|line| !line.is_empty()) {
            let row = Row::parse(line, group)?;
            layout.extent = Bytes(row.extent);
            layout.data = row.data_start..layout.data.end.max(row.range.end);
            if row.kind == "free" {
                layout.free.0 += row.range.end - row.range.start;
            }

            // Skip free segments, and logical volumes that NovaCron did not create.
            let Some(volume) = volume_of(row.name) else { continue };

            // Nodes build their own device-mapper tables, and only linear ones.
            if row.kind != "linear" {
                let message = format!("{group}/{} is not a linear volume", row.name);
                return Err(Error::unavailable(message));
            }

            let new_volume = || LogicalVolume {
                name: row.name.to_owned(),
                id: row.id.replace('-', ""),
                volume,
                tags: row.tags.split_terminator(',').map(str::to_owned).collect(),
                segments: Vec::new(),
            };
            let (_, segments) =
                volumes.entry(row.name).or_insert_with(|| (new_volume(), BTreeMap::new()));
            segments.insert(row.logical_start, row.range);
        }

        // An empty report must not pass for a pool without volumes.
        if layout.data.is_empty() {
            return Err(not_ours(group));
        }

        for (mut volume, segments) in volumes.into_values() {
            volume.segments = segments.into_values().collect();
            layout.volumes.push(volume);
        }
        Ok(layout)
    }

    pub fn usage(&self) -> Usage {
        Usage { total: Bytes(self.data.end - self.data.start), free: self.free }
    }

    pub fn ready(&self, volume: Uuid) -> Option<&LogicalVolume> {
        self.volumes.iter().find(|found| found.volume == volume && found.is_ready())
    }

    pub fn with_id(&self, id: &str) -> Option<&LogicalVolume> {
        self.volumes.iter().find(|found| found.id == id)
    }
}

fn not_ours(group: &str) -> Error {
    Error::unavailable(format!("the device does not hold the volume group {group}"))
}

/// One segment of the LUN.
struct Row<'a> {
    /// The offset of the LUN's first extent, in bytes.
    data_start: u64,
    extent: u64,
    /// The segment's bytes on the LUN.
    range: Range<u64>,
    kind: &'a str,
    name: &'a str,
    id: &'a str,
    /// The segment's start in its logical volume, in extents.
    logical_start: u64,
    tags: &'a str,
}

impl<'a> Row<'a> {
    /// Parses one line with the [`COLUMNS`], which must belong to the volume group `group`.
    fn parse(line: &'a str, group: &str) -> Result<Self> {
        let unreadable =
            || Error::internal(format!("the output of `pvs` is not understood: {line}"));
        let number = |text: &str| text.parse::<u64>().map_err(|_| unreadable());

        let fields: Vec<&str> = line.split('|').collect();
        let [vg_name, pv_count, start, extent, first, count, kind, name, id, logical, tags] =
            fields[..]
        else {
            return Err(unreadable());
        };

        if vg_name != group {
            return Err(not_ours(group));
        }
        // Mappings can refer only to the pool's one LUN.
        if pv_count != "1" {
            return Err(Error::unavailable(format!(
                "the volume group {group} has several devices"
            )));
        }

        // `start` and `extent` are in bytes. `first`, `count` and `logical` are in extents.
        let data_start = number(start)?;
        let extent = number(extent)?;
        let offset = data_start + number(first)? * extent;
        let range = offset..offset + number(count)? * extent;

        // A free segment belongs to no logical volume.
        let logical_start = if name.is_empty() { 0 } else { number(logical)? };
        Ok(Self { data_start, extent, range, kind, name, id, logical_start, tags })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NAME: &str = "v_00000000000000000000000000000007_0000abcd";

    #[test]
    fn segments_follow_the_volumes_order_and_foreign_volumes_are_not_free() {
        let report = format!(
            "  g|1|1000|10|0|2|linear|{NAME}|ab-cd|3|holder=a:1,ready
               g|1|1000|10|2|1|linear|operators|ef|0|
               g|1|1000|10|3|3|linear|{NAME}|ab-cd|0|holder=a:1,ready
               g|1|1000|10|6|4|free|||0|"
        );
        let layout = Layout::parse(&report, "g").unwrap();
        assert_eq!(layout.usage(), Usage { total: Bytes(100), free: Bytes(40) });
        assert_eq!(layout.volumes.len(), 1);
        let volume = layout.ready(Uuid::from_u128(7)).unwrap();
        assert_eq!(volume.segments, [1030..1060, 1000..1020]);
        assert_eq!(volume.nodes(HOLDER), [Holder { node: "a".into(), boot_id: "1".into() }]);
        assert_eq!(layout.with_id("abcd"), Some(volume));
    }

    #[test]
    fn an_empty_or_foreign_report_is_no_empty_pool() {
        for report in ["", "other|1|1000|10|0|4|free|||0|", "g|2|1000|10|0|4|free|||0|", "g|1"] {
            assert!(Layout::parse(report, "g").is_err(), "{report}");
        }
    }

    #[test]
    fn a_long_record_is_split_into_tags() {
        let text = "{\"é\": \"|,\"}".repeat(900);
        let mut tags = record_tags(&text);
        tags.sort();
        assert!(tags.iter().all(|tag| tag.len() <= 1024));
        let report = format!("g|1|0|1|0|1|linear|{NAME}|id|0|{}", tags.join(","));
        assert_eq!(Layout::parse(&report, "g").unwrap().volumes[0].record(), Some(text));
    }
}
