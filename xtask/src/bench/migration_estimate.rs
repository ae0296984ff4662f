//! The error of the predicted duration of live migrations, with and without the learned model.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use novacron_lab::Lab;
use serde_json::Value;

use super::create::text;
use super::daemon::binary;
use super::report::Report;
use crate::guest::{self, Guest};

const BOOT: Duration = Duration::from_mins(2);
/// The random data in the guest's memory, in MiB. Each amount is migrated there and back.
const FILLS: [u32; 10] = [0, 0, 16, 16, 32, 64, 64, 96, 128, 192];

pub fn measure(report: &mut Report) -> Result<()> {
    if !rustix::process::geteuid().is_root() {
        println!("estimate: skipped, because network namespaces need root");
        return Ok(());
    }
    let image = guest::path(Guest::Micro, false)?;
    let dir = tempfile::tempdir()?;
    let mut lab = Lab::create(&dir.path().join("lab"), "novacron-eta", &binary(), false)?;
    let model = migrate_and_train(&mut lab, &image);
    lab.down()?;
    let training = model?["status"]["training"].take();
    let percent = |field: &str| training["held_out"][field].as_f64().map(|share| share * 100.0);
    let (error, formula) = percent("error").zip(percent("baseline_error")).context("no error")?;
    let details = format!("{} migrations; the formula alone: {formula:.1} %", training["inputs"]);
    report.with_runs(1).at_most("migration duration error, median", error, 25.0, "%", &details);
    Ok(())
}

/// Returns the migration model, which scores each migration with a fit on the earlier ones.
fn migrate_and_train(lab: &mut Lab, image: &Path) -> Result<Value> {
    lab.form(2)?;
    let run = |line: &str| lab.run("a", &line.split(' ').collect::<Vec<_>>());
    lab.run("a", &["image", "import", text(image)?, "--name", "micro"])?;
    run("launch micro web --memory 512MiB --cpus 1")?;
    let started = Instant::now();
    while let Err(error) = run("exec web -- true") {
        if started.elapsed() > BOOT {
            return Err(error).context("the guest does not boot");
        }
        std::thread::sleep(Duration::from_millis(100));
    }
    let vm: Value = serde_json::from_str(&run("vm show web -o json")?)?;
    let nodes = if vm["status"]["placement"]["node"] == "a" { ["b", "a"] } else { ["a", "b"] };
    for fill in FILLS {
        run(&format!("exec web -- dd if=/dev/urandom of=/dev/shm/fill bs=1M count={fill}"))?;
        for node in nodes {
            run(&format!("migrate web --to {node}"))?;
        }
    }
    Ok(serde_json::from_str(&run("model train migration -o json")?)?)
}
