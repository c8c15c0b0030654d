"""A site with a bridge on every rank: its results, its traffic, its restarts and its failures."""

import contextlib
import itertools
import json
import math
import os
import signal
import socket
import struct
import time
import unittest
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any
from unittest import mock

import torch
import torch.distributed as dist
from support import INTERVAL, TOKENS, Run, assert_holds, children, diloco, harness
from torch import nn
from torch.distributed.device_mesh import init_device_mesh
from torch.distributed.fsdp import fully_shard
from torch.distributed.tensor import DTensor, distribute_tensor
from two_layouts import Tensors, job, start_job

from diloco._base import hosts
from diloco._base.ranks import Ranks
from diloco._resume.resume import Resume
from diloco._worker.session import Session

EXACT = {"sync": {"up": "fp32"}, "outer": {"lr": 1, "momentum": 0}, "screen": {"replay": False}}


def make(layout: Callable[[nn.Module], object] | None = None) -> nn.Module:
    """The model has five frames, so that shares end inside tensors and inside their rows."""
    torch.manual_seed(0)
    widths = (30, 12001, 30, 9001, 30)
    layers = [nn.Linear(*pair) for pair in itertools.pairwise(widths)]
    model = nn.Sequential(nn.Embedding(11, 30), *layers, nn.BatchNorm1d(30), nn.Linear(30, 11))
    for parameter in model.parameters():  # Sums of such values are exact.
        parameter.detach().mul_(1024).round_().div_(1024)
    if layout:
        layout(model)
    return model


def sharded(model: nn.Module) -> None:
    fully_shard(model, mesh=init_device_mesh("cpu", (dist.get_world_size(),)))


def hybrid(model: nn.Module) -> None:
    fully_shard(model, mesh=init_device_mesh("cpu", (2, 2), mesh_dim_names=("a", "b")))


def steps(worker: diloco.Worker, model: nn.Module, optimizer: Any, noise: float) -> Iterator[None]:
    """The gradient is 1 plus noise that depends only on the position."""
    for _ in worker.batches(itertools.count()):
        generator = torch.Generator().manual_seed(worker.position)
        for tensor in model.parameters():
            gradient = torch.rand(tensor.shape, generator=generator).mul_(noise).add_(1)
            if isinstance(tensor, DTensor):
                mesh, placements = tensor.device_mesh, tensor.placements
                gradient = distribute_tensor(gradient, mesh, placements, src_data_rank=None)
            tensor.grad = gradient
        # Only the first rank's buffers count.
        model[5].running_mean += noise * (1 + dist.get_rank())
        optimizer.step()
        yield


def train(
    run: Run, layout: Any = sharded, noise: float = 0, most: int | None = None, **options: Any
) -> nn.Module:
    model = make(layout)
    optimizer = torch.optim.SGD(model.parameters(), lr=2**-10)
    with run.worker(model, optimizer, resume=False, **options) as worker:
        list(itertools.islice(steps(worker, model, optimizer, noise), most))
    return model


def after(count: int) -> Tensors:
    """Returns the parameters after so many steps without noise."""
    return {name: each.detach() - count * 2**-10 for name, each in make().named_parameters()}


