"""The shipped worker computes real values through LibTorch's CUDA code."""

import json
import sys

import numpy
from safetensors.numpy import load_file, save_file
from support import DRIVER, VALUES, Case, harness

# isort: split
import config_print
from paper_settings import OPEN

GPU_WORKER = str(DRIVER / "values/worker")
REFUSED = 4
A100 = {"NULL_GPU_SM": "80"}
T4 = {"NULL_GPU_SM": "75"}  # It has no bf16.
TOLERANCE = 1e-5
ZERO_1 = ("--ranks=auto", "--island-shard=optimizer")
PYTHON_LOOP = """
import itertools, sys, torch, diloco

device, coordinator, scratch = sys.argv[1:]
torch.manual_seed(1)
model = torch.nn.Linear(32, 32, bias=False).to(device)
optimizer = torch.optim.AdamW(model.parameters())
batches = itertools.repeat(torch.randn(64, 32).to(device))
with diloco.Worker(model, optimizer, coordinator, "site", scratch=scratch) as worker:
    for batch in worker.batches(batches):
        (model(batch).tanh() - batch).square().mean().backward()
        optimizer.step()
        optimizer.zero_grad()
"""


def join(cluster, number, env, *flags, **change):
    if "text" in cluster.settings["data"]:
        change = {"data_dir": ".", "shard": "none"}
    return cluster.start_worker(number, env, flags, {"device": "cuda", **change}, GPU_WORKER)


class Values(Case):
    def export(self, cluster, *flags):
        done = cluster.ctl("export", "--out", cluster.path("model"), *flags)
        self.assertEqual(done.returncode, 0, done.stderr)
        return cluster.path("model")

    def weights(self, cluster):
        cluster.finish()
        tensors = load_file(f"{self.export(cluster)}/model.safetensors")
        return numpy.concatenate([tensors[name].ravel() for name in sorted(tensors)])

    def first_run(self, **change):
        """Returns a run with the file of `config init`, with a smaller model and batch."""
        cluster = self.enterContext(harness.Cluster())
        text = ["--text", f"{harness.data_dir()}/text.txt", "--documents=lines", "--tokens=4M"]
        path = cluster.path("run.yaml")
        harness.run([harness.CTL, "config", "init", path, "--model=tiny", *text], check=True)
        settings = harness.merged(OPEN, config_print.pinned(path))
        del settings["security"]  # The harness then turns TLS off.
        small = {key: cluster.settings[key] for key in ("data", "listen", "keep")} | {
            "model": {"layers": 2, "hidden": 32, "heads": 2, "ffn": 64},
            "train": {"batch_tokens": 128, "schedule": {"warmup_tokens": 0}},
            # Equal steps and a fixed overlap do not depend on the machine's speed.
            "sync": {"interval": 4, "steps": "equal", "overlap": "25%", "deadline": "10m"},
            "eval": {"tokens": 512},
            "join": {"lease": "2m"},
        }
        cluster.settings = harness.merged(harness.merged(settings, small), change)
        return cluster


class AgainstTheCpu(Values):
    on_cpu = None

    def repeatable_run(self):
        cluster = self.first_run(
            train={"tokens": 1536},
            sync={"up": "fp32", "down": "fp32"},  # int4 would magnify a difference in the last bit.
            join={"probe": False},  # Its discarded steps would take the injected faults.
        )
        # A shard has the same order in every run.
        del cluster.settings["data"]["text"], cluster.settings["eval"]
        cluster.start_coordinator()
        return cluster

    def distance(self, *flags, **env):
        """Returns the largest difference from a CPU's weights, after three rounds in fp32."""
        if self.on_cpu is None:
            cluster = self.repeatable_run()
            cluster.start_worker(0, change={"device": "cpu"})
            AgainstTheCpu.on_cpu = self.weights(cluster)
        cluster = self.repeatable_run()
        worker = join(cluster, 0, {"NULL_GPU_COUNT": "2", **env}, *flags)
        distance = numpy.abs(self.weights(cluster) - self.on_cpu).max()
        self.assertNotRegex(worker.log(), "self-test|null GPU|plug-in")
        print(f"distance {distance:.2g}", file=sys.stderr)
        return distance

    def test_an_island(self):
        self.assertLess(self.distance(*ZERO_1), TOLERANCE)

    @harness.long
    def test_one_gpu_and_the_other_shard_modes(self):
        for ranks, shard in ((1, "none"), (2, "none"), (2, "gradients")):
            self.assertLess(self.distance(f"--ranks={ranks}", f"--island-shard={shard}"), TOLERANCE)

    def test_injected_faults_are_detected(self):
        for fault in ("NULL_GPU_TRANSPOSE_AFTER", "NULL_GPU_SKIP_COLLECTIVE_AFTER"):
            with self.subTest(fault):
                self.assertGreater(self.distance(*ZERO_1, **{fault: "2"}), 10 * TOLERANCE)


