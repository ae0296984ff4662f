# shellcheck shell=bash disable=SC2154 # common.sh and setup/test-deploy set the paths.
# Downloads the programs and the base image for setup/test-deploy into the cache. Installs nothing on the host.

# Fails only if micromamba is needed and missing.
prepare_conda_tools() {
    local packages=(actionlint==1.7.12 shellcheck==0.11.0 docker-compose==5.5.1 etcd==3.4.16
        kubernetes-client==1.34.3 kubernetes-server==1.34.3)
    [ "$(cat "$conda/packages" 2> /dev/null)" != "${packages[*]}" ] || return 0
    command -v micromamba > /dev/null || return 1
    step "installing ${packages[*]} (once; kept in the cache)"
    rm -rf "$conda"
    quietly micromamba create --yes --root-prefix "$work/mamba" --prefix "$conda" \
        --override-channels --channel conda-forge "${packages[@]}"
    echo "${packages[*]}" > "$conda/packages"
}

debian_mirror() {
    # shellcheck disable=SC2016 # These are apt's variables.
    apt-get indextargets --format '$(REPO_URI)' 'Label: Debian' 'Component: main' | sed -n 1p
}

# Prints the first requirement that this machine does not meet; fails if it meets all.
missing_for_containers() {
    local program
    [ "$(id -u)" = 0 ] || { echo root; return; }
    for program in apt-get curl debootstrap dpkg-scanpackages ip jq openssl unshare; do
        command -v "$program" > /dev/null || { echo "$program"; return; }
    done
    unshare --pid --fork --mount-proc --net true 2> /dev/null || { echo "permission to create namespaces"; return; }
    [ -e "$base_tar" ] || [ -n "$(debian_mirror)" ] || { echo "a Debian source in apt's lists"; return; }
    return 1
}

# Unpacks docker.io and the dependencies that the host lacks. Installing it would start a system-wide
# daemon and could replace the host's client.
prepare_docker() {
    command -v dockerd > /dev/null && return
    [ -d "$cache/docker" ] && return
    step "downloading docker.io (once; kept in the cache)"
    mkdir -p "$work/debs/partial"
    quietly apt-get install --yes --download-only --reinstall --no-install-recommends \
        -o Dir::Cache::archives="$work/debs" docker.io containerd runc iptables
    local deb
    rm -rf "$cache/docker.new"
    for deb in "$work"/debs/*.deb; do dpkg-deb --extract "$deb" "$cache/docker.new"; done
    # Normally a link that update-alternatives creates.
    ln -s xtables-nft-multi "$cache/docker.new/usr/sbin/iptables"
    mv "$cache/docker.new" "$cache/docker"
}

# A minimal Debian whose only apt source is a directory in the image, so that the Dockerfile's
# `apt-get install` runs unchanged without a network.
prepare_base_image() {
    [ -e "$base_tar" ] && return
    step "building a Debian $suite base image (once; kept in the cache)"
    local root=$work/base
    # The private mount namespace keeps debootstrap's mounts off the host.
    quietly unshare --mount debootstrap --variant=minbase "$suite" "$root" "$(debian_mirror)"
    rm -f "$root"/var/cache/apt/archives/*.deb
    # shellcheck disable=SC2086 # A list of words.
    quietly chroot "$root" sh -ec 'apt-get update; apt-get install -y -d --no-install-recommends "$@"' - $base_packages
    mkdir "$root/packages"
    mv "$root"/var/cache/apt/archives/*.deb "$root/packages"
    (cd "$root/packages" && dpkg-scanpackages . > Packages 2> /dev/null)
    echo 'deb [trusted=yes] file:/packages ./' > "$root/etc/apt/sources.list"
    rm -rf "$root"/var/lib/apt/lists/* "$root"/var/cache/apt/*.bin
    # As in Debian's official images.
    printf '#!/bin/sh\nexit 101\n' > "$root/usr/sbin/policy-rc.d"
    chmod 755 "$root/usr/sbin/policy-rc.d"
    printf 'force-unsafe-io\npath-exclude /usr/share/doc/*\npath-exclude /usr/share/locale/*\n' \
        > "$root/etc/dpkg/dpkg.cfg.d/container"
    rm -f "$cache"/base-*.tar
    tar -C "$root" -cf "$base_tar.new" .
    mv "$base_tar.new" "$base_tar"
    rm -rf --one-file-system "$root"
}
