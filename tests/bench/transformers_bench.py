#!/usr/bin/env python3
"""Compares a site of the trainer transformers with a plain PyTorch loop on the same model.

The model is an OLMo 3 of 30 M parameters, and the batch has 8 sequences of 128 tokens. The loop
has a fused AdamW and clipping. Both run on one thread, in turns. A site's step is the time that its
bridge logs, which includes reading and sending the batch. Memory is the sum of the peak resident
sizes of the Python process and the bridge.

Exits with 1 if a step takes over 1.05 times the loop's, or if the site needs more memory than the
loop plus what `dilococtl plan` gives for the host and for a checkpoint.
"""

import json
import os
import re
import resource
import statistics
import sys
import time
from pathlib import Path

import psutil

sys.path.insert(0, str(Path(__file__).resolve().parents[1] / "e2e"))
import harness
from transformers_run import ENV, TransformersRun

SHAPE = {
    "model_type": "olmo3",
    "vocab_size": 256,
    "hidden_size": 512,
    "intermediate_size": 1792,
    "num_hidden_layers": 8,
    "num_attention_heads": 8,
}
SEQUENCES, LENGTH, STEPS, TURNS = 8, 128, 10, 3
UNITS = {"kB": 1e3, "MB": 1e6, "GB": 1e9}


def plain_loop() -> None:
    import torch
    import transformers

    config = transformers.AutoConfig.for_model(**SHAPE)
    model = transformers.AutoModelForCausalLM.from_config(config)
    optimizer = torch.optim.AdamW(model.parameters(), lr=1e-4, fused=True)
    seconds = []
    for _ in range(STEPS):
        ids, begin = torch.randint(256, (SEQUENCES, LENGTH)), time.perf_counter()
        model(input_ids=ids, labels=ids, use_cache=False).loss.backward()
        torch.nn.utils.clip_grad_norm_(model.parameters(), 1)
        optimizer.step()
        optimizer.zero_grad()
        seconds.append(time.perf_counter() - begin)
    peak = 1024 * resource.getrusage(resource.RUSAGE_SELF).ru_maxrss
    print(json.dumps([statistics.median(seconds[2:]), peak]))


def site() -> tuple[float, float, float]:
    """Returns the seconds of a step, the peak memory, and the memory that `plan` adds."""
    with TransformersRun(SHAPE) as run:
        batch = SEQUENCES * LENGTH
        sizes = (f"--tokens={STEPS * batch}", f"--batch-tokens={batch}", f"--seq-len={LENGTH}")
        run.init("--workers=1", *sizes)
        # The last step of each round is logged.
        run.edit("{train: {optimizer: {name: adamw}}, sync: {interval: 2, overlap: 0}}")
        command = [harness.CTL, "plan", run.path("run.yaml"), "--details"]
        plan = harness.run(command, check=True).stdout
        found = re.findall(r"(?:; host|checkpoint) +([\d.]+) (\wB)", plan)
        run.start_coordinator()
        process, peaks = run.start_site(0, "--log-level", "debug"), {}
        while process.code() is None:
            try:
                for each in (root := psutil.Process(process.pid), *root.children()):
                    status = Path(f"/proc/{each.pid}/status").read_text()
                    for kilobytes in re.findall(r"VmHWM:\s+(\d+)", status):
                        peaks[each.pid == root.pid] = 1024 * int(kilobytes)
            except (psutil.Error, OSError):
                continue
            time.sleep(0.2)
        steps = [float(ms) / 1e3 for ms in re.findall(r"\| ([\d.]+) ms \|", process.log())]
    planned = sum(float(number) * UNITS[unit] for number, unit in found)
    return statistics.median(steps[1:]), sum(peaks.values()), planned


def main() -> int:
    ratios, fits = [], True
    for _ in range(TURNS):
        done = harness.run([sys.executable, __file__, "loop"], env=os.environ | ENV, check=True)
        loop_seconds, loop_bytes = json.loads(done.stdout)
        seconds, peak, planned = site()
        ratios.append(seconds / loop_seconds)
        fits &= peak <= loop_bytes + planned
        print(
            f"step: loop {loop_seconds:.3f} s, site {seconds:.3f} s; memory: loop "
            f"{loop_bytes / 1e6:.0f} MB, site {peak / 1e6:.0f} MB, plan adds {planned / 1e6:.0f} MB"
        )
    print(f"site / loop: {statistics.median(ratios):.3f} ({min(ratios):.3f} to {max(ratios):.3f})")
    return int(statistics.median(ratios) > 1.05 or not fits)


if __name__ == "__main__":
    sys.exit(plain_loop() if sys.argv[1:] == ["loop"] else main())