class Results(unittest.TestCase):
    def result(self, sync: dict[str, Any], ranks: int, layout: Any) -> Tensors:
        def rank_main() -> None:
            # The transfers then take several windows, and a window several turns.
            with (
                mock.patch("diloco._base.bridge._WINDOW_BYTES", 4 * 200_000),
                mock.patch("diloco._base.exchange._MOST_BUFFERED", 300_000),
            ):
                model = train(run, layout, noise=100, on_sync=lambda _: None)
            assert_holds(model, run.export(out=f"rank-{dist.get_rank()}"))

        with Run(make(), rounds=3, sync=sync, outer={"momentum": 0}) as run:
            job(run, ranks, rank_main)
            return run.export()

    def check(self, sync: dict[str, Any], *sites: tuple[int, Any]) -> None:
        wanted = self.result(sync, 1, None)
        for ranks, layout in sites:
            with self.subTest(sync=sync, ranks=ranks):
                found = self.result(sync, ranks, layout)
                torch.testing.assert_close(found, wanted, rtol=0, atol=0)

    def test_a_blocking_sync_with_a_residual(self) -> None:
        self.check({"up": "int8"}, (3, sharded))

    def test_a_fast_sync_that_keeps_its_overlap(self) -> None:
        self.check({"transfer": "fast", "overlap": "50%"}, (2, sharded))

    def test_a_flattened_sync_with_overlap(self) -> None:
        sync = {"preset": "spectral_streaming", "flatten": True, "fragments": 2, "overlap": 1}
        self.check(sync, (3, None), (4, hybrid))

    @harness.long
    def test_every_exact_preset_and_every_codec(self) -> None:
        import choices  # `support` puts it on the path.

        exact = [name for name in choices.presets() if "decoupled" not in name]
        presets = [{"preset": name, "flatten": "spectral" in name} for name in exact]
        for sync in (*presets, *({"up": codec, "down": codec} for codec in choices.codecs())):
            streams = {"fragments": 2, "overlap": 1} if "streaming" in str(sync) else {}
            self.check(sync | streams, *((ranks, sharded) for ranks in (2, 3, 4)))

    def test_a_replica_that_drifts_changes_nothing_and_is_brought_back(self) -> None:
        def rank_main(drift: float) -> None:
            model = make()
            optimizer = torch.optim.SGD(model.parameters(), lr=2**-10)
            with run.worker(model, optimizer, resume=False) as worker:
                for step, _ in enumerate(steps(worker, model, optimizer, 1)):
                    if step == INTERVAL + 2:
                        for tensor in model.parameters():
                            tensor.data += drift * dist.get_rank()
                    if step == 3 * INTERVAL:
                        own = nn.utils.parameters_to_vector(model.parameters()).detach()
                        dist.broadcast(first := own.clone(), 0)
                        torch.testing.assert_close(own, first, rtol=0, atol=0)

        results = []
        for drift in (0, 2**-8):
            with Run(make(), rounds=4, sync={"overlap": 1, "mix": 0.5}) as run:
                job(run, 2, rank_main, drift)
                results.append(run.export())
        torch.testing.assert_close(*results, rtol=0, atol=0)

    def test_a_value_passes_between_ranks_at_most_once_in_each_direction(self) -> None:
        # Half of the values are on the rank of their frames already.
        self.check_traffic(sharded, 1, overlap=1, mix=0.5)
        # Rank 1 fetches its two frames from the first replica, and each rank writes to the other.
        self.check_traffic(None, 1.4)

    def check_traffic(self, layout: Any, models: float, **sync: Any) -> None:
        def rank_main() -> None:
            def counted(ranks: Ranks, sent: torch.Tensor, *sizes: Any) -> torch.Tensor:
                moved.add_(len(sent))
                return all_to_all(ranks, sent, *sizes)

            model, moved, all_to_all = make(layout), torch.tensor(0), Ranks.all_to_all
            optimizer = torch.optim.SGD(model.parameters(), lr=0.01)
            with run.worker(model, optimizer, resume=False) as worker:
                loop = steps(worker, model, optimizer, 1)
                with mock.patch.object(Ranks, "all_to_all", counted):
                    list(itertools.islice(loop, INTERVAL + 2))
            dist.all_reduce(moved)
            self.assertGreater(worker.version, 0)
            size = sum(each.numel() for each in model.parameters())
            self.assertAlmostEqual(moved.item() / size, models, delta=0.1)

        with Run(make(), sync=sync) as run:
            job(run, 2, rank_main)


