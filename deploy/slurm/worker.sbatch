#!/bin/bash
# Runs one worker for each array task. Submit it from the data directory, with a pool token:
#
#   DILOCO_JOIN_TOKEN=... sbatch --array=0-7 --gpus=1 --cpus-per-task=8 worker.sbatch \
#     [flags of diloco-worker run]
#
# A job is one island. A task that is alone on its node uses all of the job's GPUs there, unless the
# device has an index. On several nodes, that needs --gres, --gpus-per-node or --gpus-per-task.
# Otherwise, and always for a Python script, each task is one rank:
#
#   DILOCO_JOIN_TOKEN=... sbatch --nodes=2 --ntasks-per-node=8 --gpus-per-node=8 \
#     --cpus-per-task=8 worker.sbatch
#
# If the first argument is a Python script, each task runs that as a rank (docs/python.md).
# For a run of the trainer transformers, export DILOCO_TRAINER=transformers (docs/transformers.md).
#
# The worker drains on pre-emption and before the time limit, and the job returns to the queue.
# With --idle-timeout, it also waits in the queue while the run is paused or lacks workers.
# Where compute nodes reach the internet only through an HTTP proxy, also export DILOCO_PROXY.
# Where they reach only a login node, export DILOCO_SSH_TUNNEL=LOGIN and DILOCO_COORDINATOR.
# A gated text needs HF_TOKEN. The tunnel does not reach the hub.
#SBATCH --job-name=diloco
#SBATCH --requeue
#SBATCH --open-mode=append
#SBATCH --signal=B:USR1@120
set -u

readonly TEMPORARY_FAILURE=75
readonly IDLE_PERIOD=${DILOCO_IDLE_PERIOD:-120}
readonly MAX_RETRIES=${DILOCO_MAX_RETRIES:-5}
if [[ ! $MAX_RETRIES =~ ^(0|[1-9][0-9]*)$ ]]; then
  echo "worker.sbatch: DILOCO_MAX_RETRIES must be a whole number, such as 5" >&2
  exit 2
fi
if [[ ! $IDLE_PERIOD =~ ^[1-9][0-9]*$ ]]; then
  echo "worker.sbatch: DILOCO_IDLE_PERIOD must be a number of minutes, such as 120" >&2
  exit 2
fi
case ${DILOCO_TRAINER:-built-in} in
  built-in) program=(diloco-worker run) ;;
  transformers) program=(python -m diloco.train) ;;
  *)
    echo "worker.sbatch: DILOCO_TRAINER must be built-in or transformers" >&2
    exit 2
    ;;
esac
if [[ -n ${DILOCO_SSH_TUNNEL:-} && ! ${DILOCO_COORDINATOR:-} =~ .:[0-9]+$ ]]; then
  echo "worker.sbatch: DILOCO_SSH_TUNNEL needs DILOCO_COORDINATOR=HOST:PORT" >&2
  exit 2
fi

# One task of an array has the array's own number as its SLURM_JOB_ID, which would address them all.
job=$SLURM_JOB_ID
[[ -z ${SLURM_ARRAY_JOB_ID:-} ]] || job=${SLURM_ARRAY_JOB_ID}_$SLURM_ARRAY_TASK_ID

