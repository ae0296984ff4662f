# shellcheck shell=bash disable=SC2154 # setup/test-deploy sets $work.
# One container: the probes, the settings, and what happens to a guest when the daemon or the container restarts.

check_image() {
    step "image: an invalid setting stops the container with an error"
    echo 'no_such_key = 1' > "$work/novacron.toml"
    local settings=(--volume "$work/novacron.toml:/etc/novacron/novacron.toml:ro")
    timeout 60 docker run --rm "${settings[@]}" novacron &> "$work/output" && fail "an invalid setting was accepted"
    grep -q no_such_key "$work/output" || fail "the error does not name the setting"

    step "image: the container becomes healthy and serves its API on the published port"
    printf '[api]\npublic_url = "https://file.test"\n' > "$work/novacron.toml"
    quietly docker run --detach --name single --stop-timeout 120 --publish 127.0.0.1:7600:7600 \
        --env NOVACRON_HOSTS=a.test,b.test "${settings[@]}" novacron
    eventually healthy single
    local host
    for host in localhost file.test b.test; do
        prints ready curl -fsSk --header "Host: $host" https://127.0.0.1:7600/readyz
    done

    step "image: a guest boots; UEFI firmware and a TPM are available"
    launch_guest single web
    quietly nova single launch micro uefi --memory 256MiB --firmware uefi-secure --tpm true --timeout 2m
    quietly nova single stop uefi --force --timeout 1s
    quietly nova single delete uefi --yes

    step "image: the guest survives a crash of the daemon"
    local boot
    boot=$(guest_boot_id single web)
    quietly docker exec single kill -KILL "$(docker exec single pgrep -f '^novacron server')"
    eventually logged single 'restarting it'
    eventually prints "$boot" guest_boot_id single web

    step "image: a stop shuts the guest down cleanly, and a start boots it again"
    quietly docker stop single
    prints 0 docker inspect --format '{{.State.ExitCode}}' single
    logged single QMP && fail "the daemon did not shut the guest down itself"
    quietly docker start single
    eventually guest_boot_id single web
    [ "$(guest_boot_id single web)" != "$boot" ] || fail "the guest did not boot again"
    assert_clean_shutdown single web

    step "image: after the container is killed, the guest boots again"
    quietly docker kill single
    quietly docker start single
    eventually guest_boot_id single web
    quietly docker rm --force --volumes single
}