class Meeting(unittest.TestCase):
    def test_strangers_neither_join_nor_delay_nor_end_the_site(self) -> None:
        def meet(session: Session, ranks: Ranks, message: Any, own: Any = Session._meet) -> None:
            if ranks.leads:
                port = message["port"]
                with self.assertRaises(ConnectionRefusedError):
                    socket.create_connection(("127.0.0.1", port))
                hello = json.dumps({"rank": 1, "ranks": 2}).encode()
                for frames in (*[[]] * 20, [b"{}"], [hello], [b"0" * 32, hello]):
                    strangers.append(socket.create_connection(("127.0.0.2", port)))
                    strangers[-1].sendall(b"".join(struct.pack("=I", len(f)) + f for f in frames))
            own(session, ranks, message)

        def rank_main() -> None:
            with (
                mock.patch.object(Session, "_meet", meet),
                mock.patch("diloco._base.hosts._machine", lambda: [str(dist.get_rank())]),
                mock.patch("diloco._base.hosts._gloo_address", lambda: "127.0.0.2"),
                mock.patch.dict(os.environ, DILOCO_ISLAND_TIMEOUT="20s"),
            ):
                train(run)
            for stranger in strangers:
                with stranger, contextlib.suppress(ConnectionResetError):
                    # A stranger gets at most the frames of a nonce and of a refusal.
                    self.assertIn(len(stranger.makefile("rb").read()), (0, 36, 40))

        strangers: list[socket.socket] = []
        with Run(make(), rounds=1) as run:
            job(run, 2, rank_main)
            self.assertEqual(run.folded(), INTERVAL * TOKENS)

    @unittest.skipIf(len(os.sched_getaffinity(0)) < 2, "a pool needs two CPUs")
    def test_ranks_on_the_same_cpus_divide_them(self) -> None:
        def rank_main() -> None:
            def threads(cpus: set[int]) -> int:
                model = make()
                optimizer = torch.optim.SGD(model.parameters())
                with (
                    mock.patch("os.sched_getaffinity", lambda _: cpus),
                    run.worker(model, optimizer, resume=False) as worker,
                ):
                    list(itertools.islice(steps(worker, model, optimizer, 0), INTERVAL + 1))
                    return len(os.listdir(f"/proc/{children().pop()}/task"))

            shared, pinned = threads({0, 1}), threads({dist.get_rank()})
            if dist.get_rank() == 1:
                self.assertLess(shared, pinned)

        with Run(make(), rounds=9, **EXACT) as run:
            job(run, 2, rank_main)

    def test_an_interface_may_have_only_ipv6(self) -> None:
        table = f"fe80{1:028x} 09 40 20 80 only6\nfd00{7:028x} 09 40 00 80 only6\n"
        with (
            mock.patch.dict(os.environ, GLOO_SOCKET_IFNAME="only6,lo"),
            mock.patch.object(Path, "read_text", lambda _: table),
        ):
            self.assertEqual(hosts._gloo_address(), "fd00::7")

    def test_an_address_of_the_host_name_that_cannot_be_bound_is_passed_over(self) -> None:
        found = [(socket.AF_INET, 0, 0, "", (host, 0)) for host in ("192.0.2.1", "127.0.0.2")]
        with (
            mock.patch.dict(os.environ, GLOO_SOCKET_IFNAME=""),
            mock.patch("socket.getaddrinfo", lambda *_: found),
        ):
            self.assertEqual(hosts._gloo_address(), "127.0.0.2")

    def test_containers_that_share_a_network_are_one_machine(self) -> None:
        with mock.patch("socket.gethostname", side_effect=["a", "b"]):
            self.assertEqual(hosts._machine(), hosts._machine())


class Plan(unittest.TestCase):
    def plan(self, layers: int, width: int, ffn: int, ranks: int, **sync: Any) -> Any:
        """Plans a Llama 3, whose file has only a header and a hole."""
        block = [*2 * [(width, width), (1024, width), (ffn, width), (width,)], (width, ffn)]
        shapes = {f"layers.{n}.w{k}": s for n in range(layers) for k, s in enumerate(block)}
        shapes |= {"table": (128256, width), "head": (128256, width)}
        header, end = {"__metadata__": {"diloco.kind.table": "embedding"}}, 0
        for name, shape in shapes.items():
            offsets = [end, end := end + 2 * math.prod(shape)]
            header[name] = {"dtype": "BF16", "shape": shape, "data_offsets": offsets}
        text = json.dumps(header).encode()
        train = {"tokens": "100B", "batch_tokens": 1 << 22}
        with Run(train=train, sync={"interval": 100, "overlap": 5, **sync}) as run:
            Path(run.initial).write_bytes(len(text).to_bytes(8, "little") + text)
            os.truncate(run.initial, 8 + len(text) + end)
            path = run.write_run_file()
            ideal = "--port=1000000", "--disk=1000000", "--cores=1000000", "--round-trip=0s"
            flags = f"--ranks={ranks}", "--step=2s", *ideal, "--json"
            return json.loads(run.must("plan", path, *flags))

    def test_the_ranks_divide_the_pause_the_memory_and_the_checkpoints(self) -> None:
        alone, site = (self.plan(32, 4096, 14336, ranks, flatten=True) for ranks in (1, 64))
        self.assertEqual(alone["python_site"]["bridge_bytes"], alone["worker_bytes"])
        self.assertGreater(alone["pauses"]["sync_seconds"], 15)
        self.assertLess(site["pauses"]["sync_seconds"], 5)
        sizes = site["python_site"]
        self.assertEqual(sizes["basis"], "computed")
        # A rank has 0.5 GB of the model, a copy of that, and half as much of each fp16 file.
        self.assertAlmostEqual(sizes["bridge_bytes"] / 1e9, 1.5 + 0.2, delta=0.05)
        disk = sizes["first_disk_bytes"] + 63 * sizes["other_disk_bytes"]
        self.assertEqual(disk, site["scratch_bytes"])

    def test_llama_3_70b_on_512_gpus(self) -> None:
        plan = self.plan(80, 8192, 28672, 512, preset="spectral_streaming", flatten=True)
        self.assertLess(plan["pauses"]["sync_seconds"], 10)
        self.assertLess(plan["python_site"]["bridge_bytes"], 2e9)


