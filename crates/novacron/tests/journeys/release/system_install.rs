//! The install scripts without `DESTDIR`: the group, access to the socket, and complete removal.
//! They run on an overlay of this machine's root file system, in private namespaces.

use std::fs;
use std::process::Command;

use crate::support::daemon::checkout;

/// Mounts the overlay below `$MOUNTS` and runs the script `$INSIDE` in it.
const ENTER: &str = r#"
mount -t tmpfs tmpfs "$MOUNTS"
mkdir "$MOUNTS/upper" "$MOUNTS/work" "$MOUNTS/root"
root=$MOUNTS/root
mount -t overlay -o "lowerdir=/,upperdir=$MOUNTS/upper,workdir=$MOUNTS/work" overlay "$root"
mount -t proc proc "$root/proc"
mount --rbind /dev "$root/dev"
# An empty /run hides the systemd of this machine.
mount -t tmpfs tmpfs "$root/run"
mkdir "$root/run/checkout"
mount --bind "$CHECKOUT" "$root/run/checkout"
install -m 0755 "$BINARY" "$root/run/novacron"
install -m 0755 "$INSIDE" "$root/run/inside"
ip link set lo up
exec env -i PATH="$PATH" BINARY=/run/novacron chroot "$root" bash -euxo pipefail /run/inside
"#;

const INSIDE: &str = r#"
refused() { if "$@"; then exit 1; fi; }
traces() { find /etc /usr/local /var -name '*novacron*' | sort; }
gone() { for path in "$@"; do refused [ -e "$path" ]; done; }
daemon() {
    $(sed -n 's/^ExecStart=//p' /etc/systemd/system/novacron.service) >> /run/log 2>&1 &
    pid=$!
    until novacron project list > /run/ready 2>&1; do
        kill -0 "$pid" || { cat /run/log; exit 1; }
        sleep 0.1
    done
}
end() { kill "$pid"; wait "$pid"; }

# This machine may have an installation of its own.
sed -i '/^Package: novacron$/,/^$/d' /var/lib/dpkg/status
find /usr/local/share ! -type d -name '*novacron*' -delete
rm -rf /var/lib/novacron /etc/novacron /etc/systemd/system/novacron* /usr/local/bin/novacron
if getent group novacron; then groupdel novacron; fi
before=$(traces)

/run/checkout/packaging/install-system
getent group novacron
[ "$(stat -c '%G %a' /var/lib/novacron)" = 'novacron 710' ]
/run/checkout/packaging/install-system | grep 'novacron.toml (unchanged)'
useradd --no-create-home --groups novacron member
useradd --no-create-home stranger

daemon
[ "$(stat -c '%G %a' /var/lib/novacron/api.sock)" = 'novacron 660' ]
as() { user=$1; shift; setpriv --reuid "$user" --regid "$user" --init-groups env HOME=/ "$@"; }
export NOVACRON_DATA_DIR=/var/lib/novacron
as member novacron project create of-a-member
refused as stranger novacron project list
refused as member cat /var/lib/novacron/data.key
refused env PURGE=1 /run/checkout/packaging/uninstall-system
[ -e /usr/local/bin/novacron ]
end

/run/checkout/packaging/uninstall-system
gone /usr/local/bin/novacron /etc/systemd/system/novacron.service
[ -e /var/lib/novacron/store/meta ]
getent group novacron
# A new installation finds the old data.
/run/checkout/packaging/install-system
daemon
as member novacron project show of-a-member
end

env PURGE=1 /run/checkout/packaging/uninstall-system
gone /var/lib/novacron /etc/novacron /usr/local/bin/novacron
refused getent group novacron
refused grep -q novacron /etc/group
[ "$(traces)" = "$before" ]
"#;

#[test]
fn installing_grants_the_group_access_and_purging_leaves_nothing() {
    let root = rustix::process::geteuid().is_root();
    assert!(root, "this test mounts a system of its own: run it as root");
    let dir = tempfile::tempdir().unwrap();
    let (mounts, inside) = (dir.path().join("mounts"), dir.path().join("inside"));
    fs::create_dir(&mounts).unwrap();
    fs::write(&inside, INSIDE).unwrap();
    let namespaces = ["--mount", "--net", "--pid", "--fork", "--kill-child", "--mount-proc"];
    let mut system = Command::new("unshare");
    system.args(namespaces).args(["bash", "-euxo", "pipefail", "-c", ENTER]);
    system.env("MOUNTS", &mounts).env("INSIDE", &inside);
    system.env("CHECKOUT", checkout());
    system.env("BINARY", env!("CARGO_BIN_EXE_novacron"));
    let done = system.output().unwrap();
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    assert!(done.status.success(), "{}\n{}", text(&done.stdout), text(&done.stderr));
}
