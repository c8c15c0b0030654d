"""Today's programs finish the runs that a release left in mid-run (tests/golden/runs).

Every default of the coordinator here differs from the product's, so each run must bring its own.
"""

import json
import shutil
import unittest
from pathlib import Path

import harness
import yaml
from safetensors import safe_open
from stored_run import RUNS, BucketRun, checkpoint_header, open_run

harness.COORDINATOR = str(Path(harness.BIN, "diloco-scrambled-coordinator"))

# The releases up to 0.9.0 had these defaults for keys that a run's settings do not record.
MACHINE_DEFAULTS = {
    "keep.last": "5",
    "keep.every": "50",
    "keep.free_space": "100MB",
    "export.every": "never",
    "listen.upload_slots": "8",
    "security.tls": "off",
    "security.certificate_lifetime": "30d",
    "state.image_every": "8",
    "state.spread": "false",
}


def lines_of(path, separator):
    lines = Path(path).read_text().splitlines()
    return dict(line.split(separator, 1) for line in lines if not line.startswith("#"))


def tensor_kinds(path):
    with safe_open(path, "numpy") as file:
        slices = {name: file.get_slice(name) for name in file.keys()}
        return {name: (each.get_dtype(), each.get_shape()) for name, each in slices.items()}


class Upgrade(unittest.TestCase):
    def test_a_diloco_run_that_was_stopped(self):
        self.resume(RUNS / "f32423b/diloco")

    def test_a_streaming_run_with_error_feedback_that_was_killed(self):
        self.resume(RUNS / "f32423b/streaming")

    def test_islands_with_sharded_checkpoints(self):
        self.resume(RUNS / "ccb183b/islands")

    def test_islands_with_muon_whose_ranks_hold_the_global_model(self):
        self.resume(RUNS / "e73f135/islands")

    def test_a_sparse_run_keeps_the_outer_settings_that_it_began_with(self):
        # Today's workers train on their residuals, so the loss is not the stored one.
        rounds = self.resume(RUNS / "ccb183b/sparse", same_loss=False)
        self.assertEqual({(r["outer_lr"], r["merge_rule"]) for r in rounds}, {(0.6, 3)})

    def test_enrolled_workers_need_no_new_token(self):
        self.resume(RUNS / "8d47e98/tls")

    def test_a_revocation_holds(self):
        with open_run(RUNS / "8d47e98/tls") as run:
            run.start_coordinator()
            done = run.ctl("status", credentials="revoked")
            self.assertEqual(done.returncode, 3, done.stderr)
            self.assertIn("was revoked", done.stderr)

    def test_named_tensors_with_buffers(self):
        self.resume(RUNS / "8d47e98/tensors")

    def test_a_pipelined_spectral_run_keeps_its_derived_settings(self):
        rounds = self.resume(RUNS / "a063b10/spectral")
        self.assertEqual({(r["outer_lr"], r["outer_momentum"]) for r in rounds}, {(1, 0)})

    def test_outer_adam_on_the_trimmed_mean(self):
        self.resume(RUNS / "a063b10/adam")

    def test_a_store_run_on_a_new_machine(self):
        self.resume(RUNS / "134b5c9/store")

    def test_a_store_run_whose_journal_has_a_pack(self):
        self.resume(RUNS / "86d00b5/store")

    def test_a_store_run_whose_packs_replace_its_objects(self):
        self.resume(RUNS / "15600ba/store")

    def test_store_runs_with_tls_keep_their_identities_and_no_key_in_the_clear(self):
        sources = sorted(RUNS.glob("*/tls_store"))
        self.assertIn(RUNS / "0425dbf7/tls_store", sources)  # Its keys are in the clear.
        for source in sources:
            with self.subTest(source.parent.name), open_run(source) as run:
                for _ in range(2):  # The second start has only the encrypted keys.
                    shutil.rmtree(run.path("state"), ignore_errors=True)
                    run.start_coordinator()
                    self.assertIn("was revoked", run.ctl("status", credentials="revoked").stderr)
                    self.assertEqual(run.coordinator.terminate(), 0)
                    stored = [run.server.get(key) for key in run.server.keys("genesis/")]
                    for name in ("ca.key", "fencing.key"):
                        secret = Path(run.path("state/security", name)).read_bytes()
                        self.assertFalse(any(secret in content for content in stored), name)
                self.resume(source)

    def test_a_mixture_that_may_have_changed_with_the_upgrade_is_reported(self):
        with open_run(RUNS / "f32423b/diloco") as run:
            file = Path(run.path("worker-0.yaml"))
            mixture = "mixture: {train-0.bin: 1, train-1.bin: 1}"
            file.write_text(file.read_text().replace("shard: train-0.bin", mixture))
            run.start_coordinator()
            run.wait_log(run.start_worker(0), "joined run")
            run.wait_log(run.coordinator, "its data may repeat")

    def test_a_fork_in_a_later_stage_of_its_schedule_and_its_data(self):
        self.resume(RUNS / "6c21ec6/stages")

    def test_a_fast_run_that_was_stopped_in_mid_sync(self):
        self.resume_in_mid_sync(RUNS / "41b1de3/fast")

    def test_a_fast_store_run_that_was_stopped_in_mid_sync(self):
        self.resume_in_mid_sync(RUNS / "41b1de3/fast_store")

    def test_a_fast_python_run_that_was_stopped_in_mid_sync(self):
        self.resume_in_mid_sync(RUNS / "41b1de3/fast_tensors")

    def test_a_run_on_text_that_was_stopped_in_an_overlap(self):
        source = RUNS / "54112c7/fast_overlap"
        with open_run(source) as run:
            self.assertEqual(run.overlapped_steps(), [20, 20])
        # Its release has a higher loss, because the parts of its later rounds took no turns.
        self.resume_in_mid_sync(source, loss_ratio=0.9944)

    def test_a_run_that_was_killed_between_two_parts(self):
        source = RUNS / "052c266e/fast_turns"
        with open_run(source) as run:
            self.assertGreater(max(run.parts_awaiting_turns()), 0)
        self.resume_in_mid_sync(source)

    def test_a_run_that_samples_compressed_files(self):
        source = RUNS / "1b58c4d/fast_sampled"
        with open_run(source) as run:
            recipe = json.loads(Path(run.path("state/inputs/text/recipe.json")).read_text())
            self.assertEqual((recipe["format_version"], recipe["even_draws"]), (3, True))
        self.resume_in_mid_sync(source)

    def test_a_run_in_two_bits_that_was_stopped_in_mid_sync(self):
        self.resume_in_mid_sync(RUNS / "bedc20b/fast_two_bits")

    def test_a_run_of_the_trainer_transformers(self):
        self.resume(RUNS / "bedc20b/transformers")

    def test_a_pretrained_mixture_resumes_and_exports_in_its_checkpoints_layout(self):
        source = RUNS / "c871855d/pretrained"
        with open_run(source) as run:
            export = ["export", "--config", "run.yaml", "--dtype", "bf16", "--out", "model"]
            harness.run([harness.CTL, *export], cwd=run.dir, check=True)
            exported = tensor_kinds(run.path("model/model.safetensors"))
            self.assertEqual(exported, tensor_kinds(source / "checkpoint.safetensors"))
        self.resume(source)

    def test_a_fast_run_whose_version_numbers_have_shifted(self):
        # Its part of a round leaves a budget that is no whole number of steps. Release 0.5.0
        # has a higher loss, because it ends the schedule with the fragments that are ahead.
        self.resume(RUNS / "41b1de3/fast_shifted", extra_tokens=32, loss_ratio=0.975)

    def test_the_file_of_config_init_of_release_0_7_0(self):
        # An odd number of steps is left, and both workers take the last one.
        self.resume_automatic_run(RUNS / "b37166b/init", extra_tokens=64)

    def test_the_file_of_config_init_of_release_0_8_0(self):
        self.resume_automatic_run(RUNS / "a842e75/init")

    def test_a_run_that_has_stored_its_defaults(self):
        with open_run(RUNS / "71276538/init") as run:
            self.assertEqual(self.stored_defaults(run)["security.tls"], "auto")
        # An odd number of steps is left here too.
        self.resume_automatic_run(RUNS / "71276538/init", extra_tokens=64)

    def test_the_file_of_config_init_of_release_0_10_0(self):
        self.resume_automatic_run(RUNS / "67feca20/init")

    def test_a_run_of_the_trainer_transformers_of_release_0_10_0(self):
        self.resume(RUNS / "67feca20/transformers")

    def test_the_sites_own_losses_are_kept_and_continue(self):
        source = RUNS / "67feca20/sites"
        with open_run(source) as run:
            run.start_coordinator()
            stored = run.records("site_evaluated")
            self.assertEqual({record["worker"] for record in stored}, {"worker-0", "worker-1"})
            before = {row["name"]: row["validation"] for row in run.status()["workers"]}
            for number in range(run.count):
                run.start_worker(number)
            run.finish()
            self.assertEqual(run.records("site_evaluated")[: len(stored)], stored)
            for row in run.status()["workers"]:
                was, now = before[row["name"]], row["validation"]
                self.assertEqual(now["first"], was["first"])
                self.assertLess(now["newest"], was["newest"])
        self.resume(source)

    def test_partial_steps_and_last_calls_replay(self):
        done = harness.run([harness.CTL, "verify", "--json", RUNS.parent / "partial_rounds/state"])
        self.assertEqual(done.returncode, 0, done.stdout + done.stderr)
        self.assertIn("up to 7 again gives the published digests", done.stdout)

    def resume_in_mid_sync(self, source, loss_ratio=1):
        """Both workers must count in all 16 fragments of all six rounds."""
        rounds = self.resume(source, loss_ratio=loss_ratio)
        self.assertEqual([len(closed["members"]) for closed in rounds], 6 * 16 * [2])

    def resume_automatic_run(self, source, extra_tokens=0):
        """The rounds follow the machine's speed. Only fixed ones have a known loss and length."""
        self.resume(source, same_loss=False, extra_tokens=None)
        self.resume(source, fix_rounds=True, extra_tokens=extra_tokens)

    def resume(self, source, same_loss=True, extra_tokens=0, loss_ratio=1, fix_rounds=False):
        """Returns the journal's records of closed rounds."""
        expected = json.loads((source / "expected.json").read_text())
        with open_run(source) as run:
            pending = self.pending_updates(run)
            if isinstance(run, BucketRun):
                done = harness.run([harness.CTL, "verify", run.path("run.yaml")])
                self.assertEqual(done.returncode, 0, done.stdout + done.stderr)
            kept = self.kept_models(run)
            stored = self.stored_defaults(run)
            run.start_coordinator()
            self.check_values_are_kept(run, stored)
            digests = [fragment["digest"] for fragment in run.status()["rounds"]]
            self.assertEqual(digests, expected["stored_digests"])
            if fix_rounds:
                run.fix_the_rounds()
            if source.name in ("fast_overlap", "fast_sampled", "fast_turns"):
                workers = self.start_workers_in_step(run)
            else:
                workers = [run.start_worker(number) for number in range(run.count)]
            run.finish()
            for worker in workers:
                self.assertIn("state=checkpoint", worker.log())
                self.assertNotIn("encoded again", worker.log())
            status = run.status()
            if extra_tokens is None:
                self.assertGreaterEqual(status["folded_tokens"], status["train_tokens"])
            else:
                self.assertEqual(status["folded_tokens"], status["train_tokens"] + extra_tokens)
            self.check_pending_updates_count_once(run, pending)
            self.assertLessEqual(kept, self.kept_models(run))
            # Other kernels round differently, so the final digest cannot be compared.
            if same_loss:
                ratio = run.final_loss() / expected["final_loss"]
                self.assertAlmostEqual(ratio, loss_ratio, delta=0.005)
            for command in ("verify", "ledger"):
                done = run.ctl(command, run.path("state"))
                self.assertEqual(done.returncode, 0, done.stdout + done.stderr)
            if source.name.startswith(("fast", "init")) and not isinstance(run, BucketRun):
                self.check_curves_have_whole_rounds(run)
            return run.records("round_closed")

    def kept_models(self, run):
        """Returns the versions that are kept for their number, rather than for being recent."""
        where = run.path("run.yaml" if isinstance(run, BucketRun) else "state")
        shown = harness.run([harness.CTL, "inspect", where, "--json"], check=True).stdout
        kept = json.loads(shown)["kept"]
        return {model["version"] for model in kept if "every" in model["reasons"]}

    def stored_defaults(self, run):
        path = Path(run.path("state/inputs/defaults.yaml"))
        return lines_of(path, ": ") if path.exists() else None

    def check_values_are_kept(self, run, stored):
        """Checks the run's settings, and its defaults for the keys of the machine."""
        if Path(run.path("state/run_file.txt")).exists():
            began = lines_of(run.path("state/settings.txt"), " = ")
            now = lines_of(run.path("state/run_file.txt"), " = ")
            self.assertLessEqual(began.items(), now.items())
        defaults = self.stored_defaults(run)
        if stored is not None:
            self.assertEqual(defaults, stored)
            return
        file = yaml.safe_load(Path(run.path("run.yaml")).read_text())
        for key, value in MACHINE_DEFAULTS.items():
            section, name = key.split(".")
            if name not in file.get(section, {}):
                self.assertEqual(defaults[key], value, key)

    def start_workers_in_step(self, run):
        """The next round would open without a worker that is still catching up."""
        run.ctl("pause").check_returncode()
        workers = [run.start_worker(number) for number in range(run.count)]
        for worker in workers:
            run.wait_log(worker, "synchronised round=3")

        def has_result(worker):
            progress = worker["progress"]
            versions = {part["version"] for part in (progress, *progress["others"])}
            return progress["state"] == "waiting" and versions == {3}

        run.wait_status(lambda now: all(map(has_result, now["workers"])), "both have caught up")
        run.ctl("resume").check_returncode()
        return workers

    def check_curves_have_whole_rounds(self, run):
        """The release has saved a point for the round that was in mid-sync."""
        table = run.ctl("history", run.path("state"), "--json").stdout
        rows = [json.loads(line) for line in table.splitlines()]
        file = Path(run.path("state", "history.json"))

        def points():
            return json.loads(file.read_text())["history"]["points"][1:]

        run.wait(lambda: points()[-1][0] == rows[-1]["model_version"], "the saved history")
        self.assertEqual(
            [point[:4] for point in points()],
            [[row["model_version"], 0, row["round"], row["folded_tokens"]] for row in rows],
        )

    def committed_digests(self, run):
        """Other records also name the parts that a worker has only announced."""
        where = run.path("run.yaml" if isinstance(run, BucketRun) else "state")
        command = [harness.CTL, "inspect", where, "--records", "--json"]
        lines = harness.run(command, check=True).stdout.splitlines()
        updates = (json.loads(line)["record"].get("update_committed") for line in lines)
        return {update["value"]["digest"] for update in updates if update}

    def pending_updates(self, run):
        committed = self.committed_digests(run)
        return [
            fragment["spooled"]["digest"]
            for scratch in Path(run.dir).glob("scratch-*")
            for fragment in checkpoint_header(scratch)["fragments"]
            if "spooled" in fragment and fragment["spooled"]["digest"] not in committed
        ]

    def check_pending_updates_count_once(self, run, pending):
        self.assertTrue(pending)
        counted = [
            member["digest"]
            for closed in run.records("round_closed")
            for member in closed["members"]
        ]
        for digest in pending:
            self.assertEqual(counted.count(digest), 1)


if __name__ == "__main__":
    harness.main()