# A job can have any name, but a worker cannot. The checksum keeps shortened names distinct.
worker_name() {
  local LC_ALL=C
  local name=${SLURM_JOB_NAME,,} suffix=-${SLURM_ARRAY_TASK_ID:-0} checksum
  if [[ ! $name$suffix =~ ^[a-z0-9][a-z0-9._-]{0,62}$ ]]; then
    checksum=$(cksum <<<"$SLURM_JOB_NAME")
    name=$(printf %s "$name" | tr -cs a-z0-9 -)
    name=${name#-}
    name=${name:0:24}
    printf -v name %s%08x "${name:+${name%-}-}" "${checksum%% *}"
  fi
  echo "$name$suffix"
}

# The job may continue on another node, so its name and scratch directory do not depend on the host.
DILOCO_NAME=$(worker_name)
export DILOCO_NAME
export DILOCO_SCRATCH=${DILOCO_SCRATCH_ROOT:-$PWD/scratch}/$DILOCO_NAME
export DILOCO_DEVICE=${DILOCO_DEVICE:-cuda}

failures=$DILOCO_SCRATCH.failures-$job
identity_stamp() { stat -c '%i %y' "$DILOCO_SCRATCH/identity.json" 2>/dev/null; }
identity_before=$(identity_stamp)

# The worker creates this file if it leaves because of idle_timeout.
export DILOCO_IDLE_FILE=$DILOCO_SCRATCH.idle-$job
# Python exits with 1 after any exception, so the package creates this file if the cause may pass.
export DILOCO_RETRY_FILE=$DILOCO_SCRATCH.retry-$job
rm -f "$DILOCO_IDLE_FILE" "$DILOCO_RETRY_FILE"

nodes=${SLURM_JOB_NUM_NODES:-1}
tasks=${SLURM_NTASKS:-$((nodes * ${SLURM_NTASKS_PER_NODE:-1}))}
if ((tasks > 1)); then
  export DILOCO_LAUNCHER=slurm
  # A node's name in Slurm need not be known to DNS. Rank 0 runs beside this script.
  if [[ $(scontrol show node "$SLURMD_NODENAME") =~ NodeAddr=([^[:space:]]+) ]]; then
    export MASTER_ADDR=${BASH_REMATCH[1]}
  fi
fi

# With --cpus-per-task, a task gets exactly that many CPUs, and srun starts as many tasks as fit
# unless it also has --ntasks.
shape=()
if ((tasks == 1)); then
  shape=(--ntasks=1 --cpus-per-task="$SLURM_CPUS_ON_NODE")
elif [[ -n ${SLURM_CPUS_PER_TASK:-} ]]; then
  shape=(--ntasks="$tasks" --cpus-per-task="$SLURM_CPUS_PER_TASK")
elif ((tasks > nodes)); then
  # The tasks of a node share all the job's CPUs there, and each would start a thread for every one.
  export OMP_NUM_THREADS=${OMP_NUM_THREADS:-$(((SLURM_CPUS_ON_NODE * nodes + tasks - 1) / tasks))}
fi

# Succeeds if a task with these arguments should start a rank for each GPU of its node.
takes_all_gpus() {
  local device=$DILOCO_DEVICE flag='.* --device[= ]([^ ]+)'
  [[ ! " $*" =~ $flag ]] || device=${BASH_REMATCH[1]}
  ((tasks <= nodes)) && [[ $device != *:* ]] || return
  # The nodes must start equally many ranks, but --gpus may be spread unevenly.
  ((nodes == 1)) || [[ -n ${SLURM_GPUS_PER_NODE:-}${SLURM_GPUS_PER_TASK:-} ]] ||
    [[ -n ${SLURM_GPUS_ON_NODE:-} && -z ${SLURM_GPUS:-} ]] # --gres counts per node.
}

takes_all_gpus "$@" && program+=(--ranks auto) # A later --ranks overrides it.
if [[ ${1:-} == *.py ]]; then
  export MASTER_ADDR=${MASTER_ADDR:-$SLURMD_NODENAME} WORLD_SIZE=$tasks
  export MASTER_PORT=${MASTER_PORT:-$((20000 + SLURM_JOB_ID % 10000))}
  # shellcheck disable=SC2016 # Each task expands its own numbers.
  program=(bash -c 'RANK=$SLURM_PROCID LOCAL_RANK=$SLURM_LOCALID exec python "$@"' python)
fi

# Jobs that share a node start their search at different ports.
unused_port() {
  local port=$((10000 + SLURM_JOB_ID % 10000))
  while grep -qsE "^ *[0-9]+: [0-9A-F]+:$(printf %04X "$port") " /proc/net/tcp{,6}; do
    port=$((port + 1))
  done
  echo "$port"
}

# Forwards the local port $1 to the coordinator, and reconnects whenever ssh ends.
keep_tunnel() {
  trap '' TERM USR1 # ssh inherits this. A draining worker still needs the tunnel.
  local pause=1
  while :; do
    SECONDS=0
    ssh -nN -o BatchMode=yes -o ExitOnForwardFailure=yes -o ConnectTimeout=20 \
      -o ServerAliveInterval=10 -o ControlPath=none \
      -L "127.0.0.1:$1:$DILOCO_COORDINATOR" -- "$DILOCO_SSH_TUNNEL"
    # Login nodes ban clients that fail often, so the pause grows until a tunnel has lasted.
    pause=$((SECONDS >= 60 ? 2 : pause < 64 ? 2 * pause : 64))
    echo "worker.sbatch: no SSH tunnel through $DILOCO_SSH_TUNNEL; retrying in $pause s" >&2
    sleep "$pause"
  done
}

# Only rank 0 talks to the coordinator, and it runs beside this script.
if [[ -n ${DILOCO_SSH_TUNNEL:-} ]]; then
  port=$(unused_port)
  set -m # The loop and its ssh get a process group of their own.
  keep_tunnel "$port" &
  tunnel=$!
  set +m
  disown "$tunnel"
  trap 'kill -KILL -- "-$tunnel"' EXIT
  export DILOCO_COORDINATOR=127.0.0.1:$port DILOCO_PROXY=none
fi

# On pre-emption and scancel, Slurm itself sends SIGTERM to the worker, and a second one would cut
# the drain short. The script only has to stay alive until the worker is done.
out_of_time=0
trap 'out_of_time=1; scancel --signal=TERM "$job"' USR1
trap : TERM

# Ranks exit together, so --wait kills only one that hangs.
srun --wait=15 "${shape[@]}" "${program[@]}" "$@" &
step=$!
while kill -0 "$step" 2>/dev/null; do
  wait "$step" # Every trapped signal interrupts this.
done
wait "$step"
status=$?
rank_killed=$((status >= 128))
idle=0
[[ ! -e $DILOCO_IDLE_FILE ]] || idle=1
temporary=$((status == TEMPORARY_FAILURE))
[[ ! -e $DILOCO_RETRY_FILE ]] || temporary=$((status != 0))
rm -f "$DILOCO_IDLE_FILE" "$DILOCO_RETRY_FILE"

# The worker replaces identity.json whenever it joins. If --scratch has moved it, assume a join.
joined() {
  [[ ! -d $DILOCO_SCRATCH || $(identity_stamp) != "$identity_before" ]]
}

# Counts failed starts in a row, and fails once there have been too many.
may_retry() {
  mkdir -p "${failures%/*}" && echo "$status" >>"$failures" || return
  if (($(wc -l <"$failures") > MAX_RETRIES)); then
    echo "worker.sbatch: giving up after $MAX_RETRIES retries (DILOCO_MAX_RETRIES)" >&2
    return 1
  fi
}

# A worker that could not join waits in the queue, where it holds no GPU: 4, 8, ... 64 minutes.
back_off() {
  local count
  count=$(wc -l <"$failures")
  scontrol update JobId="$job" StartTime="now+$((2 << (count < 5 ? count : 5)))minutes"
}

# An hour in the run, or a drain, shows that the job is healthy.
if joined && ((SECONDS >= 3600 || status == 0 || idle)); then
  rm -f "$failures"
fi

# A job that exits within a pre-emption's grace time would count as completed. A job that is no
# longer running has been cancelled, or requeued by Slurm.
record=$(SLURM_TIME_FORMAT=standard scontrol show job "$job")
[[ $record == *JobState=RUNNING* ]] || exit "$status"
trap '' TERM # Requeueing signals every process of the job.
if [[ $record == *PreemptTime=[0-9]* ]] || { ((out_of_time)) && joined; }; then
  scontrol requeue "$job"
elif ((idle)); then
  # A pause can last for days, so this is not counted as a retry. The job returns at the next
  # multiple of the period in Unix time, so that sites which wait for each other return together.
  delay=$((IDLE_PERIOD - $(date +%s) / 60 % IDLE_PERIOD))
  scontrol requeue "$job" && scontrol update JobId="$job" StartTime="now+${delay}minutes"
elif ((out_of_time || temporary || rank_killed)) && may_retry; then
  scontrol requeue "$job" && ! joined && back_off
else
  rm -f "$failures"
fi
exit "$status"
