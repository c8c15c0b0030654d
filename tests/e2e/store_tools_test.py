"""dilococtl on a run in an object store, and what a coordinator refuses at its start."""

import json
import re
import shutil
import threading
from pathlib import Path

import harness
import store_run
import store_server
from store_run import KEYS, LocalRun, StoreRun


def weights(run, name):
    return Path(run.path(name, "model.safetensors")).read_bytes()


def snapshots(run):
    """The versions whose model is in the store."""
    found = (re.search(r"/v(\d+)-\d+/theta/", key) for key in run.keys("versions/"))
    return {int(match[1]) for match in found if match}


class Tools(store_run.StoreTest):
    def assert_refused(self, done, code, pattern):
        self.assertEqual(done.returncode, code, done.stdout + done.stderr)
        self.assertTrue(harness.one_line(done.stderr), done.stderr)
        self.assertRegex(done.stderr, pattern)

    def export(self, run, name, *flags):
        done = run.ctl("export", "--out", run.path(name), *flags)
        self.assertEqual(done.returncode, 0, done.stderr)
        return weights(run, name)

    def test_a_run_is_exported_checked_and_rolled_back(self):
        with LocalRun(workers=1) as local, StoreRun(self.server, workers=1) as run:
            file, state = run.path("run.yaml"), run.path("state")
            for each in (local, run):
                each.start_all()
            [digest] = run.finish()
            self.assertEqual(local.finish(), [digest])
            self.assertEqual(self.export(run, "last"), self.export(local, "last"))
            second = self.export(local, "second", "--version", "2")
            self.assertEqual(self.export(run, "second", "--version", "2"), second)
            for where in (file, state):
                self.assertTrue(all(check["good"] for check in run.json("verify", where)))
                self.assertTrue(run.json("ledger", where)[0]["closes"])
                self.assertEqual(run.json("inspect", where)[0]["fragments"][0]["digest"], digest)
                history = run.json("history", where)
                self.assertEqual([row["version"] for row in history], [1, 2, 3])
            self.assertEqual(run.coordinator.terminate(), 0)
            for command in (("restore", "--out", run.path("copy")), ("repair", "--truncate-tail")):
                done = run.tool(*command, state)
                self.assertNotEqual(done.returncode, 0, command)
                self.assertIn("store", done.stderr)

            shutil.rmtree(state)
            run.json("export", "--config", file, "--version", "2", "--out", run.path("offline"))
            self.assertEqual(weights(run, "offline"), second)
            self.check_damage(run, file)

            self.assert_refused(run.tool("rollback", file, "--to", "99"), 1, "99")
            [rolled] = run.json("rollback", file, "--to", "2")
            self.assertEqual(rolled["digest"], history[1]["digest"])
            local.coordinator.terminate()
            self.assertEqual(local.ctl("rollback", local.path("state"), "--to", "2").returncode, 0)
            for each in (local, run):
                each.start_all()
            self.assertEqual(run.finish(), local.finish())
            undone = [row["undone"] for row in run.json("history", file)]
            self.assertEqual(undone, [False, False, True, False])
            run.json("verify", file)

    def check_damage(self, run, file):
        for kind in ("theta", "state", "change"):
            key = [key for key in run.keys("versions/f00/v000003") if f"/{kind}/" in key][1]
            good = self.server.get(key)
            for bad in (good[:-1] + bytes([good[-1] ^ 1]), None):
                with self.subTest(kind=kind, missing=not bad):
                    if bad:
                        self.server.put(key, bad)
                    else:
                        self.server.delete(key)
                    done = run.tool("verify", file)
                    self.assertEqual(done.returncode, 1, done.stdout + done.stderr)
                    self.assertIn(key.removeprefix(f"{run.prefix}/"), done.stdout + done.stderr)
                    if kind == "theta":
                        done = run.tool("export", "--config", file, "--out", run.path("bad"))
                        self.assertEqual(done.returncode, 1, done.stdout + done.stderr)
                        self.assertFalse(Path(run.path("bad", "model.safetensors")).exists())
            self.server.put(key, good)

    def test_a_restored_run_keeps_its_workers_and_their_keys(self):
        change = {"security": {"tls": "auto"}, "model": {"hidden": 16, "ffn": 32}}
        with StoreRun(self.server, front=True, workers=1, change=change) as run:
            file, backup = run.path("run.yaml"), run.path("backup")
            second = run.front.hold("PUT .*/uploads/f00/r000002/")
            run.start_coordinator()
            run.start_worker(0, {"DILOCO_JOIN_TOKEN": run.ctl("invite", "worker-0").stdout.strip()})
            run.wait_held(second)
            [made] = run.json("backup", file, "--out", backup)
            self.assertEqual(made["version"], 1)
            third = run.front.hold("PUT .*/uploads/f00/r000003/")
            second.release()
            run.wait_held(third)
            run.coordinator.kill()
            third.release()

            run.json("verify", backup)
            run.json("export", "--config", file, "--state", backup, "--out", run.path("saved"))
            stored = [self.server.get(key) for key in run.keys("files/")]
            copied = [path.read_bytes() for path in Path(backup).rglob("*") if path.is_file()]
            for name in ("ca.key", "fencing.key"):
                secret = Path(run.path("state/security", name)).read_bytes()
                self.assertFalse(any(secret in content for content in stored + copied), name)
            local = [*Path(run.path("state")).rglob("*"), Path(backup), *Path(backup).rglob("*")]
            self.assertEqual([path for path in local if path.stat().st_mode & 0o077], [])
            self.assert_refused(run.tool("restore", backup, "--out", run.path("x")), 1, "--config")
            restore = ("restore", backup, "--config", file)
            self.assert_refused(run.tool(*restore), 1, "empty prefix")
            run.prefix += "-restored"
            run.settings["store"]["url"] += "-restored"
            run.settings["model"]["ffn"] *= 2
            run.write_run_file()
            self.assert_refused(run.tool(*restore), 2, "another model")
            run.settings["model"]["ffn"] //= 2
            run.write_run_file()
            self.assert_refused(run.tool(*restore), 1, "empty state.dir")
            shutil.rmtree(run.path("state"))
            self.assertEqual(run.json(*restore)[0]["version"], 1)

            # The bucket and the recovery key are enough, and the worker has never stopped.
            shutil.rmtree(run.path("state"))
            for key, flags in (("", ()), ("", ("--standby",)), ("0" * 64, ())):
                env = KEYS | {"DILOCO_RECOVERY_KEY": key}
                refused = run.start_coordinator(ready=False, flags=flags, env=env)
                self.assertEqual(refused.wait(), 1, refused.log())
                self.assertRegex(refused.log(), "DILOCO_RECOVERY_KEY.*--new-ca")
            run.start_coordinator()
            self.assertEqual(run.ctl("confirm", "worker-0").returncode, 0)
            run.finish()
            run.json("verify", file)
            self.assertEqual(run.status()["rounds"][0]["version"], 3)
            run.coordinator.terminate()

            shutil.rmtree(run.path("state"))
            env = KEYS | {"DILOCO_RECOVERY_KEY": ""}
            run.start_coordinator(flags=["--new-ca"], env=env)
            self.assertNotIn("worker-0", run.ctl("identities").stdout)
            self.assertEqual(run.status()["rounds"][0]["version"], 3)
            run.coordinator.terminate()
            ca_key = Path(run.path("state/security/ca.key.enc")).read_bytes()
            for key in run.keys("files/"):
                if self.server.get(key) == ca_key:
                    self.server.delete(key)
            self.assert_refused(run.tool("verify", file), 1, "files/")

    def test_a_fork_moves_a_run_into_the_store_and_out(self):
        with LocalRun(workers=1, rounds=1) as first, StoreRun(self.server, workers=1) as run:
            first.start_all()
            [digest] = first.finish()
            run.set_rounds(1)
            file = run.write_run_file()
            fork_in = ("fork", first.path("state"), "--at", "1", "--config", file)
            self.assertEqual(run.json(*fork_in)[0]["digest"], digest)
            self.assert_refused(run.tool(*fork_in), 1, run.prefix)
            run.start_all()
            [digest] = run.finish()

            # The same fork without a store shows that the outer state moved too.
            with LocalRun(workers=1, rounds=1) as twin, LocalRun(workers=1, rounds=1) as out:
                run.json(*fork_in[:-1], twin.write_run_file())
                twin.start_all()
                self.assertEqual(twin.finish(), [digest])
                [forked] = run.json("fork", file, "--at", "1", "--config", out.write_run_file())
                self.assertEqual(forked["digest"], digest)
                run.json("verify", out.path("state"))
                if harness.LONG:
                    twin.coordinator.terminate()
                    with LocalRun(workers=1, rounds=1) as last:
                        source = twin.path("state")
                        run.json("fork", source, "--at", "1", "--config", last.write_run_file())
                        for each in (out, last):
                            each.start_all()
                        self.assertEqual(out.finish(), last.finish())

    @harness.long
    def test_prune_deletes_what_a_rollback_undid(self):
        with StoreRun(self.server, workers=1, change={"keep": {"every": 1}}) as run:
            run.start_all()
            run.finish()
            run.coordinator.terminate()
            run.json("rollback", run.path("run.yaml"), "--to", "1")
            run.json("prune", run.path("run.yaml"), "--keep-every", "1")
            self.assertEqual(snapshots(run), {0, 1})
            run.json("verify", run.path("run.yaml"))

    def test_prune_spares_stand_ins_and_excuses_no_earlier_loss(self):
        keep = {"keep": {"last": 2, "every": 2}, "train": {"schedule": {"shape": "constant"}}}
        with StoreRun(self.server, workers=1, rounds=12, change=keep) as run:
            run.start_all()
            run.finish()
            file = run.path("run.yaml")
            self.assertEqual(run.ctl("pin", "4").returncode, 0)
            for key in run.keys("manifests/f00/v000004") + run.keys("versions/f00/v000004"):
                self.server.delete(key)
            pruned = run.json("prune", file, "--keep-every", "5 rounds")[0]
            self.assertEqual([v for v in pruned["kept_versions"] if v % 2 == 0], [0, 6, 10, 12])
            self.assertIn("version 8 is no longer", run.ctl("pin", "8").stderr)
            problems = re.findall("PROBLEM +(.*)", run.tool("verify", file).stdout)
            self.assertEqual(problems, ["kept version 4 (round 4; every, pinned) is missing"])

    def test_a_cooldown_branch_lies_below_the_trunk_and_is_left_alone(self):
        change = {
            "model": {"hidden": 32, "ffn": 64},
            "keep": {"every": 1},
            "train": {"schedule": {"shape": "constant"}},
        }
        with StoreRun(self.server, workers=1, rounds=4, change=change) as run:
            run.start_all()
            run.finish()
            run.coordinator.terminate()
            trunk, branch = run.path("run.yaml"), run.path("cool.yaml")

            def backup(name):
                run.json("backup", trunk, "--out", run.path(name))
                files = Path(run.path(name)).rglob("*")
                return {str(file.relative_to(run.path(name))) for file in files}

            def branch_objects():
                return {key: self.server.get(key) for key in run.keys("branches/")}

            alone = run.json("verify", trunk), backup("alone")
            others = set(self.server.keys(""))
            run.json("fork", trunk, "--at", "2", "--cooldown", "128", "--config", branch)
            self.assertIn(f"{run.settings['store']['url']}/branches/cool", Path(branch).read_text())
            objects = branch_objects()
            self.assertEqual(set(self.server.keys("")) - others, set(run.keys("branches/cool/")))
            self.assertTrue(objects)
            self.assertEqual((run.json("verify", trunk), backup("with-branch")), alone)
            self.assertIn(2, run.json("prune", trunk, "--keep-every", "0")[0]["deleted_versions"])
            run.start_coordinator().terminate()
            self.assertEqual(branch_objects(), objects)
            run.json("verify", branch)

    def test_retention_and_prune_delete_old_versions(self):
        keep = {"keep": {"last": 2, "every": 4}, "train": {"schedule": {"shape": "constant"}}}
        # In the first ten rounds, the guard also keeps the version with the lowest loss.
        with StoreRun(self.server, workers=1, rounds=12, change=keep) as run:
            run.start_all()
            run.finish()
            # Retention runs before an outer step, so the newest version comes on top.
            run.wait(lambda: snapshots(run) == {0, 4, 8, 10, 11, 12}, "old versions go", pause=0.5)
            self.export(run, "kept", "--version", "4")
            gone = run.ctl("export", "--version", "2", "--out", run.path("gone"))
            self.assertNotEqual(gone.returncode, 0)
            self.assertTrue(harness.one_line(gone.stderr), gone.stderr)
            file = run.path("run.yaml")
            run.json("verify", file)

            self.assert_refused(run.tool("prune", file), 2, "--keep-every")
            dry = run.json("prune", file, "--keep-every", "12 rounds", "--dry-run")[0]
            self.assertEqual(dry["deleted_versions"], [4, 8, 10])
            self.assertEqual(dry["kept_versions"], [0, 11, 12])
            self.assertEqual(snapshots(run), {0, 4, 8, 10, 11, 12})
            run.json("prune", file, "--keep-every", "12")
            self.assertEqual(snapshots(run), {0, 11, 12})
            state = run.path(run.settings["state"]["dir"])
            for where in (file, state):
                self.assertEqual(run.json("inspect", where)[0]["images"]["versions"], [0, 11, 12])
            # The cache can still be read when the store refuses.
            refused = run.tool("inspect", state, env=KEYS | {"AWS_SECRET_ACCESS_KEY": "wrong"})
            self.assertEqual(refused.returncode, 0, refused.stderr)
            self.assertIn("pruned versions may be listed", refused.stderr)
            gone = run.ctl("export", "--version", "4", "--out", run.path("gone"))
            self.assertIn("these are: 0, 11 to 12", gone.stderr)
            run.json("verify", file)

            # An old version that is damaged is reported, and does not prevent a backup.
            run.coordinator.terminate()
            self.server.delete(run.keys("manifests/f00/v000000")[0])
            self.server.delete(run.keys("versions/f00/v000011")[-1])
            problems = run.tool("verify", file)
            self.assertEqual(problems.stdout.count("PROBLEM"), 3, problems.stdout)
            self.assertIn("kept version 0 (every) is missing", problems.stdout)
            backup = run.tool("backup", file, "--out", run.path("backup"), "--json")
            self.assertEqual(backup.returncode, 0, backup.stderr)
            for version in (0, 11):
                self.assertIn(f"leaves out a file of version {version}", backup.stderr)
            left_out = json.loads(backup.stdout)["left_out"]
            self.assertEqual({entry["version"] for entry in left_out}, {0, 11})

    @harness.long
    def test_a_full_bucket_is_pruned_and_the_run_continues(self):
        settings = {"workers": 1, "rounds": 6, "change": {"keep": {"every": 1}}}
        for restart in (False, True):
            with self.subTest(restart=restart), StoreRun(self.server, True, **settings) as run:
                full = threading.Event()

                def quota(request, run=run, full=full):
                    if request.matches("PUT .*/versions/f00/v000005"):
                        full.set()
                    if full.is_set() and request.method == "PUT" and 1 in snapshots(run):
                        return 507
                    return None

                run.front.rule = quota
                run.start_all()
                run.wait_log(run.coordinator, "dilococtl prune")
                if restart:
                    run.coordinator.kill()
                    run.start_coordinator(ready=False)
                    run.wait_log(run.coordinator, "dilococtl prune")
                else:
                    run.wait(lambda run=run: "store" in run.health(), "the finding")
                    self.assertIn("dilococtl prune", str(run.status()["health"]))
                run.json("prune", run.path("run.yaml"), "--keep-every", "0")
                run.wait_log(run.coordinator, "serving run=")
                self.assertEqual(run.finish(), store_run.local_digests(**settings))
                self.assert_accounted(run)

    @harness.long
    def test_a_rollback_is_refused_while_the_coordinator_runs(self):
        change = {"store": {"takeover_after": "12s"}}
        with StoreRun(self.server, workers=1, change=change) as run:
            run.start_all()
            digests = run.finish()
            done = run.tool("rollback", run.path("run.yaml"), "--to", "1")
            self.assertEqual(done.returncode, 1, done.stdout + done.stderr)
            self.assertIn("coordinator", done.stderr)
            self.assertEqual(run.finish(), digests)
            run.coordinator.kill()
            run.json("rollback", run.path("run.yaml"), "--to", "1")


