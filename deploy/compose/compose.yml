# A coordinator with Prometheus and Grafana, and optionally a worker, an aggregator or a standby.
# See docs/deployment.md.
name: diloco

x-daemon: &daemon
  restart: unless-stopped
  read_only: true
  tmpfs: [/tmp]
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  stop_grace_period: 2m

x-build: &build
  context: ../../build/release/packages
  dockerfile: ../../../deploy/docker/Dockerfile

x-worker: &worker
  <<: *daemon
  # Finished or drained, misconfigured, refused, incompatible: a restart would not help.
  entrypoint: [bash, /etc/diloco-hold.sh, "0,2,3,4", diloco-worker]
  command: [run]
  healthcheck: &not-held
    test: [CMD-SHELL, 'test ! -e "$${TMPDIR:-/tmp}/diloco-held"']
  network_mode: host
  depends_on: [coordinator]
  environment:
    DILOCO_COORDINATOR: ${DILOCO_COORDINATOR:-127.0.0.1:7600}
    DILOCO_JOIN_TOKEN:
    DILOCO_PROXY:
    DILOCO_STORE_PROXY:
    AWS_CA_BUNDLE: ${DILOCO_STORE_CA:+/etc/diloco-store-ca.crt}
    DILOCO_SHARD:
    HF_TOKEN:
    HF_ENDPOINT:
    HF_HUB_DOWNLOAD_TIMEOUT:
    HTTPS_PROXY:
    https_proxy:
    NO_PROXY:
    no_proxy:
  volumes:
    - &hold ../docker/hold.sh:/etc/diloco-hold.sh:ro
    - &store-ca ${DILOCO_STORE_CA:-/dev/null}:/etc/diloco-store-ca.crt:ro
    - ${DILOCO_DATA:?the absolute path of the data directory}:/data:ro
    - worker-scratch:/var/lib/diloco-worker

x-coordinator: &coordinator
  <<: *daemon
  image: diloco-coordinator
  pull_policy: never
  build: {<<: *build, target: coordinator}
  # Damaged state and a failed disk need an operator.
  entrypoint: [bash, /etc/diloco-hold.sh, "74", diloco-coordinator]
  network_mode: host

services:
  # On the host's network the coordinator sees its workers' real addresses, and its unauthenticated
  # HTTP port stays on loopback, where Prometheus expects it.
  coordinator:
    <<: *coordinator
    command: [--config, /etc/diloco/run.yaml]
    # Passed on from your shell or from .env, for the store and for downloads from the model hub.
    environment: &coordinator-environment
      AWS_ACCESS_KEY_ID:
      AWS_SECRET_ACCESS_KEY:
      AWS_SESSION_TOKEN:
      AWS_REGION:
      AWS_ENDPOINT_URL:
      AWS_PROFILE:
      AWS_SHARED_CREDENTIALS_FILE: /etc/diloco-store-keys/credentials
      AWS_CONFIG_FILE: /etc/diloco-store-keys/config
      AWS_CA_BUNDLE: ${DILOCO_STORE_CA:+/etc/diloco-store-ca.crt}
      DILOCO_RECOVERY_KEY:
      DILOCO_PROXY:
      DILOCO_STORE_PROXY:
      HF_TOKEN:
      HF_ENDPOINT:
      HF_HUB_DOWNLOAD_TIMEOUT:
      HTTPS_PROXY:
      https_proxy:
      NO_PROXY:
      no_proxy:
      DILOCO_DAMAGE_EXIT_CODE: 74
    volumes:
      - ./run.yaml:/etc/diloco/run.yaml:ro
      - ${DILOCO_DATA:?the absolute path of the data directory}:/data:ro
      # A directory, because the mount of a single file would miss its replacement.
      - &store-keys ${DILOCO_STORE_KEYS:-./store-keys}:/etc/diloco-store-keys:ro
      - *store-ca
      - *hold
      - coordinator-state:/var/lib/diloco-coordinator
    healthcheck:
      test: [CMD-SHELL, 'status=$$(dilococtl status) && ! echo "$$status" | grep "has hung for"']
      start_period: 5m

  # For a run with `store`. Start it on a second machine, because it uses the coordinator's ports.
  standby:
    <<: *coordinator
    profiles: [standby]
    command: [--config, /etc/diloco/run.yaml, --standby]
    healthcheck: *not-held
    environment: *coordinator-environment
    volumes:
      - ./run.yaml:/etc/diloco/run.yaml:ro
      - ${DILOCO_DATA:?the absolute path of the data directory}:/data:ro
      - *store-keys
      - *store-ca
      - *hold
      - standby-state:/var/lib/diloco-coordinator

  # A machine with only an aggregator uses that file alone.
  aggregator:
    extends: {file: aggregator.yml, service: aggregator}
    profiles: [aggregator]

  worker-cpu:
    <<: *worker
    profiles: [cpu]
    image: diloco-worker-cpu
    pull_policy: never
    build: {<<: *build, target: worker-cpu}

  worker-cuda:
    <<: *worker
    profiles: [cuda]
    image: diloco-worker-cuda
    pull_policy: never
    build:
      <<: *build
      target: worker-cuda
    command: [run, --ranks, auto]
    shm_size: 8gb  # NCCL needs more than the default 64 MB.
    deploy:
      resources:
        reservations:
          devices: [{driver: nvidia, count: "${DILOCO_GPUS:-all}", capabilities: [gpu]}]

include:
  - ../grafana/compose.yml

volumes:
  aggregator-credentials:
  coordinator-state:
  standby-state:
  worker-scratch:
