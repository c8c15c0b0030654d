"""A device that is nearly full."""

from support import Case, harness

# It has 67 M parameters, whose state takes 1.07 GB in fp32 and 1.21 GB in bf16.
LARGE = {"layers": 4, "hidden": 1024, "heads": 8, "kv_heads": 8, "ffn": 4096, "vocab": 256}


class TightMemory(Case):
    def test_the_micro_batch_halves_and_leaves_room_for_kernels(self):
        for gb in (0.3, 0.4, 0.5) if harness.LONG else (0.5,):
            with self.subTest(gb=gb):
                machine = self.machine(gb=gb, kernel_mb=0.1)
                done = machine.train_local(precision="bf16", seq_len=1024, batch=128, steps=3)
                self.assertEqual(self.trained(done)["skipped_steps"], 0)
                self.assertRegex(done.stderr, "out of memory.*micro_batch")
                (calls,) = machine.processes()
                self.check_process(calls)
                self.assertEqual(calls.of("full"), [])
                self.check_warm_step(calls.steps()[-1])

    @harness.long
    def test_the_precision_changes_where_a_restart_would_fit(self):
        # With the user's own limit, the allocator may fill the device.
        machine = self.machine(gb=1.3)
        machine.env["PYTORCH_ALLOC_CONF"] = "per_process_memory_fraction:1.0"
        cluster = self.cluster(rounds=1_000_000, model=LARGE)
        worker = machine.join(cluster, checkpoint={"every": "1h", "with_update": False})
        cluster.wait_log(worker, "round 1")
        done = cluster.ctl("set", "train.precision", "bf16")
        self.assertEqual(done.returncode, 0, done.stderr)
        cluster.wait_log(worker, "changed to precision=bf16")
        cluster.wait_version(int(cluster.status()["rounds"][0]["version"]) + 2)
        self.assertNotIn("out of memory", worker.log())


if __name__ == "__main__":
    harness.main()