class Restarts(unittest.TestCase):
    def test_a_checkpoint_resumes_on_another_number_of_ranks(self) -> None:
        """One rank writes the single file that earlier releases wrote for any number."""

        def rank_main(done: int) -> None:
            model = make(sharded)
            optimizer = torch.optim.SGD(model.parameters(), lr=2**-10)
            with run.worker(model, optimizer, resume=False) as worker:
                assert_holds(model, after(done))
                next(steps(worker, model, optimizer, 0))
                if dist.get_rank() == 0:  # The step cannot be submitted, so it is saved.
                    os.kill(run.coordinator.pid, signal.SIGKILL)

        with Run(make(), **EXACT) as run:
            for done, ranks in enumerate((1, 3, 2)):
                start_job(run, ranks, rank_main, done)
                run.coordinator.wait()
                run.coordinator = None
                run.join_forks()
                run.start_coordinator()
            self.assertTrue(list(Path(run.path("site-0")).glob("checkpoint-*.rank-1")))
            job(run, 1, train, run)
            assert_holds_after(run)

    def test_a_checkpoint_copies_a_share_of_the_local_model_once(self) -> None:
        def rank_main() -> None:
            model, peaks = nn.Linear(4096, 4096), []
            dist.broadcast(model.weight.data, 0)
            dist.broadcast(model.bias.data, 0)
            optimizer = torch.optim.SGD(model.parameters())
            with run.worker(model, optimizer, resume=False) as worker:
                (bridge,) = children()
                for _ in itertools.islice(worker.batches(itertools.count()), 3):
                    status = Path(f"/proc/{bridge}/status").read_text()
                    peaks.append(int(status.partition("VmHWM:")[2].split()[0]) << 10)
                    if len(peaks) == 1 and dist.get_rank() == 0:
                        os.kill(bridge, signal.SIGUSR1)  # This asks for a checkpoint.
                    time.sleep(1)
                    model.bias.grad = torch.ones(4096)
                    optimizer.step()
            if dist.get_rank() == 1:
                share = 4 * model.weight.numel() / 2
                # Buffers of fixed size add about half a share to the two copies.
                self.assertAlmostEqual((peaks[-1] - peaks[0]) / share, 2.4, delta=0.5)

        with Run(nn.Linear(4096, 4096), sync={"interval": 100}) as run:
            job(run, 2, rank_main)

    def test_no_rank_leaves_the_block_while_another_saves_its_state(self) -> None:
        def save(resume: Resume, position: int, own: Any = Resume.save) -> None:
            time.sleep(2 * dist.get_rank())
            own(resume, position)
            Path(run.path(f"saved-{dist.get_rank()}")).touch()

        def rank_main() -> None:
            model = make(sharded)
            optimizer = torch.optim.SGD(model.parameters(), lr=2**-10)
            with (
                mock.patch.object(Resume, "save", save),
                mock.patch.object(Resume, "save_is_due", lambda _: False),
                run.worker(model, optimizer) as worker,
            ):
                next(steps(worker, model, optimizer, 0))
            self.assertTrue(Path(run.path("saved-1")).exists())

        with Run(make()) as run:
            job(run, 2, rank_main)


