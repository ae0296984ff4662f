#!/bin/sh
# Installs and starts qemu-guest-agent. A failure, such as no network, does not fail cloud-init.
PATH=$PATH:/usr/local/sbin:/usr/local/bin:/usr/sbin:/sbin
has() { command -v "$1" > /dev/null 2>&1; }

install_agent() {
    if has apt-get; then
        apt-get -q update
        DEBIAN_FRONTEND=noninteractive apt-get -qy -o DPkg::Lock::Timeout=120 \
            install --no-install-recommends qemu-guest-agent
    elif has dnf; then dnf -y install qemu-guest-agent
    elif has yum; then yum -y install qemu-guest-agent
    elif has zypper; then zypper --non-interactive install qemu-guest-agent
    elif has apk; then apk add -U qemu-guest-agent
    elif has pacman; then pacman -Sy --noconfirm --needed qemu-guest-agent
    else return 1
    fi
}

has qemu-ga || install_agent || echo "novacron: cannot install qemu-guest-agent" >&2
# udev starts the service only at boot, when the agent's port appears.
if has systemctl; then
    systemctl --no-block start qemu-guest-agent || :
elif has rc-service; then
    rc-update add qemu-guest-agent default
    rc-service qemu-guest-agent start || :
fi
