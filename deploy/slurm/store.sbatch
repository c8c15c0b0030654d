#!/bin/bash
# Runs aggregators or a standby for a run with `store`. See docs/scale-out.md.
#
# One aggregator for each array task. Export a token of the role aggregator:
#
#   DILOCO_JOIN_TOKEN=... sbatch --array=0-7 store.sbatch aggregator --coordinator HOST:PORT
#
# A standby, with the store's keys and DILOCO_RECOVERY_KEY in the environment. Its run file needs a
# state.dir of its own, and workers must be able to reach its node under the coordinator's name:
#
#   sbatch --nodelist=NODE -c 4 store.sbatch standby --config run.yaml
#
# Further flags go to diloco-coordinator. The job returns to the queue after pre-emption, before
# its time limit and after a failure that may pass. It outlives the run, so end it with scancel.
#SBATCH --job-name=diloco-store
#SBATCH --requeue
#SBATCH --open-mode=append
#SBATCH --signal=B:USR1@120
set -u

readonly MAX_RETRIES=${DILOCO_MAX_RETRIES:-5}
if [[ ! $MAX_RETRIES =~ ^(0|[1-9][0-9]*)$ ]]; then
  echo "store.sbatch: DILOCO_MAX_RETRIES must be a whole number, such as 5" >&2
  exit 2
fi
# Code 1 is then left for causes that may pass, such as a busy port or a takeover.
export DILOCO_DAMAGE_EXIT_CODE=74

# One task of an array has the array's own number as its SLURM_JOB_ID, which would address them all.
job=$SLURM_JOB_ID
[[ -z ${SLURM_ARRAY_JOB_ID:-} ]] || job=${SLURM_ARRAY_JOB_ID}_$SLURM_ARRAY_TASK_ID

case ${1:-} in
  # Tasks can share a node or move to another, so the name does not depend on the host.
  aggregator) role=(--aggregator --name "job-$job") ;;
  standby) role=(--standby) ;;
  *)
    echo "usage: sbatch store.sbatch aggregator|standby [flags of diloco-coordinator]" >&2
    exit 2
    ;;
esac
shift

# On pre-emption and scancel, Slurm itself sends SIGTERM to the program.
out_of_time=0
trap 'out_of_time=1; scancel --signal=TERM "$job"' USR1
trap : TERM

srun --ntasks=1 --cpus-per-task="$SLURM_CPUS_ON_NODE" diloco-coordinator "${role[@]}" "$@" &
step=$!
while kill -0 "$step" 2>/dev/null; do
  wait "$step" # Every trapped signal interrupts this.
done
wait "$step"
status=$?

# This file has a line for each failure in a row. An hour of work or a clean stop ends the row.
failures=diloco-store.failures-$job
((SECONDS < 3600 && status != 0)) || rm -f "$failures"

# The first retry is immediate. Later ones wait in the queue for 8, 16, 32 and then 64 minutes.
retry() {
  local count
  echo "$status" >>"$failures" || return
  count=$(wc -l <"$failures")
  if ((count > MAX_RETRIES)); then
    echo "store.sbatch: giving up after $MAX_RETRIES retries (DILOCO_MAX_RETRIES)" >&2
    rm -f "$failures"
  elif scontrol requeue "$job" && ((count > 1)); then
    scontrol update JobId="$job" StartTime="now+$((2 << (count < 5 ? count : 5)))minutes"
  fi
}

# A job that is no longer running has been cancelled, or requeued by Slurm.
record=$(SLURM_TIME_FORMAT=standard scontrol show job "$job")
[[ $record == *JobState=RUNNING* ]] || exit "$status"
trap '' TERM # Requeueing signals every process of the job.
if [[ $record == *PreemptTime=[0-9]* ]] || ((out_of_time && status == 0)); then
  scontrol requeue "$job"
elif ((status == 1 || status == 75 || status >= 128)); then
  retry
else
  rm -f "$failures"
fi
exit "$status"
