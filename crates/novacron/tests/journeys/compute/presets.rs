//! The hardware of each OS preset, as reported by the running QEMU.

use crate::compute::hardware::{BOOT_MESSAGE, bootable_iso};
use crate::support::daemon::{Daemon, run_on_host};
use crate::support::qmp::Qmp;

/// A time zone `ZONE_SECONDS` ahead of UTC.
const ZONE: &str = "NCT-5:30";
const ZONE_SECONDS: i64 = 19_800;

/// Seconds by which the VM's RTC is ahead of the host's UTC time.
fn clock_ahead(qmp: &mut Qmp) -> i64 {
    let rtc = qmp.property("/machine", "rtc-time");
    let part = |name: &str| rtc[name].as_i64().unwrap();
    let text = format!(
        "{}-{:02}-{:02} {:02}:{:02}:{:02}",
        part("tm_year") + 1900,
        part("tm_mon") + 1,
        part("tm_mday"),
        part("tm_hour"),
        part("tm_min"),
        part("tm_sec")
    );
    let seconds = |args: &[&str]| run_on_host("date", args).trim().parse::<i64>().unwrap();
    seconds(&["-u", "-d", &text, "+%s"]) - seconds(&["-u", "+%s"])
}

#[test]
fn the_windows_preset_uses_emulated_devices_and_the_linux_preset_uses_virtio() {
    let dir = tempfile::tempdir().unwrap();
    let mut daemon = Daemon::stopped(&dir.path().join("data"), &[]).env("TZ", ZONE);
    daemon.up();
    let iso = bootable_iso(&daemon);
    for preset in ["windows", "linux"] {
        let create = ["vm", "create", preset, "--preset", preset, "--disk", "1GiB", "--cpus", "1"];
        let cd = ["--memory", "256MiB", "--iso", iso.to_str().unwrap()];
        daemon.run(&[&create[..], &cd].concat());
        daemon.run(&["start", preset]);
        daemon.wait_for_serial(preset, BOOT_MESSAGE, 1);
    }
    let vms = ["windows", "linux"].map(|preset| daemon.vm(preset));
    daemon.kill();
    let [mut windows, mut linux] = vms.each_ref().map(|vm| Qmp::of(&daemon, vm));

    let assert_devices = |qmp: &mut Qmp, present: &[&str], absent: &[&str]| {
        let tree = qmp.monitor("info qtree");
        let dev = |name: &&&str| tree.contains(&format!("dev: {name},"));
        let missing: Vec<_> = present.iter().filter(|name| !dev(name)).collect();
        let unexpected: Vec<_> = absent.iter().filter(dev).collect();
        assert!(missing.is_empty() && unexpected.is_empty(), "{missing:?} {unexpected:?}: {tree}");
    };
    let (emulated, virtio) = (["ide-hd", "e1000e"], ["virtio-blk-pci", "virtio-net-pci"]);
    assert_devices(&mut windows, &[&emulated[..], &["ide-cd"]].concat(), &virtio);
    assert_devices(&mut linux, &[&virtio[..], &["ide-cd"]].concat(), &emulated);
    for (qmp, zone) in [(&mut windows, ZONE_SECONDS), (&mut linux, 0)] {
        assert!(qmp.monitor("info usb").contains("QEMU USB Tablet"));
        let mice = qmp.call("query-mice", &serde_json::json!({}));
        assert!(mice.as_array().unwrap().iter().any(|mouse| mouse["absolute"] == true), "{mice}");
        let ahead = clock_ahead(qmp);
        assert!((ahead - zone).abs() < 900, "{ahead} s ahead, not {zone}");
    }
    drop((windows, linux));
    daemon.up();
}
