//! The commands that read a series file, with files as other programs save them.

use std::fmt::Write as _;
use std::path::Path;

use crate::support::daemon::Daemon;

/// 2026-03-11T00:00:00Z.
const START: u32 = 1_773_187_200;

fn simulated(dir: &Path) -> Daemon {
    let mut node = Daemon::stopped(&dir.join("data"), &["--sim", "1"]);
    node.up();
    node
}

/// A daily load in steps of five minutes, with one spike at 2026-03-13T18:40:00Z.
fn load(step: u32) -> f64 {
    let wave = 50.0 + 20.0 * (f64::from(step) * std::f64::consts::PI / 144.0).sin();
    if step == 800 { 140.25 } else { wave + f64::from(step * step % 17) / 8.0 }
}

fn save(dir: &Path, header: &str, steps: u32, row: impl Fn(u32) -> String) -> String {
    let mut text = format!("{header}\n");
    for step in 0..steps {
        writeln!(text, "{}", row(step)).unwrap();
    }
    let path = dir.join("load.csv");
    std::fs::write(&path, text).unwrap();
    path.to_str().unwrap().to_owned()
}

#[test]
fn each_command_reads_the_values_of_a_pandas_file() {
    let dir = tempfile::tempdir().unwrap();
    let node = simulated(dir.path());
    let row = |step| format!("{step},{},{:.2}", START + 300 * step, load(step));
    let file = save(dir.path(), ",timestamp,cpu", 864, row);

    let output = node.cli(&["anomaly", "detect", &file]);
    let [found, notes] = [output.stdout, output.stderr].map(|out| String::from_utf8(out).unwrap());
    assert!(found.contains("2026-03-13T18:40:00Z") && found.contains("140.25"), "{found}");
    assert!(notes.contains("864 values in column \"cpu\", 5m apart"), "{notes}");
    assert!(notes.contains("2026-03-11T00:00:00Z to 2026-03-13T23:55:00Z"), "{notes}");

    let forecast = node.json(&["forecast", "file", &file, "--horizon", "6h", "--column", "cpu"]);
    let peak = forecast["points"][71]["value"].as_f64().unwrap();
    assert!((peak - 71.0).abs() < 3.0, "{forecast}");

    let simulate = ["scaling-group", "simulate", "--series", &file, "--target", "cpu=10"];
    let [own, finer] = ["5m", "1m"].map(|resolution| {
        let result = node.json(&[&simulate[..], &["--resolution", resolution]].concat());
        assert!(result["policy"]["scale_ins"].as_u64().unwrap() > 0, "{result}");
        result["policy"]["vm_hours"].as_f64().unwrap()
    });
    assert!((380.0..440.0).contains(&own) && (finer / own - 1.0).abs() < 0.05, "{own} {finer}");
}

#[test]
fn sixty_days_of_minutes_are_read() {
    let dir = tempfile::tempdir().unwrap();
    let node = simulated(dir.path());
    let row = |minute| format!("{},{}", START + 60 * minute, load(minute / 5));
    let file = save(dir.path(), "time,value", 86_400, row);
    let forecast = node.json(&["forecast", "file", &file, "--horizon", "1h"]);
    assert_eq!(forecast["points"].as_array().unwrap().len(), 60);
}
