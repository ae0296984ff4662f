# shellcheck shell=bash disable=SC2034,SC2154 # Variables are shared with the scripts that source this file.
# Paths and assertions for setup/test-deploy.

cache=$NOVACRON_CACHE/deploy
conda=$cache/conda
# The Debian release of the Dockerfile's default base image.
suite=$(sed -n 's/^ARG BASE_IMAGE=debian:\([a-z]*\).*/\1/p' deploy/Dockerfile)
base_packages="$(sed -n 's/^ARG PACKAGES="\(.*\)"/\1/p' deploy/Dockerfile) postgresql"
base_tar=$cache/base-$suite-$(sha256sum <<< "$base_packages" | cut -c1-12).tar

wanted() { [[ " $parts " == *" $1 "* ]]; }

step() { printf '[%3d s] %s\n' "$SECONDS" "$*"; }

fail() {
    echo "FAILED: $*" >&2
    exit 1
}

# quietly COMMAND... shows the command's output only if it fails.
quietly() {
    "$@" > "$work/output" 2>&1 && return
    tail -40 "$work/output" >&2
    fail "$*"
}

# eventually COMMAND... retries for two minutes.
eventually() {
    local deadline=$((SECONDS + 120))
    until "$@" > "$work/output" 2>&1; do
        if ((SECONDS > deadline)); then
            tail -20 "$work/output" >&2
            fail "timed out: $*"
        fi
        sleep 1
    done
}

# prints EXPECTED COMMAND...
prints() {
    local actual
    actual=$("${@:2}") || return
    [ "$actual" = "$1" ] && return
    echo "expected \"$1\", got \"$actual\" from: ${*:2}" >&2
    return 1
}

# nova CONTAINER ARGUMENT...
nova() { timeout 150 docker exec "$1" novacron "${@:2}"; }

# query CONTAINER JQ_FILTER ARGUMENT...
query() { nova "$1" "${@:3}" -o json | jq -r "$2"; }

# logged CONTAINER TEXT
logged() { [[ $(docker logs "$1" 2>&1) == *"$2"* ]]; }

healthy() { prints healthy docker inspect --format '{{.State.Health.Status}}' "$1"; }

cluster_id() { query "$1" .id cluster status; }

voters() { query "$1" '[.members[] | select(.voter and .reachable) | .name] | sort | join(" ")' cluster status; }

# launch_guest CONTAINER VM [OPTION...]
launch_guest() {
    quietly docker cp "$NOVACRON_GUEST_MICRO" "$1:/tmp/guest"
    quietly nova "$1" image import /tmp/guest --name micro
    quietly nova "$1" launch micro "$2" --memory 256MiB --timeout 2m "${@:3}"
    eventually nova "$1" exec "$2" -- true
}

# guest_boot_id CONTAINER VM
guest_boot_id() { nova "$1" exec "$2" -- cat /proc/sys/kernel/random/boot_id; }

# assert_clean_shutdown CONTAINER VM. The serial log is kept across starts.
assert_clean_shutdown() {
    [[ $(nova "$1" logs "$2" | tr -d '\0') == *'Power down'* ]] || fail "the guest did not shut down cleanly"
}
