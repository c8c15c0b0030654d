# A coordinator on an on-demand VM, whose disk holds the run in ~/run. See docs/deployment.md.
# Launch it from a directory with run.yaml, and with the release's tarball as diloco.tar.gz.
name: diloco-coordinator

resources:
  # These suit 1 B parameters at eight sites. `dilococtl plan` estimates them for your run.
  cpus: 4+
  memory: 32+
  disk_size: 320
  ports: 7600

# Add any local text or model that the run file names. For a gated one, pass --secret HF_TOKEN.
file_mounts:
  ~/diloco.tar.gz: diloco.tar.gz
  ~/run/run.yaml: run.yaml

envs:
  DILOCO_FLAGS: ""  # --accept applies an edited run file.

setup: |
  set -e
  mkdir -p ~/diloco
  tar -xf ~/diloco.tar.gz -C ~/diloco --strip-components=1

# SkyPilot restarts only managed jobs, and those lose their disk. A bad run file (2) and damaged
# state (74) need an operator.
run: |
  export DILOCO_DAMAGE_EXIT_CODE=74
  until ~/diloco/bin/diloco-coordinator --config ~/run/run.yaml $DILOCO_FLAGS; do
    status=$?
    case $status in 2 | 74) exit $status ;; esac
    sleep 10
  done
