# shellcheck shell=bash
# Shuts guests down before the container stops. Deadlines are values of $SECONDS.

# QEMU names each guest's process vm-NAME.
guests_running() { pgrep '^vm-' > /dev/null; }

has_quorum() {
    timeout 5 novacron cluster status -o json 2> /dev/null |
        jq -e '.leader and 2 * ([.members[] | select(.voter and .reachable != false)] | length) > .voters' > /dev/null
}

# stop_guests_through_daemon DEADLINE. The cluster records the shutdown, so this needs a quorum.
stop_guests_through_daemon() {
    guests_running || return 0
    log "shutting guests down"
    timeout 10 novacron node stop-guests --timeout "$(($1 - SECONDS))s" --force --yes --no-wait > /dev/null ||
        return 0
    while guests_running && ((SECONDS < $1 + 5)) && has_quorum; do sleep 0.5; done
}

# qmp SOCKET COMMAND
qmp() {
    printf '{"execute":"%s"}\n' qmp_capabilities "$2" | socat -t 0.5 - "UNIX-CONNECT:$1" 2> /dev/null
}

# stop_guests_through_qmp DEADLINE. The fallback without a quorum, as when all nodes stop together.
# The daemon must have exited, because a QMP socket serves one client at a time.
stop_guests_through_qmp() {
    guests_running || return 0
    log "the daemon could not stop all guests; pressing their power buttons through QMP"
    local socket jobs=()
    for socket in "$NOVACRON_DATA_DIR"/run/*/qmp.sock; do
        power_down "$socket" "$1" &
        jobs+=($!)
    done
    wait "${jobs[@]}" || true
    # QEMU flushes its disks after `quit`.
    local limit=$((SECONDS + 5))
    while guests_running && ((SECONDS < limit)); do sleep 0.2; done
}

# power_down SOCKET DEADLINE
power_down() {
    qmp "$1" system_powerdown > /dev/null || return 0
    while ((SECONDS < $2)) && [[ $(qmp "$1" query-status) == *'"running": true'* ]]; do sleep 0.5; done
    qmp "$1" quit > /dev/null || true
}
