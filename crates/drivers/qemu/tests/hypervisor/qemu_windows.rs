//! Checks that real QEMU accepts the KVM command line of a Windows machine.

use std::fs;
use std::os::unix::fs::PermissionsExt;

use novacron_driver::Machine;
use novacron_driver::contract::{self, Fixture};
use novacron_driver_qemu::QemuHypervisor;
use novacron_host::hardware::Accelerator;
use novacron_model::compute::vm::Preset;
use serde_json::json;

use super::monitor::Monitor;
use super::qemu::Qemu;

/// A wrapper that replaces the KVM accelerator and the `host` CPU, and keeps all other arguments.
const WITHOUT_KVM: &str = "#!/bin/bash\n\
    words=(\"${@/#host,/max,}\")\n\
    for n in \"${!words[@]}\"; do [ \"${words[n]}\" != kvm ] || words[n]=tcg; done\n\
    exec -a qemu-system-x86_64 qemu-system-x86_64 \"${words[@]}\"\n";

/// The value of an option on the command line of a live process.
fn option(pid: u32, option: &str) -> String {
    let line = fs::read(format!("/proc/{pid}/cmdline")).unwrap();
    let mut args = line.split(|byte| *byte == 0).map(String::from_utf8_lossy);
    args.find(|arg| arg == option).unwrap();
    args.next().unwrap().into_owned()
}

// Multi-threaded, so that the driver can close its QMP connection while this test blocks.
#[tokio::test(flavor = "multi_thread")]
async fn windows_guest_gets_hyper_v_enlightenments() {
    let qemu = Qemu::new();
    let program = qemu.data.join("qemu");
    fs::write(&program, WITHOUT_KVM).unwrap();
    fs::set_permissions(&program, PermissionsExt::from_mode(0o755)).unwrap();
    let mut config = qemu.config();
    (config.accelerator, config.binary) = (Some(Accelerator::Kvm), program);
    let driver = QemuHypervisor::new(config.clone()).await.unwrap();
    let machine = Machine { preset: Preset::Windows, ..qemu.machine() };
    let handle = contract::start(&driver, &machine).await;
    let cpu = option(handle.pid, "-cpu");
    assert_eq!(option(handle.pid, "-rtc"), "base=localtime");
    let flags: Vec<_> = cpu.split(',').filter(|flag| flag.starts_with("hv-")).collect();
    // Without these flags, Windows uses an emulated clock device and busy-waits.
    for wanted in ["hv-time=on", "hv-stimer=on", "hv-synic=on", "hv-relaxed=on", "hv-vpindex=on"] {
        assert!(flags.contains(&wanted), "{cpu}");
    }
    drop(driver);
    let mut monitor = Monitor::connect(&qemu, &handle);
    let path = monitor.call("query-cpus-fast", &json!({}))[0]["qom-path"].clone();
    for flag in flags {
        let (property, value) = flag.split_once('=').unwrap();
        let has = monitor.call("qom-get", &json!({"path": path, "property": property}));
        let expected = if value == "on" { json!(true) } else { json!(0x1fff) };
        assert_eq!(has, expected, "{flag}");
    }
    drop(monitor);
    contract::cleanup(&QemuHypervisor::new(config).await.unwrap(), &handle).await;
}
