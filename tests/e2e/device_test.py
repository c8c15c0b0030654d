"""Whole runs on the code path of CUDA, and the messages about missing GPUs.

The GPU is the null driver with values, unless tests/gpu/run asks for the real one.
"""

import json
import os
import unittest

import harness
from harness import fake_driver

REAL = bool(os.environ.get("DILOCO_REAL_GPU"))
EMULATED = os.path.join(harness.BIN, os.pardir, "null-gpu", "values", "worker")
GPU_WORKER = harness.WORKER if REAL else EMULATED
GPU_ENV = {**os.environ, "NULL_GPU_GB": "4"}
needs_gpu = unittest.skipUnless(os.path.exists(GPU_WORKER), "the null driver needs CUDA 13")


def train_local(program, *flags, env=None):
    shape = "--layers 2 --hidden 32 --heads 2 --kv-heads 1 --ffn 64 --vocab 256 --seq-len 32"
    data = harness.data_dir()
    files = ["--data", f"{data}/train-0.bin", "--eval", f"{data}/valid.bin"]
    return harness.run([program, "train-local", *shape.split(), *files, "--json", *flags], env=env)


@needs_gpu
class OnTheGpu(unittest.TestCase):
    def test_a_gpu_worker_and_a_cpu_worker_finish_one_run(self):
        for precision in ("fp32", "bf16"):
            change = {
                "train": {"precision": precision},
                "eval": {"every": "2 rounds", "shard": f"{harness.data_dir()}/valid.bin"},
            }
            with self.subTest(precision), harness.Cluster(rounds=4, change=change) as cluster:
                cluster.start_coordinator()
                cluster.start_worker(0, change={"device": "cpu"})
                gpu = cluster.workers[1] = cluster.start_program(
                    [GPU_WORKER, "run", "--config", cluster.write_worker_file(1)], "gpu", GPU_ENV
                )
                cluster.finish()
                self.assertIn("device=cuda:0", gpu.log())
                self.assertRegex(gpu.log(), r"tok/s .* mfu [\d.]+% \| mem [\d.]+ GB")
                self.assertNotRegex(gpu.log(), "self-test|damaged")
                for worker in cluster.status()["workers"]:
                    self.assertEqual(int(worker["rounds_folded"]), 4)
                    self.assertGreater(worker["progress"]["mfu"], 0)
                    self.assertLess(worker["progress"]["loss"], 4.5)

    def test_a_gpu_warns_of_the_default_precision_and_follows_a_change(self):
        change = {"sync": {"fragments": 2, "overlap": 2, "up": "int8"}}
        change["train"] = {"precision": None}
        with harness.Cluster(rounds=10000, change=change) as cluster:
            cluster.start_coordinator()
            cluster.start_worker(0, change={"device": "cpu"})
            gpu = cluster.workers[1] = cluster.start_program(
                [GPU_WORKER, "run", "--config", cluster.write_worker_file(1)], "gpu", GPU_ENV
            )
            cluster.wait_version(1)
            self.assertEqual(cluster.ctl("set", "train.precision", "bf16").returncode, 0)
            for worker in cluster.workers.values():
                cluster.wait_log(worker, "changed to precision=bf16")
            cluster.wait_version(int(cluster.status()["rounds"][0]["version"]) + 2)
            self.assertEqual(cluster.ctl("stop").returncode, 0)
            cluster.finish()
            self.assertEqual(gpu.log().count("train.precision is not set"), 1)
            self.assertNotIn("train.precision is not set", cluster.workers[0].log())
            self.assertNotRegex(gpu.log(), "self-test|damaged")
            ledger = harness.run([harness.CTL, "ledger", cluster.path("state")])
            self.assertEqual(ledger.returncode, 0, ledger.stdout + ledger.stderr)

    @harness.long
    def test_bf16_ends_within_one_percent_of_fp32(self):
        # With a tied head, so narrow a model stays at the loss of the bytes' frequencies for a time
        # that any rounding changes. Its final loss then moves by up to 9% with 0.1% of the rate.
        flags = ["--device=cuda", "--steps=200", "--warmup-steps=20", "--tied=false"]
        for seed in (1, 2, 3):
            losses = []
            for precision in ("fp32", "bf16"):
                case = f"--seed={seed}", f"--precision={precision}"
                done = train_local(GPU_WORKER, *flags, *case, env=GPU_ENV)
                self.assertEqual(done.returncode, 0, done.stderr)
                losses.append(json.loads(done.stdout)["eval_loss"])
            print(f"evaluation loss in fp32 and bf16 with seed {seed}:", losses)
            self.assertLess(losses[0], 2.5)
            self.assertNotEqual(losses[0], losses[1])
            self.assertAlmostEqual(losses[1] / losses[0], 1, delta=0.01)

    @harness.long
    def test_doctor_tests_every_fast_operation(self):
        done = harness.run([GPU_WORKER, "doctor"], env=GPU_ENV)
        self.assertEqual(done.returncode, 0, done.stdout + done.stderr)
        self.assertIn("cuda:0 bf16: flash attention ok", done.stdout)
        self.assertIn("cuda:0 fp32: exact sync ok", done.stdout)
        self.assertIn("cuda:0 bf16 with Muon: exact sync ok", done.stdout)
        self.assertRegex(done.stdout, r"cuda:0 fp32: \d+ tokens/s, MFU")