def assert_holds_after(run: Run) -> None:
    """The global model has each step that the run has counted exactly once."""
    wanted, found = after(run.folded() // TOKENS), run.export()
    torch.testing.assert_close({name: found[name] for name in wanted}, wanted, rtol=0, atol=0)


class Failures(unittest.TestCase):
    def fail_in(
        self, run: Run, victim: int, number: int, harm: Callable[[], None], cause: str
    ) -> None:
        """Harms a site of three ranks just before a transfer. Number 0 loads the model."""

        def rank_main() -> None:
            def transfer(session: Session, *arguments: Any, own: Any = Session._transfer) -> None:
                place = next(count) if session._has_stepped else 0
                if place == number and dist.get_rank() == victim:
                    harm()
                assert session._bridge
                session._bridge._is_pinned = True
                own(session, *arguments)

            count = itertools.count(1)
            with (
                mock.patch.object(Session, "_transfer", transfer),
                mock.patch("diloco._base.bridge._cuda") as cuda,
                mock.patch.object(Ranks, "close", autospec=True, side_effect=Ranks.close) as close,
            ):
                with self.assertRaisesRegex(diloco.DilocoError, cause):
                    train(run)
            self.assertFalse(children())
            # A broken collective may have left a kernel that never ends.
            if close.call_args.args[0].is_broken:
                cuda().cudaHostUnregister.assert_not_called()
            os._exit(0)  # The group may lack a rank.

        start_job(run, 3, rank_main)
        harmed = run._forks.pop(victim - 3)
        run.join_forks()
        harmed.kill()
        harmed.join()

    def kill(self, *cases: tuple[str, int, int], **sync: Any) -> None:
        def kill_bridge() -> None:
            os.kill(children().pop(), signal.SIGKILL)

        with Run(make(), rounds=2 * len(cases) + 2, **harness.merged(EXACT, {"sync": sync})) as run:
            for what, victim, number in cases:
                with self.subTest(what=what, victim=victim, number=number):
                    folded = run.folded()
                    if what == "bridge":
                        cause = (
                            f"rank {victim} is gone" if victim else "killed by signal 9|0 is gone"
                        )
                        self.fail_in(run, victim, number, kill_bridge, cause)
                    else:
                        cause = f"rank {victim}: its Python process has died"
                        self.fail_in(run, victim, number, lambda: os._exit(0), cause)
                    self.assertGreaterEqual(run.folded(), folded)
            job(run, 2, train, run)
            self.assertEqual(run.folded(), run.settings["train"]["tokens"])
            assert_holds_after(run)

    def test_a_killed_rank_or_bridge_ends_every_rank_with_the_cause(self) -> None:
        self.kill(("rank", 2, 0), ("bridge", 2, 1), ("rank", 1, 2))

    @harness.long
    def test_any_process_at_any_transfer(self) -> None:
        self.kill(*itertools.product(("bridge", "rank"), range(3), range(4)))

    @harness.long
    def test_a_node_that_falls_silent(self) -> None:
        def freeze() -> None:
            (bridge,) = children()
            pid.write_text(str(bridge))
            os.kill(bridge, signal.SIGSTOP)
            signal.raise_signal(signal.SIGSTOP)

        with Run(make(), **EXACT) as run, mock.patch.dict(os.environ, DILOCO_ISLAND_TIMEOUT="10s"):
            pid = Path(run.path("pid"))
            for victim in (0, 2):
                try:
                    self.fail_in(run, victim, 2, freeze, f"rank {victim} has been silent for 10s")
                finally:
                    os.kill(int(pid.read_text()), signal.SIGKILL)

    def test_an_expired_drain_timeout_ends_every_rank_without_an_error(self) -> None:
        def hook(sync: diloco.Sync) -> None:
            sync.worker.stop()
            run.wait(lambda: not children(), "the bridge ends")

        with Run(make()) as run:
            job(run, 2, lambda: train(run, on_sync=hook, drain_timeout=1))
            self.assertEqual(run.folded(), INTERVAL * TOKENS)

    def test_a_value_that_is_not_finite_in_another_share_is_named_and_the_site_leaves(self) -> None:
        def rank_main() -> None:
            model = make()
            optimizer = torch.optim.SGD(model.parameters())
            with self.assertRaisesRegex(diloco.DilocoError, r"rank 1: 4.bias\[7\] is not finite"):
                with run.worker(model, optimizer) as worker:
                    for _ in steps(worker, model, optimizer, 0):
                        model[4].bias.data[7] = torch.nan

        with Run(make()) as run:
            job(run, 2, rank_main)
            self.assertEqual(run.folded(), 0)
            self.assertEqual([each["membership"] for each in run.status()["workers"]], ["left"])

    def test_a_buffer_in_another_share_that_overflows_fp16_is_named(self) -> None:
        def rank_main() -> None:
            model = make()
            optimizer = torch.optim.SGD(model.parameters())
            with self.assertRaisesRegex(
                diloco.DilocoError, "rank 1: 5.running_var.*overflows fp16"
            ):
                with run.worker(model, optimizer) as worker:
                    for _ in steps(worker, model, optimizer, 0):
                        model[5].running_var += 1e6

        with Run(make(), sync={"up": "fp16"}) as run:
            job(run, 2, rank_main)
