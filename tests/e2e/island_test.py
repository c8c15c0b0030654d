"""Islands of real processes: launchers, failures of ranks, and checkpoint shares."""

import fcntl
import hmac
import json
import os
import re
import signal
import socket
import struct
import sys
import time
import unittest
from pathlib import Path

import choices
import harness
from device_test import GPU_ENV, GPU_WORKER, needs_gpu, train_local

SHARDS = ("none", "optimizer", "gradients")
FOREVER = 1_000_000
SECRET = "DILOCO_ISLAND_SECRET"
# This model has three frames, which ranks can divide. They cut its matrices.
DIVISIBLE = {"layers": 1, "ffn": 6000}


def island(ranks, shard="gradients"):
    return [f"--ranks={ranks}", f"--island-shard={shard}"]


def pid_of(cluster, worker, rank):
    pattern = re.compile(rf"rank={rank} ranks=\d+ pid=(\d+)")
    return int(cluster.wait(lambda: pattern.search(worker.log()), "the rank starts")[1])


def rank_env(rank, ranks, port):
    values = {"RANK": rank, "WORLD_SIZE": ranks, "MASTER_ADDR": "127.0.0.1", "MASTER_PORT": port}
    return {name: str(value) for name, value in values.items()}


def frame(content):
    return struct.pack("<I", len(content)) + content


def contributes(cluster, number):
    def folded(status):
        return sum(w["rounds_folded"] for w in status["workers"] if w["name"] == f"worker-{number}")

    before = folded(cluster.status())
    cluster.wait_status(lambda now: folded(now) >= before + 2, f"worker {number} contributes")


def steps_made(cluster):
    return sum(int(w["progress"]["inner_steps"]) for w in cluster.status()["workers"])


def holds_the_newest_version(status):
    return status["workers"][0]["progress"].get("digest") == status["rounds"][0]["digest"]


def saved_state(cluster):
    """The newest checkpoint's number and buffers, see worker/update/README.md."""
    path = max(Path(cluster.path("scratch-0")).glob("*.ckpt"))
    with path.open("rb") as file:
        header = json.loads(file.read(struct.unpack("<12xI", file.read(16))[0]))
        state = {b["name"]: file.read(4 * b["elements"]) for b in header["buffers"]}
    shares = header.get("shares", [])
    elements = sum(count for share in shares for _, count in share["ranges"])
    for rank, share in enumerate(shares):
        ranges = share["ranges"]
        stored = [(name, elements, *one) for name in header["share_buffers"] for one in ranges]
        stored += [
            (p["name"], p["elements"], p["first"], p["count"]) for p in share.get("parts", [])
        ]
        with next(Path(cluster.dir).glob(f"*/{path.stem}.rank-{rank}")).open("rb") as file:
            for name, size, first, count in stored:
                if name not in state:
                    state[name] = bytearray(4 * size)
                state[name][4 * first : 4 * (first + count)] = file.read(4 * count)
    return header["sequence"], state


class Case(unittest.TestCase):
    def loss(self, program, *flags, env=None):
        done = train_local(program, "--steps=20", "--batch=7", *flags, env=env)
        self.assertEqual(done.returncode, 0, done.stderr)
        return json.loads(done.stdout)["eval_loss"]

    def check_one_error(self, process, code, text):
        self.assertEqual(process.wait(), code, process.log())
        errors = re.findall(r"(?:the island ends|ended worker).*", process.log())
        self.assertEqual(len(errors), 1, process.log())
        self.assertIn(text, errors[0])

    def check_ledger(self, cluster):
        cluster.ctl("stop")
        cluster.finish()
        for command in ("verify", "ledger"):
            done = cluster.ctl(command, cluster.path("state"))
            self.assertEqual(done.returncode, 0, done.stdout + done.stderr)


