//! The alert on a real md array, on the nested test host.

use novacron_lab::{RootFs, TestHost, TestHostConfig};

use crate::support::daemon::guest;
use crate::support::debs;

const SCRIPT: &str = r#"
truncate -s 16M /tmp/first /tmp/second
first=$(losetup --find --show /tmp/first)
second=$(losetup --find --show /tmp/second)
mdadm --create /dev/md0 --run --assume-clean --level 1 --raid-devices 2 "$first" "$second"
mdadm /dev/md0 --fail "$second" --remove "$second"

"$novacron" server --name a > /tmp/daemon.log 2>&1 &
until "$novacron" alert list -o json | grep '/dev/md0'; do sleep 2; done

mdadm /dev/md0 --add "$second"
until alerts=$("$novacron" alert list) && [[ $alerts != *raid-degraded* ]]; do sleep 2; done
"#;

#[test]
fn a_degraded_mirror_has_an_alert_until_it_is_rebuilt() {
    let mdadm = debs::unpacked("mdadm", &["mdadm"]);
    let mut config = TestHostConfig::new(guest("hostkernel"), RootFs::Outer);
    config.modules.extend(["loop", "raid1"].map(String::from));

    let variables = format!(
        "PATH='{mdadm}/sbin:{mdadm}/usr/sbin':$PATH novacron='{}'",
        env!("CARGO_BIN_EXE_novacron"),
        mdadm = mdadm.display(),
    );
    let output = TestHost::start(config).unwrap().run(&format!("{variables}{SCRIPT}")).unwrap();

    assert!(output.contains("is degraded; see `mdadm --detail /dev/md0`"), "{output}");
}
