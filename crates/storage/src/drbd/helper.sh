#!/bin/sh
# The kernel runs this for every DRBD resource, as `helper EVENT RESOURCE` or `helper EVENT minor-N`.
# NovaCron wrote it, and puts the previous helper back when its last copy is deleted.
root=${0%/*}
copy=$root/copies/$2
[ -d "$copy" ] || exec "$(cat "$root/previous-helper")" "$@"

case $1 in
fence-peer)
    # The agent creates the marker after the store has removed the peer from the replica set. Status 4
    # means that the peer is outdated. With any other, writes stay held until the agent resumes them.
    for _ in $(seq 50); do
        [ -e "$copy/peer-fenced" ] && exit 4
        sleep 0.1
    done
    # The agent cannot resume the writes while a blocked command has DRBD's lock, so the newest
    # helper keeps waiting for the marker.
    echo $$ > "$copy/helper-pid"
    for link in "$root"/copies/minor-*; do
        [ "$(readlink "$link")" = "$2" ] && break
    done
    while grep -q "^${link##*-}: .* s.....$" /proc/drbd && grep -qx $$ "$copy/helper-pid"; do
        [ -e "$copy/peer-fenced" ] && exit 4
        sleep 1
    done
    exit 1
    ;;
local-io-error)
    : > "$copy/failed"
    sync "$copy"
    ;;
esac
exit 0