class BadInput(store_run.StoreTest):
    def assert_no_start(self, run, code, pattern, env=KEYS):
        coordinator = run.start_coordinator(ready=False, env=env)
        self.assertEqual(coordinator.wait(), code, coordinator.log())
        lines = [x for x in coordinator.log().splitlines() if not re.search(" (info|warning) ", x)]
        self.assertEqual(len(lines), 1, coordinator.log())
        self.assertRegex(lines[0], pattern)

    def test_wrong_or_missing_keys(self):
        for env in (
            KEYS | {"AWS_SECRET_ACCESS_KEY": store_server.SECRET_KEY + "x"},
            KEYS | {"AWS_ACCESS_KEY_ID": "nobody"},
            {"AWS_SHARED_CREDENTIALS_FILE": "", "HOME": "/nonexistent"},
            {"AWS_SHARED_CREDENTIALS_FILE": "/nonexistent"},
        ):
            with self.subTest(list(env)), StoreRun(self.server) as run:
                self.assert_no_start(run, 1, "(?i)key|credentials", env)
                self.assertEqual(run.keys(), [])

    def test_keys_from_a_file_stay_out_of_the_store(self):
        with StoreRun(self.server, change={"store": {"credentials": "keys"}}) as run:
            lines = (f"{name.lower()} = {value}\n" for name, value in KEYS.items())
            Path(run.path("keys")).write_text("[default]\n" + "".join(lines))
            run.start_coordinator(env={}).terminate()
            for key in run.keys():
                self.assertNotIn(store_server.SECRET_KEY.encode(), self.server.get(key), key)

    def test_a_missing_bucket(self):
        with StoreRun(self.server, change={"store": {"url": "s3://absent/run"}}) as run:
            self.assert_no_start(run, 1, "(?i)bucket")

    def test_a_wrong_region(self):
        with StoreRun(self.server, change={"store": {"region": "eu-west-1"}}) as run:
            if self.kind == "seaweedfs":  # It accepts any region.
                run.start_coordinator()
            else:
                self.assert_no_start(run, 1, "store.region")

    def test_the_prefix_of_another_run(self):
        with StoreRun(self.server) as first, StoreRun(self.server) as second:
            first.start_coordinator().terminate()
            before = {key: self.server.get(key) for key in first.keys()}
            second.settings["store"] = first.settings["store"]
            second.settings["run"]["name"] = "exodus"
            self.assert_no_start(second, 1, "genesis")
            self.assertEqual({key: self.server.get(key) for key in first.keys()}, before)

    def test_a_store_that_accepts_a_second_create(self):
        first = {}

        def accept_every_create(request):
            if request.method == "PUT" and first.setdefault(request.target, request) is not request:
                return 200
            return None

        with StoreRun(self.server, front=True) as run:
            run.front.rule = accept_every_create
            self.assert_no_start(run, 1, "If-None-Match|second create")
            self.assertEqual(run.keys(), [])

    @harness.long
    def test_a_store_that_does_not_answer(self):
        endpoint = f"127.0.0.1:{harness.free_port()}"
        with StoreRun(self.server, change={"store": {"endpoint": f"http://{endpoint}"}}) as run:
            self.assert_no_start(run, 75, "store|127.0.0.1")

    @harness.long
    def test_a_wrong_clock(self):
        with StoreRun(self.server) as run:
            behind = ["faketime", "-m", "--exclude-monotonic", "-f", "-3d"]
            command = [*behind, harness.COORDINATOR, "--config", run.write_run_file()]
            coordinator = run.start_program(command, "coordinator", KEYS)
            self.assertEqual(coordinator.wait(), 1, coordinator.log())
            self.assertIn("clock", coordinator.log())

    def test_merge_rules_that_need_whole_tensors(self):
        for sync in ({"merge_rule": "norm_clipped"}, {"preset": "decoupled", "fragments": 2}):
            change = {"sync": sync | {"interval": 4}}
            with self.subTest(sync), StoreRun(self.server, change=change) as run:
                done = run.tool("config", "check", run.write_run_file())
                self.assertEqual(done.returncode, 2, done.stderr)
                self.assertRegex(done.stderr, "merge_rule.*mean")


if __name__ == "__main__":
    store_run.main()
