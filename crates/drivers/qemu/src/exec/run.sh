# Runs the command in spool directory $1. The node holds the FIFOs open; see `spool.rs`.
spool=$1
export PATH HOME="${HOME:-/root}"
exec 3>> "$spool/events" 4< "$spool/out.ack" 5< "$spool/err.ack" 6< "$spool/in.ready" \
    7< "$spool/finished" > /dev/null 2>&1

# Copies stdin to file $1, at most 64 reads at a time, and waits on descriptor $2 before reusing it.
pump() {
    while report=$(LC_ALL=C dd bs=65536 count=64 2>&1 >> "$spool/$1") || ! echo failed >&3; do
        # The report has "WHOLE+PARTIAL records in", possibly after a warning.
        report=${report%% records in*}
        if [ $((${report##*[!0-9+]})) -lt 64 ]; then
            echo "$1 closed" >&3
            return
        fi
        echo "$1 full" >&3
        read -r _ <&"$2" && true > "$spool/$1" || break
        echo "$1 reset" >&3
    done
    # The session is over, but a background process may still write.
    exec cat > /dev/null
}

feed() {
    while read -r _ <&6 && cat "$spool/in"; do echo consumed >&3; done
}

# The program runs in the foreground, because a background job would ignore SIGINT.
run() {
    set -- /bin/sh "$spool/command"
    if command -v setsid > /dev/null; then set -- setsid "$@"; fi
    "$@" 4<&- 5<&- 6<&- 7<&- > /dev/null
    echo "exit $?" >&3
}

{ read -r _ <&7; rm -rf "$spool"; } &
feed | { run 9>&1 | pump err 5 8>&-; } 8>&1 | pump out 4
wait
