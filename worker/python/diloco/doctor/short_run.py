"""Trains one worker in a run on loopback, stops it, and checks that it resumes.

The doctor's step "Checkpoint" runs this module as a command, with the device as its argument.
"""

import os
import subprocess
import sys
import tempfile
from array import array
from pathlib import Path

from .._base.invitations import TOKEN_VARIABLE, invite
from .._base.programs import find_program
from .._coordinator.daemon import Daemon
from .._coordinator.status import parse_history
from .speed import precision_for

# The GPU's model is that of `dilococtl config init`. The run is endless, so it fixes the rate, the
# warm-up and the interval, which would otherwise follow from its length. The check counts a log
# line that only fast transfers write.
RUN_FILE = """
run: {name: doctor}
model: {%s}
data: {seq_len: 128}
train:
  {tokens: 1B, batch_tokens: %d, precision: %s,
   optimizer: {lr: 2.0e-3}, schedule: {warmup_tokens: 10k}}
sync: {transfer: fast, interval: 25}
join: {expected: 1}
listen: {control: "127.0.0.1:0", metrics: none}
"""
SIZES = {
    "cuda": ("layers: 6, hidden: 256, heads: 8, ffn: 688, vocab: 2048, tied: true", 1024),
    "cpu": ("layers: 1, hidden: 32, heads: 2, ffn: 64, vocab: 256", 128),
}


def train_two_rounds(command: list[str], directory: Path, token: str) -> str:
    """Stops the worker as a scheduler would, and returns its log."""
    log, rounds = "", 0
    env = os.environ | {TOKEN_VARIABLE: token}
    with subprocess.Popen(command, cwd=directory, env=env, stderr=subprocess.PIPE) as worker:
        for line in map(bytes.decode, worker.stderr or ()):
            print(line, end="")
            log += line
            if "synchronised round=" in line:
                rounds += 1
                if rounds == 2:
                    worker.terminate()
    if worker.returncode or rounds < 2:
        sys.exit(f"The worker exited with code {worker.returncode} after {rounds} rounds.")
    return log


def check(device: str, directory: Path) -> None:
    run_file = directory / "run.yaml"
    run_file.write_text(RUN_FILE % (*SIZES[device], precision_for(device)))
    (directory / "tokens.bin").write_bytes(array("H", range(251)) * 4096)
    command = [str(find_program("diloco-coordinator")), "--config", str(run_file)]
    coordinator = Daemon(command, directory / "coordinator.log")
    try:
        address = coordinator.wait_until_serving()
        token = invite(address, directory / "state/operator", "doctor")
        command = [str(find_program("diloco-worker")), "run", "--name=doctor", "--launcher=none"]
        command += [f"--coordinator={address}", f"--device={device}"]
        command += ["--shard=tokens.bin", "--scratch=scratch"]
        train_two_rounds(command, directory, token)
        if "resuming from a checkpoint" not in train_two_rounds(command, directory, token):
            sys.exit("The worker did not resume from its checkpoint.")
    finally:
        coordinator.stop()
    command = [str(find_program("dilococtl")), "history", str(run_file), "--csv"]
    first, *_, last = parse_history(subprocess.check_output(command, text=True))
    print(f"The worker resumed. The loss went from {first.train_loss} to {last.train_loss}.")
    if not (first.train_loss and last.train_loss and last.train_loss < first.train_loss):
        sys.exit("The loss did not fall.")


if __name__ == "__main__":
    with tempfile.TemporaryDirectory(prefix="diloco-doctor-") as temporary:
        check(sys.argv[1], Path(temporary))
