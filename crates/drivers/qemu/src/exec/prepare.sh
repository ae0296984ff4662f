# Creates a spool directory named $1 for program $2, stores the command from stdin in it, and prints
# its path. $3 replaces PATH for the search. Exits with 99 if there is no such program.
is_program() { [ -f "$1" ] && [ -x "$1" ]; }
exists() {
    case $1 in */*) is_program "$1"; return; esac
    set -f
    IFS=:
    for directory in $2; do is_program "${directory:-.}/$1" && return; done
    return 1
}
exists "$2" "${3:-$PATH}" || exit 99
command -v dd > /dev/null || exit 1
for parent in /run /dev/shm /tmp /var/tmp; do
    spool=$parent/$1
    mkdir -m 700 "$spool" || continue
    if cd "$spool" && cat > command && true > events && true > out && true > err &&
        mkfifo out.ack err.ack in.ready finished
    then
        printf %s "$spool"
        exit
    fi
    rm -rf "$spool"
done
exit 1