@needs_gpu
class OnTheGpu(Case):
    @harness.long
    def test_bf16_ranks_follow_one_gpu(self):
        flags = ["--device=cuda", "--precision=bf16", "--micro-batch=2"]
        env = {**GPU_ENV, "NULL_GPU_COUNT": "2"}
        alone = self.loss(GPU_WORKER, *flags, env=env)
        for shard in SHARDS:
            loss = self.loss(GPU_WORKER, *flags, *island(2, shard), env=env)
            self.assertAlmostEqual(loss, alone, delta=0.01)

    def test_an_island_of_gpus_evaluates_and_finishes_a_run(self):
        valid = f"{harness.data_dir()}/valid.bin"
        change = {"train": {"precision": "bf16"}, "eval": {"every": "1 rounds", "shard": valid}}
        with harness.Cluster(workers=1, rounds=2, change=change) as cluster:
            cluster.start_coordinator()
            env = {**GPU_ENV, "NULL_GPU_COUNT": "2"}
            worker = cluster.start_worker(0, env, island(2), program=GPU_WORKER)
            cluster.finish()
            self.assertIn("device=cuda:1", worker.log())
            self.assertLess(cluster.status()["eval"]["loss"], 4.5)


class Training(Case):
    def test_train_local_follows_one_process(self):
        alone = self.loss(harness.WORKER)
        self.assertAlmostEqual(self.loss(harness.WORKER, *island(3)), alone, delta=1e-5)

    def test_a_rank_without_sequences_changes_nothing(self):
        alone = self.loss(harness.WORKER, "--batch=1")
        for shard in SHARDS if harness.LONG else SHARDS[:1]:
            done = train_local(harness.WORKER, "--steps=20", "--batch=1", *island(2, shard))
            self.assertEqual(done.returncode, 0, done.stderr)
            self.assertIn("some ranks get none", done.stderr)
            self.assertAlmostEqual(json.loads(done.stdout)["eval_loss"], alone, delta=1e-5)

    @harness.long
    def test_an_island_and_a_single_worker_finish_a_run_in_every_preset(self):
        presets = {"diloco": 1, "fedavg": 1, "streaming": 2, "decoupled": 2, "sparse": 1}
        for i, (preset, fragments) in enumerate(presets.items()):
            change = {"sync": {"preset": preset, "fragments": fragments}, **harness.leased()}
            with self.subTest(preset), harness.Cluster(rounds=FOREVER, change=change) as cluster:
                del cluster.settings["outer"]
                cluster.start_coordinator()
                cluster.start_worker(0, flags=island(2, SHARDS[i % 3]))
                cluster.start_worker(1)
                contributes(cluster, 0)
                self.check_ledger(cluster)
                first, _ = cluster.status()["workers"]
                self.assertEqual(first["progress"]["ranks"], 2)
                self.assertLess(first["progress"]["loss"], 5.3)

    @harness.long
    def test_torchrun_starts_and_restarts_an_island(self):
        with harness.Cluster(workers=1, rounds=FOREVER) as cluster:
            cluster.start_coordinator()
            torchrun = [sys.executable, "-m", "torch.distributed.run", "--no-python"]
            torchrun += ["--nproc-per-node=2", "--max-restarts=1"]
            torchrun += [f"--master-port={harness.free_port()}"]
            # torchrun gives each rank a session of its own.
            torchrun += ["setpriv", "--pdeathsig=KILL"]
            command = [*torchrun, harness.WORKER, "run", "--config", cluster.write_worker_file(0)]
            worker = cluster.workers[0] = cluster.start_program(command, "torchrun")
            contributes(cluster, 0)
            os.kill(pid_of(cluster, worker, 1), signal.SIGKILL)
            contributes(cluster, 0)
            self.check_ledger(cluster)

    def test_two_nodes_in_network_namespaces(self):
        names = [f"diloco-{os.getpid()}-{node}" for node in (0, 1)]
        for name in names:
            if harness.run(["ip", "netns", "add", name]).returncode:
                self.skipTest("cannot create a network namespace")
            self.addCleanup(harness.run, ["ip", "netns", "delete", name])
        steps = [f"link add ib netns {names[0]} type veth peer name ib netns {names[1]}"]
        for node, name in enumerate(names):
            steps += [f"-n {name} addr add 192.0.2.{node + 1}/24 dev ib"]
            steps += [f"-n {name} link set {link} up" for link in ("ib", "lo")]
        for step in steps:
            harness.run(["ip", *step.split()], check=True)
        alone = train_local(harness.WORKER, "--steps=10")
        with harness.Cluster() as cluster:
            command = [*alone.args, *island(2), "--nodes=2", "--node-rank"]
            env = {"MASTER_ADDR": "192.0.2.1", SECRET: "ours"}
            nodes = [
                cluster.start_program(["ip", "netns", "exec", name, *command, str(i)], name, env)
                for i, name in enumerate(names)
            ]
            for node in nodes:
                self.assertEqual(node.wait(), 0, node.log())
            loss = float(re.search(r'"eval_loss":([\d.]+)', nodes[0].log())[1])
            self.assertAlmostEqual(loss, json.loads(alone.stdout)["eval_loss"], delta=1e-5)

    def test_the_pods_of_a_kubeflow_train_job_form_an_island(self):
        job = {"PET_NNODES": "2", "PET_MASTER_ADDR": "127.0.0.1"}
        job["PET_MASTER_PORT"] = str(harness.free_port())
        with harness.Cluster(workers=1, rounds=1) as cluster:
            cluster.start_coordinator()
            for pod in range(2):
                cluster.start_worker(pod, job | {"PET_NODE_RANK": str(pod)}, ["--ranks=auto"])
            cluster.finish()
            self.assertIn("rank=1 ranks=2", cluster.workers[1].log())

    def test_doctor_and_plan_know_ranks(self):
        done = harness.run([harness.WORKER, "doctor", "--device=cpu", "--ranks=2"], check=True)
        self.assertRegex(done.stdout, r"2 ranks over Gloo \w+: \d+ tokens/s")
        self.assertRegex(done.stdout, r"2 ranks over Gloo \w+: [\d.]+ s to flatten")
        self.assertRegex(done.stdout, r"2 ranks over Gloo \w+ with Muon: exact sync ok")
        if Path(harness.BIN, "libdiloco_nccl.so").exists():
            self.assertRegex(done.stdout, r"NCCL\W+loaded")
        with harness.Cluster(change={"model": {"layers": 16}}) as cluster:
            plan = ["plan", cluster.write_run_file(), "--json", "--ranks"]
            modes = json.loads(cluster.ctl(*plan, "4").stdout)["island"]
            none, optimizer, gradients = (modes[shard]["device_bytes"] for shard in SHARDS)
            self.assertTrue(none > optimizer > gradients, modes)
            self.assertIn("4 sequences", cluster.ctl(*plan, "5").stderr)


