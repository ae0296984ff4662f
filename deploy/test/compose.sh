# shellcheck shell=bash disable=SC2154 # common.sh and setup/test-deploy set the paths.
# deploy/compose.yaml: one node, then the cluster profile.

compose() {
    NOVACRON_KVM_DEVICE=/dev/null NOVACRON_POSTGRES_IMAGE=postgres-stand-in NOVACRON_IMAGE=novacron \
        "$conda/bin/docker-compose" --file deploy/compose.yaml --env-file /dev/null "$@"
}

build_postgres_image() {
    quietly docker build --tag postgres-stand-in --file - deploy/test << 'END'
FROM base
RUN mkdir /etc/postgresql-common && echo 'create_main_cluster = false' > /etc/postgresql-common/createcluster.conf \
    && apt-get update && DEBIAN_FRONTEND=noninteractive apt-get install -y --no-install-recommends postgresql
COPY postgres-entrypoint /
ENTRYPOINT ["/postgres-entrypoint"]
END
}

check_compose() {
    local one=novacron-node1-1 two=novacron-node2-1 id
    step "compose: without a profile, one node starts"
    quietly compose up --detach --wait
    prints node1 compose ps --services
    quietly compose down --volumes

    step "compose: the cluster profile forms a cluster of three"
    build_postgres_image
    quietly compose --profile cluster up --detach --wait
    eventually prints "node1 node2 node3" voters "$two"
    id=$(cluster_id "$two")
    prints ready curl -fsSk https://localhost:7620/readyz

    step "compose: PostgreSQL receives the history"
    quietly nova "$two" node set node2 --label guest=here
    launch_guest "$two" web --node-label guest=here
    eventually prints t docker exec novacron-postgres-1 psql -U novacron -Atc \
        "SELECT count(*) > 0 FROM history WHERE stream = 'audit' AND name = 'web'"

    step "compose: a node without a quorum shuts its guest down cleanly; new containers boot it again"
    quietly compose --profile cluster stop node1 node3
    quietly compose --profile cluster stop node2
    logged "$two" 'through QMP' || fail "the shutdown without a quorum was not exercised"
    quietly compose --profile cluster down
    quietly compose --profile cluster up --detach --wait
    prints "$id" cluster_id "$one"
    eventually guest_boot_id "$one" web
    assert_clean_shutdown "$one" web
    quietly compose --profile cluster down --volumes --timeout 0
}