class PythonWorker(Values):
    def train(self, device, env):
        cluster = self.cluster(rounds=2, sync={"up": "fp32", "down": "fp32"})
        del cluster.settings["data"]["seq_len"], cluster.settings["train"]["optimizer"]
        del cluster.settings["eval"]
        cluster.settings["model"] = {"from": "zero.safetensors"}
        save_file({"weight": numpy.zeros((32, 32), "float32")}, cluster.path("zero.safetensors"))
        cluster.start_coordinator()
        arguments = [device, f"127.0.0.1:{cluster.port}", cluster.path("scratch")]
        env = {**env, "PYTHONPATH": f"{harness.ROOT}/worker/python"}
        command = [sys.executable, "-c", PYTHON_LOOP, *arguments]
        cluster.workers[0] = cluster.start_program(command, "python", env)
        return self.weights(cluster)

    @harness.long
    def test_it_ends_at_the_weights_of_the_cpu(self):
        machine = self.machine(values=VALUES)
        on_gpu = self.train("cuda", machine.env)
        self.assertTrue(any(calls.of("product") for calls in machine.processes()))
        self.assertGreater(on_gpu.max(), 100 * TOLERANCE)
        self.assertLess(numpy.abs(on_gpu - self.train("cpu", {})).max(), TOLERANCE)


class UnlikeSites(Values):
    def test_a_bf16_island_and_an_fp32_site_survive_a_kill_and_export(self):
        def both_contribute(rounds):
            def counts(status):
                return numpy.array([int(worker["rounds_folded"]) for worker in status["workers"]])

            goal = counts(cluster.status()) + rounds
            cluster.wait_status(lambda now: all(counts(now) >= goal), "both sites contribute")

        cluster = self.first_run(train={"precision": "bf16"}, join={"wait_for": 2})
        cluster.start_coordinator()
        island = ({"NULL_GPU_COUNT": "2"}, *ZERO_1)
        killed, site = join(cluster, 0, *island), join(cluster, 1, T4)
        cluster.wait_version(1)
        both_contribute(3)
        killed.kill()
        restarted = join(cluster, 0, *island)
        both_contribute(8)
        cluster.stop()
        self.assertIn("computes in fp32", site.log())
        self.assertIn("resuming from a checkpoint", restarted.log())
        for worker in (killed, restarted, site):
            self.assertNotRegex(worker.log(), "self-test|null GPU|damaged")
        self.assertNotIn("digest differs", cluster.coordinator.log())
        files = ["--model", self.export(cluster), "--data", f"{harness.data_dir()}/valid.bin"]
        done = harness.run([harness.WORKER, "eval", *files, "--device=cpu", "--json"])
        self.assertEqual(done.returncode, 0, done.stderr)
        self.assertLess(json.loads(done.stdout)["loss"], 4.5)  # It begins at ln(256) = 5.5.


class Probe(Values):
    def fine_tune(self, first):
        """Returns a run that stands at an evaluated version, most of whose progress bf16 erases."""
        shape = {"layers": 1, "hidden": 256, "heads": 4, "kv_heads": 4, "tied": False}
        origin = self.cluster(model=shape)
        origin.start_coordinator()
        model = self.export(origin)
        tensors = load_file(f"{model}/model.safetensors")
        rng = numpy.random.default_rng(1)
        for name, tensor in tensors.items():
            if tensor.ndim == 2:
                tensors[name] = rng.normal(0, 0.15, tensor.shape).astype(numpy.float32)
                tensors[name].view(numpy.uint32)[...] &= 0xFFFF0000
        save_file(tensors, f"{model}/model.safetensors")
        cluster = self.cluster(
            rounds=harness.ENDLESS,
            train={"precision": "bf16", "optimizer": {"lr": "1.0e-5"}},
            sync={"interval": 100_000, "interval_first": 4, "rounds_first": 1},
            eval={"every": "1 round", "shard": "train-3.bin", "tokens": 256},
        )
        # On so simple a text, a few small steps change the loss by several percent.
        for number in range(4):
            ids = numpy.arange(1000 * (number + 1), dtype=numpy.uint16) % 8
            ids.tofile(cluster.path(f"train-{number}.bin"))
        cluster.settings["model"] = {"from": model}
        cluster.settings["train"]["schedule"] = {"warmup_tokens": 0}
        cluster.start_coordinator()
        worker = join(cluster, 0, first, data_dir=".")
        cluster.wait_status(lambda now: (now.get("eval") or {}).get("version"), "it is evaluated")
        worker.freeze()
        return cluster

    def probe(self, cluster, number, gpu):
        worker = join(cluster, number, gpu, data_dir=".")
        cluster.wait(lambda: "probe passed" in worker.log() or worker.code(), "the probe ends")
        return worker

    def check_passes(self, cluster, gpu):
        self.assertRegex(self.probe(cluster, 1, gpu).log(), r"probe passed .* version=1 .* loss=\d")
        self.assertNotIn("round a bf16 model differently", cluster.coordinator.log())

    def test_fp32_joins_bf16_unless_it_is_broken(self):
        cluster = self.fine_tune(A100)
        broken = self.probe(cluster, 2, T4 | {"NULL_GPU_TRANSPOSE_AFTER": "1"})
        self.assertEqual(broken.code(), REFUSED, broken.log())
        self.assertIn("more than 1 % apart", broken.log())
        self.check_passes(cluster, T4)

    @harness.long
    def test_bf16_joins_fp32(self):
        self.check_passes(self.fine_tune(T4), A100)


if __name__ == "__main__":
    harness.main()
