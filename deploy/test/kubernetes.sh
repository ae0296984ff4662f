# shellcheck shell=bash disable=SC2154 # common.sh and setup/test-deploy set the paths.
# deploy/kubernetes against a real API server and real controllers. There is no kubelet: start_pod runs each
# Pod that the controllers create as a Docker container, and Docker's DNS stands in for the headless Service.

# The Docker network of the pods. The API server listens on its gateway, .1.
pod_network=10.77.0

kubectl() { "$conda/bin/kubectl" --kubeconfig "$work/kubeconfig" --cache-dir "$work/kube-cache" "$@"; }

start_control_plane() {
    local token
    token=$(openssl rand -hex 16)
    echo "$token,admin,admin,system:masters" > "$work/kube-users"
    quietly openssl genrsa -out "$work/kube-accounts.key" 2048
    quietly docker network create --subnet "$pod_network.0/24" pods
    "$conda/bin/etcd" --data-dir /run/etcd &> "$work/etcd.log" &
    "$conda/bin/kube-apiserver" --etcd-servers http://127.0.0.1:2379 --cert-dir "$work/kube" \
        --advertise-address "$pod_network.1" --service-cluster-ip-range 10.78.0.0/24 --allow-privileged \
        --token-auth-file "$work/kube-users" --authorization-mode RBAC \
        --disable-admission-plugins TaintNodesByCondition --service-account-issuer https://kubernetes.default.svc \
        --service-account-{,signing-}key-file="$work/kube-accounts.key" &> "$work/kube-apiserver.log" &
    quietly kubectl config set-cluster test --server "https://$pod_network.1:6443" \
        --certificate-authority "$work/kube/apiserver.crt"
    quietly kubectl config set-credentials admin --token "$token"
    quietly kubectl config set-context test --cluster test --user admin --namespace novacron
    quietly kubectl config use-context test
    eventually kubectl get --raw /readyz
    "$conda/bin/kube-controller-manager" --kubeconfig "$work/kubeconfig" --leader-elect=false --secure-port 0 \
        --controllers statefulset,daemonset,disruption &> "$work/kube-controller-manager.log" &
}

# add_worker_machine NAME
add_worker_machine() {
    jq -n --arg name "$1" \
        '{apiVersion: "v1", kind: "Node", metadata: {name: $name, labels: {"novacron/role": "worker"}}}' > "$work/node.json"
    quietly kubectl create --filename "$work/node.json"
}

# pod_of NAME prints the voter pod of that name, or the worker pod for the machine of that name.
pod_of() {
    kubectl get pods -o json | jq -e --arg name "$1" '.items[] |
        .spec.nodeName = .spec.affinity.nodeAffinity[]?.nodeSelectorTerms[0].matchFields[0].values[0] // . |
        select(.metadata.name == $name or .spec.nodeName == $name)'
}

# project_volume secret|configmap NAME DIRECTORY
project_volume() {
    local key value
    mkdir -p "$3"
    kubectl get "$1" "$2" -o json |
        jq -r '.kind as $kind | .data // {} | to_entries[] | "\(.key) \(.value | if $kind == "Secret" then . else @base64 end)"' |
        while read -r key value; do base64 -d <<< "$value" > "$3/$key"; done
}

# start_pod NAME HOST_NUMBER. The environment, the mounts and the service account come from the Pod.
start_pod() {
    local dir=$work/pods/$1 ip=$pod_network.$2 kind source target
    mkdir -p "$dir"
    eventually pod_of "$1"
    pod_of "$1" | jq --arg ip "$ip" '.status.podIP = $ip' > "$dir/pod.json"
    jq -r '. as $pod | reduce .spec.containers[0].env[] as $variable ({}; . as $known |
        .[$variable.name] = if $variable.valueFrom then $pod | getpath($variable.valueFrom.fieldRef.fieldPath / ".")
            else $variable.value | gsub("\\$\\((?<name>\\w+)\\)"; $known[.name]) end) |
        to_entries[] | "\(.key)=\(.value)"' "$dir/pod.json" > "$dir/env"
    local options=(--env-file "$dir/env" --env "KUBERNETES_SERVICE_HOST=$pod_network.1" --env KUBERNETES_SERVICE_PORT=6443
        --env NOVACRON_TOKEN_RENEWAL=10)
    while read -r kind source target; do
        case $kind in
            secret | configmap) project_volume "$kind" "$source" "$dir/$kind" ;;
            account)
                mkdir -p "$dir/account"
                kubectl create token "$source" > "$dir/account/token"
                cp "$work/kube/apiserver.crt" "$dir/account/ca.crt"
                printf novacron > "$dir/account/namespace"
                ;;
        esac
        options+=(--volume "$dir/$kind:$target")
    done < <(jq -r '.spec as $pod | $pod.containers[0].volumeMounts[] | . as $mount | $pod.volumes[] |
        select(.name == $mount.name and .hostPath.type != "CharDevice") |
        if .secret then "secret \(.secret.secretName)" elif .configMap then "configmap \(.configMap.name)"
        elif .projected then "account \($pod.serviceAccountName)" else "data -" end + " " + $mount.mountPath' "$dir/pod.json")
    local service
    service=$(jq -r '.spec.subdomain // empty' "$dir/pod.json")
    [ -z "$service" ] || options+=(--network-alias={,"$1."}"$service.novacron.svc")
    quietly docker run --detach --name "$1" --network pods --ip "$ip" --stop-timeout 120 "${options[@]}" novacron
}

