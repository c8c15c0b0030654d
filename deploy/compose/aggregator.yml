# An aggregator for a run with `store`, on a machine that runs nothing else of the run. It is named
# after its host, so start one on each machine. See docs/deployment.md.
name: diloco

services:
  aggregator:
    image: diloco-coordinator
    pull_policy: never
    build:
      context: ../../build/release/packages
      dockerfile: ../../../deploy/docker/Dockerfile
      target: coordinator
    restart: unless-stopped
    network_mode: host
    read_only: true
    tmpfs: [/tmp]
    cap_drop: [ALL]
    security_opt: ["no-new-privileges:true"]
    stop_grace_period: 2m
    # Misconfigured or refused: a restart would not help.
    entrypoint: [bash, /etc/diloco-hold.sh, "2,3", diloco-coordinator]
    healthcheck:
      test: [CMD-SHELL, 'test ! -e "$${TMPDIR:-/tmp}/diloco-held"']
    command:
      - --aggregator
      - --coordinator=${DILOCO_COORDINATOR:-127.0.0.1:7600}
      - --credentials=/var/lib/diloco-coordinator/aggregator
    environment:
      DILOCO_JOIN_TOKEN: ${DILOCO_AGGREGATOR_TOKEN:-}
      DILOCO_PROXY:
      DILOCO_STORE_PROXY:
      AWS_CA_BUNDLE: ${DILOCO_STORE_CA:+/etc/diloco-store-ca.crt}
    volumes:
      - ${DILOCO_STORE_CA:-/dev/null}:/etc/diloco-store-ca.crt:ro
      - ../docker/hold.sh:/etc/diloco-hold.sh:ro
      - aggregator-credentials:/var/lib/diloco-coordinator

volumes:
  aggregator-credentials:
