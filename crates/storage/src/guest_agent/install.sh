#!/bin/sh
# Installs and starts qemu-guest-agent. cloud-init runs this once, and a failure does not fail
# cloud-init. A copy of the script runs as a service until it succeeds, also after a reboot.
PATH=$PATH:/usr/local/sbin:/usr/local/bin:/usr/sbin:/sbin
name=novacron-guest-agent
script=/usr/local/sbin/$name-install
unit=/etc/systemd/system/$name-install.service
openrc_hook=/etc/local.d/$name-install.start
log=/var/log/$name-install.log
has() { command -v "$1" > /dev/null 2>&1; }

# The node reads these lines from the serial console.
report() {
    { printf '\n%s: %s\n' "$name" "$1" > /dev/ttyS0 || echo "$name: $1" > /dev/console; } 2> /dev/null
}

install_package() {
    if has apt-get; then
        export DEBIAN_FRONTEND=noninteractive
        # A reboot may have interrupted an earlier attempt.
        dpkg --configure -a
        apt-get -q update
        apt-get -qy -o DPkg::Lock::Timeout=120 install --no-install-recommends qemu-guest-agent
    elif has dnf; then dnf -y install qemu-guest-agent
    elif has yum; then yum -y install qemu-guest-agent
    elif has zypper; then zypper --non-interactive install qemu-guest-agent
    elif has apk; then apk add -U qemu-guest-agent
    elif has pacman; then pacman -Sy --noconfirm --needed qemu-guest-agent
    else
        echo "error: the guest has no supported package manager"
        return 1
    fi
}

attempt() {
    install_package < /dev/null > "$log" 2>&1 && return
    # The first error is the cause of the others.
    cause=$(grep -iE -m 1 '^(W: Failed|E: |error|curl error| *- curl error)' "$log" || tail -n 1 "$log")
    # A repeated line would only disturb a user of the console.
    [ "$cause" = "${reported-none}" ] || report "failed: $cause"
    reported=$cause
    return 1
}

# The service starts after cloud-init, so that it never holds the package manager's lock against the
# user's own scripts.
add_service() {
    mkdir -p "${script%/*}"
    cp "$0" "$script"
    chmod 755 "$script"
    if has systemctl; then
        cat > "$unit" << END
[Unit]
Description=Install qemu-guest-agent for NovaCron
After=multi-user.target cloud-final.service

[Service]
ExecStart=/bin/sh $script retry

[Install]
WantedBy=multi-user.target
END
        systemctl --quiet enable "${unit##*/}"
    elif has rc-update; then
        printf '#!/bin/sh\n%s retry < /dev/null > /dev/null 2>&1 &\n' "$script" > "$openrc_hook"
        chmod 755 "$openrc_hook"
        rc-update add local default
    fi
    sync
}

start_service() {
    if has systemctl; then
        systemctl --no-block start "${unit##*/}"
    else
        setsid "$script" retry < /dev/null > /dev/null 2>&1 &
    fi
}

remove_service() {
    [ ! -e "$unit" ] || systemctl --quiet disable "${unit##*/}"
    rm -f "$unit" "$openrc_hook" "$script"
}

# udev starts the agent only at boot, when its port appears.
start_agent() {
    if has systemctl; then
        systemctl --no-block "$1" qemu-guest-agent
    elif has rc-service; then
        rc-update add qemu-guest-agent default
        rc-service qemu-guest-agent "$1"
    fi
}

if [ "${1:-}" = retry ]; then
    pause=5
    until attempt; do
        sleep "$pause"
        pause=$((pause < 150 ? pause * 2 : 300))
    done
    report installed
elif ! has qemu-ga; then
    report installing
    add_service
    if ! attempt; then
        start_service
        exit 0
    fi
    report installed
fi
action=start
# @UNBLOCK@
start_agent "$action"
sync
remove_service
exit 0