class Syncs(Case):
    def final_loss(self, flags, model, sync):
        change = {"model": model, "sync": {"interval": 2, **sync}}
        change["train"] = {"tokens": 6 * harness.BATCH_TOKENS}
        with harness.Cluster(workers=1, change=change) as cluster:
            cluster.start_coordinator()
            worker = cluster.start_worker(0, flags=flags)
            cluster.finish()
            self.assertNotIn("damaged", worker.log())
            self.assertEqual(cluster.ctl("export", "--out", cluster.path("model")).returncode, 0)
            command = [harness.WORKER, "eval", "--model", cluster.path("model"), "--json"]
            command += ["--data", f"{harness.data_dir()}/valid.bin", "--tokens=512"]
            return json.loads(harness.run(command, check=True).stdout)["loss"]

    def check(self, ranks, shard, sync, model=DIVISIBLE):
        alone = self.final_loss((), model, sync)
        self.assertAlmostEqual(
            self.final_loss(island(ranks, shard), model, sync), alone, delta=1e-5
        )

    def test_ranks_encode_and_merge_as_one_process_does(self):
        self.check(
            2, "optimizer", {"up": "int8", "rounding": "stochastic", "overlap": 1, "mix": 0.5}
        )

    @harness.long
    def test_overlapped_steps_are_kept_as_in_one_process(self):
        for flatten in (False, True):
            sync = {"transfer": "fast", "up": "fp32", "down": "fp32", "overlap": "50%"}
            self.check(2, "optimizer", sync | {"flatten": flatten})

    @harness.long
    def test_every_codec_and_shard_mode(self):
        codecs = choices.codecs()
        for i, codec in enumerate(codecs):
            # Four ranks are more than the model has frames.
            with self.subTest(codec):
                flatten = codec in ("fp16", "int8", "int4")
                # Ranks add gradients in another order, which flips a few of int4's roundings.
                # Later rounds amplify those, so its case does not move with the list's order.
                ranks = 3 if codec == "int4" else 2 + i // 3 % 3
                self.check(ranks, SHARDS[i % 3], {"up": codec, "flatten": flatten})

    @harness.long
    def test_fragments_under_way_at_once(self):
        model = {"layers": 2, "ffn": 6000}
        for more in ({"overlap": 1, "mix": 0.5}, {"stagger": False}, {"transfer": "fast"}):
            with self.subTest(more):
                self.check(2, "gradients", {"fragments": 2, "up": "int8", **more}, model)

    @harness.long
    def test_shares_of_many_messages(self):
        self.check(2, "gradients", {"down": "fp16"}, {"layers": 1, "ffn": 110_000})


