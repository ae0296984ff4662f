# NovaCron with Docker Compose; see docs/start/containers.md.
#
#   docker compose up -d                     # one node
#   docker compose --profile cluster up -d   # three nodes and PostgreSQL
name: novacron

x-image: &image
  image: ${NOVACRON_IMAGE:-novacron:latest}
  # The image is built locally. Never look for its name in a public registry.
  pull_policy: never

x-node: &node
  <<: *image
  restart: unless-stopped
  # Guests get 90 seconds to shut down.
  stop_grace_period: 2m
  devices:
    # On a host without KVM, set NOVACRON_KVM_DEVICE=/dev/null; guests are then emulated.
    - ${NOVACRON_KVM_DEVICE:-/dev/kvm}
  depends_on:
    postgres: { condition: service_healthy, required: false }

x-environment: &environment
  NOVACRON_FOUNDER: node1
  NOVACRON_JOIN_DIR: /run/join
  NOVACRON_HISTORY_URL_FILE: /run/database/url
  NOVACRON_HOSTS: ${NOVACRON_HOSTS:-localhost}

services:
  node1:
    <<: *node
    build:
      context: ..
      dockerfile: deploy/Dockerfile
      target: ${NOVACRON_BUILD_TARGET:-source}
    hostname: node1
    environment:
      <<: *environment
      NOVACRON_NAME: node1
      NOVACRON_ADVERTISE: node1
    ports: ["${NOVACRON_BIND:-127.0.0.1}:7600:7600"]
    volumes: [node1:/var/lib/novacron, join:/run/join, database:/run/database:ro]

  node2:
    <<: *node
    profiles: [cluster]
    hostname: node2
    environment:
      <<: *environment
      NOVACRON_NAME: node2
      NOVACRON_ADVERTISE: node2
      NOVACRON_LISTEN: 0.0.0.0:7610
    ports: ["${NOVACRON_BIND:-127.0.0.1}:7610:7610"]
    volumes: [node2:/var/lib/novacron, join:/run/join, database:/run/database:ro]

  node3:
    <<: *node
    profiles: [cluster]
    hostname: node3
    environment:
      <<: *environment
      NOVACRON_NAME: node3
      NOVACRON_ADVERTISE: node3
      NOVACRON_LISTEN: 0.0.0.0:7620
    ports: ["${NOVACRON_BIND:-127.0.0.1}:7620:7620"]
    volumes: [node3:/var/lib/novacron, join:/run/join, database:/run/database:ro]

  # Generates the database password on the first start.
  password:
    image: &postgres-image ${NOVACRON_POSTGRES_IMAGE:-postgres:17}
    profiles: [cluster]
    network_mode: none
    entrypoint: [sh, -ec]
    command:
      - |
        cd /run/database
        umask 077
        [ -s password ] || od -An -N24 -tx1 /dev/urandom | tr -d ' \n' > password
        echo "postgres://novacron:$$(cat password)@postgres/novacron" > url
    volumes: [database:/run/database]

  # Receives a copy of the audit log, events, tasks and usage. The cluster's state is not stored here.
  postgres:
    image: *postgres-image
    profiles: [cluster]
    restart: unless-stopped
    depends_on:
      password: { condition: service_completed_successfully }
    environment:
      POSTGRES_USER: novacron
      POSTGRES_DB: novacron
      POSTGRES_PASSWORD_FILE: /run/database/password
    healthcheck:
      # Over TCP, because the temporary server that initialises the database listens only on the socket.
      test: [CMD, pg_isready, --host=127.0.0.1, --username=novacron]
      interval: 5s
      start_period: 1m
    volumes: [postgres:/var/lib/postgresql/data, database:/run/database:ro]

volumes:
  node1:
  node2:
  node3:
  join:
  database:
  postgres:
