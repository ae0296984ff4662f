//! The virtual hardware that Windows depends on, as a Linux guest sees it.

use crate::support::daemon::Daemon;

const RESTART: &str = "restart web --timeout 0s --force --yes";

fn run(daemon: &Daemon, line: &str) -> String {
    daemon.run(&line.split_whitespace().collect::<Vec<_>>())
}

fn launch(daemon: &Daemon, options: &str) {
    daemon.import_micro();
    run(daemon, &format!("launch micro web --cpus 1 --memory 256MiB {options}"));
}

#[test]
fn the_hpet_and_the_sleep_states_go_only_with_hardware_version_2() {
    let daemon = Daemon::start();
    launch(&daemon, "--preset windows --hardware-version 1");
    let list = "cd /sys/firmware/acpi/tables; echo -n $(ls | grep HPET; strings DSDT | grep -o '^_S[345]_')";
    assert_eq!(daemon.sh("web", list), "HPET _S3_ _S4_ _S5_");

    run(&daemon, "set web --hardware-version 2");
    run(&daemon, RESTART);
    assert_eq!(daemon.sh("web", list), "_S5_");
}