class Failures(Case):
    @harness.alone
    def test_a_killed_rank_ends_the_island_which_then_rejoins(self):
        change = {"sync": {"deadline": "2s"}, "join": {"lease": "5s"}, **harness.leased()}
        if harness.LONG:
            # Most of the time then goes into divided syncs, where the kills fall.
            change["model"], change["sync"] = DIVISIBLE, {"interval": 1, "up": "int8"}
        light = {"checkpoint": {"with_update": False}}
        with harness.Cluster(rounds=FOREVER, change=change) as cluster:
            cluster.start_coordinator()
            cluster.start_worker(1, change=light)
            for kill in range(20 if harness.LONG else 2):
                worker = cluster.start_worker(0, None, island(3, SHARDS[kill // 3 % 3]), light)
                contributes(cluster, 0)
                os.kill(pid_of(cluster, worker, kill % 3), signal.SIGKILL)
                self.assertEqual(worker.wait(10 if harness.LONG else harness.PATIENCE), 75)
                self.assertIn(f"rank {kill % 3} is gone", worker.log())
                contributes(cluster, 1)
            cluster.start_worker(0, None, island(2), light)
            contributes(cluster, 0)
            self.assertEqual(len(cluster.status()["workers"]), 2)
            self.check_ledger(cluster)

    @harness.margins(3, 15, 50)
    def test_only_a_silent_rank_times_out(self, seconds):
        with harness.Cluster() as cluster:
            cluster.start_coordinator()
            worker = cluster.start_worker(0, flags=[*island(2), f"--island-timeout={seconds}s"])
            cluster.wait(lambda: "joined" in worker.log() or worker.code(), "the island starts")
            harness.require(worker.code() is None, "both ranks start in time")
            time.sleep(seconds + 0.5)  # The run waits for its second worker.
            harness.require(worker.code() is None, f"a waiting island lives on:\n{worker.log()}")
            os.kill(pid_of(cluster, worker, 1), signal.SIGSTOP)
            self.check_one_error(worker, 75, f"rank 1 has been silent for {seconds}s")

    def test_ranks_that_do_not_fit_together(self):
        for flags, ranks, text in (
            (["--island-shard=optimizer"], 2, 'island.shard is "optimizer", but "none" on rank 0'),
            ([], 3, "it expects 3 ranks"),
        ):
            with self.subTest(text), harness.Cluster() as cluster:
                port = harness.free_port()
                first = cluster.start_worker(0, rank_env(0, 2, port))
                self.assertEqual(cluster.start_worker(1, rank_env(1, ranks, port), flags).wait(), 2)
                self.check_one_error(first, 2, text)

    def test_strays_are_ignored_and_another_version_is_refused(self):
        hello = {"rank": 1, "ranks": 2, "host": "old", "problem": ""}
        hello = json.dumps({**hello, "settings": {"build version": "0.0.1"}}).encode()
        with harness.Cluster() as cluster:
            port = harness.free_port()
            worker = cluster.start_worker(0, rank_env(0, 2, port) | {SECRET: "ours"})
            for sent in (b"GET / HTTP/1.0", frame(b"[]"), frame(hello), frame(bytes(64)), b""):
                peer = self.enterContext(socket.socket())
                cluster.wait(lambda p=peer: p.connect_ex(("127.0.0.1", port)) == 0, "it listens")
                peer.sendall(sent)
            other_job = cluster.start_worker(1, rank_env(1, 2, port) | {SECRET: "theirs"})
            self.check_one_error(other_job, 2, "rank 0 has another secret")
            nonces = peer.recv(36, socket.MSG_WAITALL)[4:] + bytes(32)
            proof = hmac.digest(b"ours", b"rank" + nonces, "sha256")
            peer.sendall(frame(nonces[32:] + proof) + frame(hello))
            self.check_one_error(worker, 2, 'rank 1 on old: build version is "0.0.1"')

    def test_several_nodes_without_a_secret_are_refused(self):
        with harness.Cluster() as cluster:
            env = {"MASTER_ADDR": "127.0.0.2", "SLURM_JOB_ID": ""}
            worker = cluster.start_worker(0, env, ["--nodes=2"])
            self.assertEqual(worker.wait(), 2)
            self.assertIn(SECRET, worker.log())

    def test_a_rank_that_never_arrives_is_named(self):
        with harness.Cluster() as cluster:
            for rank in (0, 1):
                env = rank_env(rank, 2, harness.free_port())
                cluster.start_worker(rank, env, ["--island-timeout=1s"])
            for rank, worker in cluster.workers.items():
                self.check_one_error(worker, 75, f"rank {1 - rank} did not arrive")

    @needs_gpu
    def test_more_ranks_than_devices(self):
        with harness.Cluster() as cluster:
            cluster.start_coordinator()
            worker = cluster.start_worker(0, GPU_ENV, island(2), program=GPU_WORKER)
            self.check_one_error(worker, 2, "more ranks than devices")


class Checkpoints(Case):
    @harness.long
    def test_the_state_survives_other_ranks_and_node_local_disks(self):
        change = {"model": DIVISIBLE, "sync": {"interval": 2, "up": "int8"}}
        with harness.Cluster(workers=1, rounds=FOREVER, change=change) as cluster:
            cluster.start_coordinator()
            worker = cluster.start_worker(0, flags=island(3))
            contributes(cluster, 0)
            cluster.ctl("pause")
            os.kill(pid_of(cluster, worker, 2), signal.SIGTERM)
            self.assertEqual(worker.wait(), 0, worker.log())
            cluster.wait_status(lambda now: "PAUSED" in now["phase"].upper(), "it is paused")
            # The last update may have ended a round. Once that is merged, nothing moves any more.
            worker = cluster.start_worker(0, flags=island(3))
            cluster.wait_log(worker, "from a checkpoint")
            cluster.wait_status(holds_the_newest_version, "it has caught up")
            worker.terminate()
            self.assertEqual(worker.wait(), 0, worker.log())
            sequence, before = saved_state(cluster)
            self.assertTrue(any(before["exp_avg"]) and any(before["residual"]))

            def two_disks():
                port = harness.free_port()
                flags = ["--island-shard=optimizer"]
                return [cluster.start_worker(i, rank_env(i, 2, port), flags) for i in (0, 1)]

            for start in (lambda: [cluster.start_worker(0)], two_disks, two_disks):
                ranks = start()
                cluster.wait_log(ranks[0], "from a checkpoint")
                ranks[0].terminate()
                self.assertEqual({rank.wait() for rank in ranks}, {0})
                self.assertNotIn("damaged", ranks[0].log())
                previous, (sequence, after) = sequence, saved_state(cluster)
                self.assertGreater(sequence, previous)
                for name in ("exp_avg", "exp_avg_sq", "anchor", "residual"):
                    self.assertTrue(after[name] == before[name], name)
            self.assertEqual(len(list(Path(cluster.path("scratch-0")).glob("*.rank-*"))), 2)

            worker = cluster.start_worker(0, flags=island(2))  # Without the second disk.
            cluster.wait_log(worker, "the share of rank 1 is missing")
            cluster.ctl("resume")
            contributes(cluster, 0)
            self.check_ledger(cluster)

    @harness.long
    def test_a_rank_that_dies_while_its_share_is_written_loses_nothing(self):
        # No round ends, so every checkpoint stays current.
        endless = {"sync": {"interval": 100_000}}
        cluster = self.enterContext(harness.Cluster(workers=1, rounds=100, change=endless))
        scratch = Path(cluster.path("scratch-0"))

        def start_and_ask_for_a_checkpoint(ready="from a checkpoint"):
            """Returns the island, and the steps that the checkpoint has."""
            light = {"checkpoint": {"every": "1h", "with_update": False}}
            worker = cluster.start_worker(0, None, island(2), light)
            cluster.wait_log(worker, ready)
            os.kill(pid_of(cluster, worker, 0), signal.SIGUSR1)
            asked = re.compile(r"checkpoint requested.*inner_steps=(\d+)")
            return worker, int(cluster.wait(lambda: asked.search(worker.log()), "it begins")[1])

        def kill_rank_1(worker):
            os.kill(pid_of(cluster, worker, 1), signal.SIGKILL)
            self.assertEqual(worker.wait(), 75)

        cluster.start_coordinator()
        worker, saved = start_and_ask_for_a_checkpoint("has the global model")
        cluster.wait((scratch / "checkpoint-000001.ckpt").exists, "it is complete")
        kill_rank_1(worker)

        # A lease blocks rank 1 when it opens its share, as a stuck disk would.
        share = scratch / "checkpoint-000002.rank-1"
        share.touch()
        self.addCleanup(signal.signal, signal.SIGIO, signal.signal(signal.SIGIO, lambda *_: None))
        with share.open() as leased:
            fcntl.fcntl(leased, fcntl.F_SETLEASE, fcntl.F_RDLCK)
            worker, begun = start_and_ask_for_a_checkpoint()
            before = max(begun, steps_made(cluster))
            cluster.wait(lambda: steps_made(cluster) > before + 2, "training continues")
            cluster.wait(share.with_suffix(".rank-0").exists, "rank 0 writes its share")
            kill_rank_1(worker)
            harness.require(share.stat().st_size == 0, "the lease lasts until the rank is killed")
        self.assertEqual(saved_state(cluster)[0], 1)

        worker, _ = start_and_ask_for_a_checkpoint()
        self.assertRegex(worker.log(), rf"from a checkpoint.*inner_steps={saved}\b")
        cluster.wait((scratch / "checkpoint-000002.ckpt").exists, "it is complete")
        self.assertNotIn("damaged", worker.log())

    def test_each_rank_restores_its_own_share(self):
        change = {"model": {"layers": 2, "ffn": 60_000}, "sync": {"interval": 100_000}}
        change["train"] = {"tokens": "1T", "optimizer": {"name": "muon"}}
        settings = {"checkpoint": {"every": "1h"}, "drain_timeout": "10m"}
        cluster = self.enterContext(harness.Cluster(workers=1, change=change))
        cluster.start_coordinator()
        worker = cluster.start_worker(0, None, island(4), settings)
        cluster.wait_log(worker, "has the global model")
        os.kill(pid_of(cluster, worker, 0), signal.SIGUSR1)
        scratch = Path(cluster.path("scratch-0"))
        cluster.wait((scratch / "checkpoint-000001.ckpt").exists, "it is complete")
        os.kill(pid_of(cluster, worker, 1), signal.SIGKILL)
        self.assertEqual(worker.wait(), 75)
        shares = [(scratch / f"checkpoint-000001.rank-{rank}").stat() for rank in range(4)]
        # Muon's absent second moments are a quarter of the state.
        on_disk = sum(512 * share.st_blocks for share in shares)
        self.assertLess(on_disk, 0.85 * sum(share.st_size for share in shares))

        worker = cluster.start_worker(0, None, island(4), settings)
        cluster.wait_log(worker, "from a checkpoint")
        for rank, share in enumerate(shares):
            counters = Path(f"/proc/{pid_of(cluster, worker, rank)}/io").read_text()
            self.assertLess(int(re.search(r"rchar: (\d+)", counters)[1]), 1.5 * share.st_size)

    def test_a_failing_checkpoint_is_a_finding_until_one_is_written(self):
        change = {"sync": {"interval": 1_000_000}, "train": {"tokens": "1T"}}
        cluster = self.enterContext(harness.Cluster(workers=1, change=change))
        cluster.start_coordinator()
        worker = cluster.start_worker(0)
        cluster.wait_log(worker, "has the global model")
        obstacle = Path(cluster.path("scratch-0", "checkpoint-000099.ckpt", "in-the-way"))
        obstacle.mkdir(parents=True)

        def has_finding(status):
            return "checkpoint" in [finding["kind"] for finding in status["health"]]

        cluster.wait_status(has_finding, "the finding appears")
        obstacle.rmdir()
        cluster.wait_status(lambda status: not has_finding(status), "the finding clears")

    def test_swapped_nodes_get_a_warning_and_keep_the_old_shares(self):
        change = {"sync": {"interval": FOREVER}, "train": {"tokens": "1T"}}
        cluster = self.enterContext(harness.Cluster(workers=1, change=change))
        cluster.start_coordinator()

        def train_on(*nodes):
            port = harness.free_port()
            same = {"name": "worker-0", "shard": "train-0.bin", "drain_timeout": "2m"}
            ranks = [
                cluster.start_worker(node, rank_env(rank, 2, port), change=same)
                for rank, node in enumerate(nodes)
            ]
            cluster.wait_log(ranks[0], "has the global model")
            ranks[0].terminate()
            self.assertEqual({rank.wait() for rank in ranks}, {0}, ranks[0].log())
            return ranks[0].log()

        def shares():
            return {(path, path.read_bytes()) for path in Path(cluster.dir).glob("*/*.rank-*")}

        train_on(0, 1)
        old = shares()
        self.assertIn("if rank 0 was on another node", train_on(1, 0))
        self.assertTrue(old < shares())

    def test_a_node_that_cannot_write_its_shares_is_named_at_the_start(self):
        with harness.Cluster() as cluster:
            port = harness.free_port()
            first = cluster.start_worker(0, rank_env(0, 2, port))
            Path(cluster.path("scratch-1")).touch()
            self.assertEqual(cluster.start_worker(1, rank_env(1, 2, port)).wait(), 2)
            self.check_one_error(first, 2, "scratch must be writable on every node")
            self.assertIn("rank 1", first.log())

    def test_a_killed_island_resumes_bit_for_bit(self):
        digests = set()
        change = {"model": DIVISIBLE, "sync": {"up": "int8", "interval": 2}}
        change["train"] = {"tokens": 16 * harness.BATCH_TOKENS}
        for kill in (False, True):
            with harness.Cluster(workers=1, change=change) as cluster:
                cluster.start_coordinator()
                worker = cluster.start_worker(0, flags=island(2))
                if kill:
                    cluster.wait_log(worker, "round 3 (2/2)")
                    worker.kill()
                    # Rank 0 may outlive its launcher, and holds this lock until then.
                    with open(cluster.path("scratch-0", "LOCK"), "ab") as lock:
                        fcntl.flock(lock, fcntl.LOCK_EX)
                    cluster.start_worker(0, flags=island(2))
                digests.add(cluster.finish())
        self.assertEqual(len(digests), 1)


if __name__ == "__main__":
    harness.main()
