//! The parser against the reports of real disks, in the data set `smartctl`.

use std::fs;
use std::path::PathBuf;

use serde_json::Value;

use super::parse;

fn data_set() -> PathBuf {
    let data = std::env::var_os("NOVACRON_DATA").unwrap();
    std::env::split_paths(&data).map(|root| root.join("smartctl")).find(|set| set.is_dir()).unwrap()
}

#[test]
#[ignore = "needs the public data in NOVACRON_DATA"]
fn real_disks_report_their_health_wear_and_errors() {
    let mut disks = Vec::new();
    for entry in fs::read_dir(data_set().join("testdata")).unwrap() {
        let path = entry.unwrap().path();
        let report: Value = serde_json::from_slice(&fs::read(&path).unwrap()).unwrap();
        let disk = parse(path.to_str().unwrap(), &report).unwrap();

        let is_ssd = report["rotation_rate"] == 0 || report["device"]["protocol"] == "NVMe";
        assert_eq!(disk.wear_percent.is_some(), is_ssd, "{disk:?}");
        assert!(disk.model.is_some() && disk.temperature_celsius.is_some(), "{disk:?}");
        // The backup of that disk's volatile memory has failed.
        assert_ne!(disk.is_healthy, disk.device.contains("MZWLL3T2HAJQ"), "{disk:?}");
        disks.push(disk);
    }

    for (name, wear, errors) in [
        ("ST373453LC_26", None, Some(260)),
        ("ST3500418AS_12", None, Some(304)),
        ("SSDPE2KX010T8", Some(73), Some(0)),
        ("00003_21", Some(9), Some(0)),
        ("SKC400S371T", Some(26), Some(1)),
        ("SA400M8120G", Some(2), None),
        ("TS32GMTS400", Some(4), Some(0)),
    ] {
        let disk = disks.iter().find(|disk| disk.device.contains(name)).unwrap();
        assert_eq!((disk.wear_percent, disk.media_errors), (wear, errors), "{name}");
    }
}
