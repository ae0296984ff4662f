# shellcheck shell=bash disable=SC2154 # The entrypoint sets $name.
# Forms a cluster without manual steps.
#
# Each voter publishes multi-use join tokens under its own name and renews them. A token contains
# the address of the voter that issued it, so a new node tries each in turn. Tokens are exchanged through
#   NOVACRON_JOIN_DIR     a directory with the files ROLE/NODE, or
#   NOVACRON_JOIN_SECRET  the Kubernetes Secrets PREFIX-ROLE, with one key per node.

role=${NOVACRON_ROLE:-voter}

joins_automatically() { [ -n "${NOVACRON_JOIN_DIR:-}${NOVACRON_JOIN_SECRET:-}" ]; }

# secret_request ROLE [CURL OPTION...]
secret_request() {
    local account=/var/run/secrets/kubernetes.io/serviceaccount host=$KUBERNETES_SERVICE_HOST path
    [[ $host != *:* ]] || host="[$host]"
    path=namespaces/$(< "$account/namespace")/secrets/$NOVACRON_JOIN_SECRET-$1
    # The kubelet rotates the credential, so it is read each time. It stays out of the process list.
    curl --silent --show-error --fail --max-time 10 --noproxy '*' --cacert "$account/ca.crt" \
        --header @<(echo "Authorization: Bearer $(< "$account/token")") "${@:2}" \
        "https://$host:$KUBERNETES_SERVICE_PORT/api/v1/$path"
}

# read_tokens ROLE prints one token per line. It fails if it cannot tell whether there are any.
read_tokens() {
    if [ -n "${NOVACRON_JOIN_SECRET:-}" ]; then
        secret_request "$1" | jq -r '(.data // {})[] | @base64d'
        return
    fi
    [ -d "$NOVACRON_JOIN_DIR" ] || { log "$NOVACRON_JOIN_DIR is not a directory"; return 1; }
    local file
    for file in "$NOVACRON_JOIN_DIR/$1"/*; do
        [ ! -e "$file" ] || awk 1 "$file" || return
    done
}

# write_token ROLE TOKEN
write_token() {
    if [ -n "${NOVACRON_JOIN_SECRET:-}" ]; then
        TOKEN=$2 jq -nc --arg node "$name" '{data: {($node): (env.TOKEN | @base64)}}' |
            secret_request "$1" --request PATCH --header 'Content-Type: application/merge-patch+json' \
                --data-binary @- --output /dev/null
        return
    fi
    local dir=$NOVACRON_JOIN_DIR/$1
    install -d -m 700 "$dir" && echo "$2" > "$dir/.$name" && sync "$dir/.$name" &&
        mv "$dir/.$name" "$dir/$name" && sync "$dir"
}

# Keeps this voter's tokens valid and published. Runs until it is killed.
publish_tokens() {
    joins_automatically && [ "$role" = voter ] || return 0
    local renewal=${NOVACRON_TOKEN_RENEWAL:-3600} each new delay
    local -A token=() renew_at=() uses=([voter]=10 [worker]=1000)
    while :; do
        delay=$((renewal < 60 ? renewal : 60))
        for each in ${NOVACRON_PUBLISH_ROLES:-voter}; do
            if ((SECONDS >= ${renew_at[$each]:-0})); then
                new=$(novacron cluster token create --role "$each" --uses "${uses[$each]:-1}" \
                    --ttl "$((2 * renewal + 60))s" --description "published by $name") || { delay=2; continue; }
                token[$each]=$new renew_at[$each]=$((SECONDS + renewal))
            fi
            # Checked on every round, in case the Secret was deleted and created again.
            [[ $(read_tokens "$each") == *"${token[$each]}"* ]] || write_token "$each" "${token[$each]}" || delay=2
        done
        sleep "$delay"
    done
}

# True from the moment the cluster's response to a join is on disk.
has_joined() {
    [ -e "$NOVACRON_DATA_DIR/cluster/member.json" ] || [ -e "$NOVACRON_DATA_DIR/cluster/admitted.json" ]
}

# Prints the addresses behind NOVACRON_PEERS that listen on the cluster port. Fails if the name does not resolve.
listening_peers() {
    [ -n "${NOVACRON_PEERS:-}" ] || return 0
    local addresses address
    addresses=$(getent ahosts "$NOVACRON_PEERS" | awk '$2 == "STREAM" { print $1 }') || return
    for address in $addresses; do
        # shellcheck disable=SC2016 # The inner shell expands $0.
        if timeout 2 bash -c ': < "/dev/tcp/$0/7601"' "$address" 2> /dev/null; then echo "$address"; fi
    done
}

# Decides between joining and starting from the data directory as it is, which founds a cluster if it is empty.
must_join() {
    joins_automatically || return 1
    has_joined && return 1
    [ "$name" = "${NOVACRON_FOUNDER:-}" ] || return 0
    [ -d "$NOVACRON_DATA_DIR/store" ] && return 1

    # An empty founder is either new or has lost its volume. Other nodes join only with published tokens,
    # so a token, even an expired one, shows that a cluster exists. Running peers show it if the tokens are lost.
    local tokens peers
    until tokens=$(read_tokens voter) && peers=$(listening_peers); do
        log "cannot tell yet whether a cluster exists; retrying"
        pause 2
    done
    if [ -z "$tokens$peers" ]; then
        log "founding a new cluster"
        return 1
    fi
    log "the data directory is empty, but a cluster exists; joining it instead of founding another"
}

# Tries the published tokens until one is accepted, then returns the status of that daemon when it exits.
join_and_run() {
    local token status delay=1
    while :; do
        for token in $(read_tokens "$role" | shuf); do
            status=0
            run_daemon "$token" || status=$?
            has_joined && return "$status"
        done
        log "not joined yet; looking for a $role token again in $delay s"
        pause "$delay"
        delay=$((delay < 10 ? delay + 1 : 10))
    done
}