class WithoutAUsableGpu(unittest.TestCase):
    def test_each_cause_gets_one_line(self):
        for device, env, cause in (
            ("cuda", fake_driver(11040), "too old: it supports CUDA 11.4"),
            ("auto", fake_driver(12080), "too old: it supports CUDA 12.8.*driver to 580"),
            ("cuda", fake_driver(13000, init=803), "error 803.*nvidia-smi.*reboot"),
            ("cuda:1", fake_driver(13000), "shows 1 GPU"),
            ("gpu", None, "auto, cpu, cuda or cuda:N"),
        ):
            with self.subTest(cause):
                done = train_local(harness.WORKER, "--device", device, env=env)
                self.assertEqual(done.returncode, 2 if device == "gpu" else 1)
                self.assertRegex(done.stderr, cause)
                self.assertTrue(harness.one_line(done.stderr), done.stderr)

    def test_a_gpu_that_is_not_ready_is_temporary_under_any_name(self):
        for device in ("cuda", "auto"):
            with self.subTest(device), harness.Cluster() as cluster:
                env = fake_driver(13000, init=802)
                done = train_local(harness.WORKER, "--device", device, env=env)
                self.assertEqual(done.returncode, 75, done.stderr)
                worker = cluster.start_worker(0, env=env, change={"device": device})
                self.assertEqual(worker.wait(), 75)
                self.assertIn("the GPU is not ready", worker.log())

    def test_an_old_driver_stops_a_site_that_has_not_chosen_its_cpu(self):
        env = fake_driver(12080)
        for flags in ([], ["--ranks", "auto"]):
            with self.subTest(flags):
                done = harness.run([harness.WORKER, "doctor", *flags], env=env)
                self.assertNotEqual(done.returncode, 0)
                self.assertIn("update the driver to 580", done.stdout + done.stderr)
        with harness.Cluster() as cluster:
            worker = cluster.start_worker(0, env=env, change={"device": "auto"})
            self.assertEqual(worker.wait(), 2)
            self.assertEqual(worker.log().count("update the driver to 580"), 1, worker.log())
        done = train_local(harness.WORKER, "--steps=1", "--device=cpu", env=env)
        self.assertEqual(done.returncode, 0, done.stderr)

    def test_auto_warns_once_and_trains_on_the_cpu(self):
        done = train_local(harness.WORKER, "--steps=1", env=fake_driver(13000, init=803))
        self.assertEqual(done.returncode, 0, done.stderr)
        self.assertEqual(done.stderr.count("using the CPU instead of the GPU"), 1)

    def test_hidden_gpus_leave_the_cpu_whatever_the_driver_says(self):
        for init in (802, 803):
            env = {**fake_driver(13000, init), "CUDA_VISIBLE_DEVICES": ""}
            done = train_local(harness.WORKER, env=env)
            self.assertEqual(done.returncode, 0, done.stderr)
            self.assertNotIn("GPU", done.stderr)

    def test_the_status_and_doctor_name_an_unused_gpu_and_the_remedy(self):
        env = fake_driver(13000, init=803)
        done = harness.run([harness.WORKER, "doctor"], env=env)
        self.assertEqual(done.returncode, 1, done.stdout + done.stderr)
        self.assertRegex(done.stdout, "FAILED: .*reboot after an update")
        with harness.Cluster() as cluster:
            cluster.start_coordinator()
            cluster.start_worker(0, env=env)
            cluster.wait_status(lambda now: now["health"], "a finding")
            (finding,) = cluster.status()["health"]
            self.assertEqual(finding["kind"], "unused_gpu")
            self.assertRegex(cluster.ctl("status").stdout, "worker-0 trains on its CPU.* 803")

    def test_the_shipped_worker_has_no_test_device_and_leaves_its_scratch_alone(self):
        with harness.Cluster() as cluster:
            env = {"DILOCO_TEST_DEVICE": "1", "CUDA_VISIBLE_DEVICES": ""}
            worker = cluster.start_worker(0, env=env, change={"device": "cuda"})
            self.assertEqual(worker.wait(), 2)
            self.assertRegex(worker.log(), "no NVIDIA driver|shows 0 GPU")
            self.assertFalse(os.path.exists(cluster.path("scratch-0")))


if __name__ == "__main__":
    harness.main()