remove_pods() {
    quietly docker stop "$@"
    quietly docker rm "$@"
}

# may ACCOUNT VERB RESOURCE
may() { kubectl auth can-i --as "system:serviceaccount:novacron:$1" "${@:2}" || true; }

# Values of both Secrets for one voter.
published_tokens() { kubectl get secrets -o json | jq -er --arg name "$1" '[.items[].data[$name] | strings] | select(length == 2)[]'; }

node_state() { query novacron-1 .status.state node show "$1"; }

check_manifests() {
    step "kubernetes: the manifests pass a strict server-side dry run"
    start_control_plane
    # A dry run cannot create objects in a namespace that does not exist.
    quietly kubectl apply --filename deploy/kubernetes/namespace.yaml
    quietly kubectl apply --kustomize deploy/kubernetes --dry-run=server --validate=strict --warnings-as-errors
    quietly kubectl apply --kustomize deploy/kubernetes

    step "kubernetes: voters can access only the join Secrets, and workers none"
    eventually prints yes may novacron-voter patch secret/novacron-join-voter
    prints no may novacron-voter get secret/other
    prints no may novacron-voter list secrets
    prints no may novacron-voter create secrets
    prints no may novacron-worker get secret/novacron-join-voter
}

check_kubernetes() {
    check_manifests

    step "kubernetes: three voters form one cluster, with pod 0 starting last"
    start_pod novacron-2 12
    start_pod novacron-1 11
    start_pod novacron-0 10
    eventually prints "novacron-0 novacron-1 novacron-2" voters novacron-1
    local id first_tokens
    id=$(cluster_id novacron-1)
    prints ready curl -fsSk "https://$pod_network.10:7600/readyz"
    quietly docker exec novacron-0 novacron-health live

    step "kubernetes: a worker joins; applying the manifests again keeps the tokens"
    quietly kubectl apply --kustomize deploy/kubernetes
    quietly published_tokens novacron-0
    add_worker_machine w1.example
    start_pod w1.example 20
    eventually prints ready node_state w1-example
    [ ! -e "$work/pods/w1.example/account" ] || fail "a worker has credentials for the Kubernetes API"

    step "kubernetes: a worker shuts its guest down when its pod is deleted"
    quietly nova novacron-0 node set w1-example --label guest=here
    launch_guest novacron-0 web --node-label guest=here --restart never
    quietly docker stop w1.example
    logged w1.example 'shutting guests down' || fail "the guest did not run on the worker"
    logged w1.example QMP && fail "the worker's daemon did not shut the guest down itself"

    step "kubernetes: all pods restart with new addresses, and the guest boots again"
    remove_pods novacron-{0,1,2} w1.example
    start_pod novacron-0 31
    start_pod novacron-1 32
    start_pod novacron-2 30
    start_pod w1.example 40
    eventually prints "novacron-0 novacron-1 novacron-2" voters novacron-0
    prints "$id" cluster_id novacron-0
    eventually prints "$pod_network.40:7601" query novacron-0 '.members[] | select(.name == "w1-example").address' cluster status
    eventually guest_boot_id novacron-0 web
    assert_clean_shutdown novacron-0 web
    quietly nova novacron-0 stop web
    quietly nova novacron-0 delete web --yes
    quietly nova novacron-0 image delete micro --yes

    step "kubernetes: tokens are renewed, and a later worker joins while pod 0 is down"
    remove_pods novacron-0
    eventually published_tokens novacron-1
    first_tokens=$(published_tokens novacron-1)
    eventually tokens_differ novacron-1 "$first_tokens"
    add_worker_machine w2
    start_pod w2 41
    eventually prints ready node_state w2

    check_lost_volume "$id"
}

# tokens_differ VOTER OLD_TOKENS
tokens_differ() {
    local now
    now=$(published_tokens "$1") && ! grep -qFx "$2" <<< "$now"
}

# start_empty_founder HOST_NUMBER
start_empty_founder() {
    rm -rf "$work/pods/novacron-0/data"
    start_pod novacron-0 "$1"
    eventually logged novacron-0 'entrypoint: not joined yet'
    [ ! -e "$work/pods/novacron-0/data/store" ] || fail "pod 0 founded a second cluster"
}

# check_lost_volume CLUSTER_ID
check_lost_volume() {
    step "kubernetes: pod 0 with an empty volume founds no cluster while the other voters are down"
    remove_pods w2 w1.example novacron-{1,2}
    start_empty_founder 50
    remove_pods novacron-0
    start_pod novacron-1 51

    step "kubernetes: nor when the Secrets are lost too, and one voter without a quorum is running"
    quietly kubectl delete secrets --all
    quietly kubectl apply --kustomize deploy/kubernetes
    eventually logged novacron-1 'has no quorum'
    start_empty_founder 50

    step "kubernetes: it joins again once its old member is removed"
    start_pod novacron-2 52
    eventually logged novacron-0 'already a member'
    eventually nova novacron-1 cluster remove novacron-0 --force --yes
    eventually prints "novacron-0 novacron-1 novacron-2" voters novacron-0
    prints "$1" cluster_id novacron-0
}
