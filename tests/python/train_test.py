"""The parts of the trainer transformers that need no run: initial files, passes and the guards."""

import contextlib
import io
import json
import multiprocessing
import tempfile
import unittest
from collections.abc import Callable
from pathlib import Path
from unittest import mock

import support  # noqa: F401  (It puts the package and the harness on the path.)
import torch
import torch.distributed as dist
import transformers
from safetensors import safe_open
from torch.distributed.tensor import DTensor, distribute_tensor
from transformers_run import LLAMA, SHAPES

from diloco import TemporaryDilocoError
from diloco._base.ranks import Ranks
from diloco._model.tensors import Selection
from diloco.train import (
    architecture,
    constants,
    initial,
    launcher,
    memory,
    micro_batch,
    placement,
    site,
    trainer,
)

CPU = torch.device("cpu")
ADAMW = {"beta1": 0.9, "beta2": 0.95, "eps": 1e-8, "weight_decay": 0.1, "clip": 1}
REMOTE_CODE = """
from pathlib import Path
from transformers import LlamaConfig, LlamaForCausalLM
Path({marker!r}).touch()
class OwnConfig(LlamaConfig):
    model_type = "own"
class OwnModel(LlamaForCausalLM):
    config_class = OwnConfig
"""


def machine(scratch="", **change):
    settings = {"device": "cpu", "threads": 1, "cpus": 1, "memory_bytes": 1 << 33, "shard": "auto"}
    settings |= {"micro_batch": 0, "recompute": False, "slurm": False, "alone": False}
    return placement.Machine(**settings | change, scratch=str(scratch))


class Case(unittest.TestCase):
    def setUp(self):
        self.home = Path(self.enterContext(tempfile.TemporaryDirectory()))
        self.source = self.home / "source"
        self.source.mkdir()
        self.enterContext(mock.patch.object(initial, "avoid_gpu_kernels"))

    def init(self, *flags, shape=None):
        """Returns the exit code and what the command has printed."""
        if shape:
            (self.source / "config.json").write_text(json.dumps(shape))
        own = [f"--source={self.source}", f"--out={self.home}/initial.safetensors"]
        with contextlib.redirect_stderr(io.StringIO()) as printed:
            code = initial.main([*own, "--tokenizer=none", "--tokenizer-size=256", *flags])
        return code, printed.getvalue()

    def written(self, *flags, shape=None):
        """Returns the description and the weights of a new initial file."""
        code, printed = self.init(*flags, shape=shape)
        self.assertEqual(code, 0, printed)
        file = safe_open(self.home / "initial.safetensors", "pt")
        weights = {name: file.get_tensor(name).clone() for name in file.keys()}
        weights = {k: v for k, v in weights.items() if not k.startswith("diloco.file.untrained-")}
        return json.loads(file.metadata()["diloco.file.trainer.json"]), weights


class InitialFile(Case):
    def test_only_attention_that_follows_positions_separates_documents(self):
        for family, separates in (("gemma3", True), ("qwen3-moe", True), ("qwen3.5", False)):
            description, _ = self.written("--from-scratch", shape=SHAPES[family])
            self.assertEqual(description["separates_documents"], separates, family)

    def test_a_new_model_has_the_runs_tokens_and_no_scaled_context(self):
        scaling = {"rope_type": "yarn", "factor": 4.0, "original_max_position_embeddings": 1024}
        shape = LLAMA | {"rope_scaling": scaling, "rope_theta": 5e5, "pad_token_id": 200}
        flags = ("--from-scratch", "--tokenizer=other", "--tokenizer-size=99")
        description, _ = self.written(*flags, shape=shape)
        config = json.loads(description["config"])
        self.assertEqual(config["rope_parameters"], {"rope_type": "default", "rope_theta": 5e5})
        self.assertEqual((description["vocab"], description["pad_ids"]), (99, []))
        self.assertEqual(description["context_key"], "max_position_embeddings")
        self.assertEqual(self.written("--from-scratch", shape=SHAPES["gpt2"])[0]["context_key"], "")

    def test_a_checkpoint_of_separate_experts_gives_the_tensors_in_memory(self):
        model = transformers.AutoModelForCausalLM.from_config(
            transformers.AutoConfig.for_model(**SHAPES["qwen3-moe"]), dtype=torch.bfloat16
        )
        model.save_pretrained(self.source)
        torch.testing.assert_close(self.written()[1], model.state_dict(), rtol=0, atol=0)

    def test_a_checkpoint_that_transformers_4_saved_keeps_its_settings_and_weights(self):
        config = transformers.AutoConfig.for_model(**LLAMA)
        model = transformers.AutoModelForCausalLM.from_config(config, dtype=torch.bfloat16)
        model.save_pretrained(self.source)
        old = {"rope_theta": 5e5, "rope_scaling": None, "torch_dtype": "bfloat16"}
        description, weights = self.written(shape=LLAMA | old | {"transformers_version": "4.46.0"})
        torch.testing.assert_close(weights, model.state_dict(), rtol=0, atol=0)
        self.assertEqual(json.loads(description["config"])["rope_parameters"]["rope_theta"], 5e5)

    def test_a_vision_language_checkpoint_gives_its_language_model(self):
        vision = {"hidden_size": 16, "intermediate_size": 16, "num_hidden_layers": 1}
        vision |= {"num_attention_heads": 1, "image_size": 8, "patch_size": 4}
        config = transformers.Gemma3Config(text_config=SHAPES["gemma3"], vision_config=vision)
        model = transformers.Gemma3ForConditionalGeneration(config)
        model.save_pretrained(self.source)
        description, weights = self.written()
        wanted = {f"model.{k}": v for k, v in model.model.language_model.state_dict().items()}
        torch.testing.assert_close(weights, wanted, rtol=0, atol=0)
        self.assertEqual(json.loads(description["config"])["model_type"], "gemma3_text")

    def test_each_refusal_ends_with_its_reason(self):
        bert = {"model_type": "bert", "vocab_size": 256, "hidden_size": 12, "num_hidden_layers": 1}
        for shape, flags, code, words in (
            (LLAMA, (), 66, "lacks its files of weights"),
            (LLAMA | {"quantization_config": {"bits": 4}}, (), 2, "is quantised"),
            (LLAMA | {"vocab_size": 300}, ("--from-scratch",), 2, "needs a --tokenizer"),
            (LLAMA | {"hidden_size": "wide"}, ("--from-scratch",), 2, "hidden_size"),
            ({"model_type": "unheard"}, ("--from-scratch",), 2, "upgrade that package"),
            ({"model_type": "t5"}, ("--from-scratch",), 2, "no causal language model"),
            (bert, ("--from-scratch",), 2, "see later tokens"),
            ({"layers": 2}, (), 2, "has no model_type"),
        ):
            with self.subTest(words):
                ended, printed = self.init(*flags, shape=shape)
                self.assertEqual(ended, code, printed)
                self.assertIn(words, printed.splitlines()[-1])

    def test_a_checkpoint_without_a_head_is_refused(self):
        config = transformers.AutoConfig.for_model(**SHAPES["olmo3"])
        transformers.AutoModel.from_config(config).save_pretrained(self.source)
        self.assertIn("lacks the weights lm_head.weight", self.init()[1])


class RemoteCode(Case):
    def test_code_runs_only_from_a_directory_that_the_user_names(self):
        marker = self.home / "ran"
        (self.source / "own.py").write_text(REMOTE_CODE.format(marker=str(marker)))
        names = {"AutoConfig": "own.OwnConfig", "AutoModelForCausalLM": "own.OwnModel"}
        shape = LLAMA | {"model_type": "own", "auto_map": names}
        self.assertIn("--trust-remote-code", self.init("--from-scratch", shape=shape)[1])
        self.assertFalse(marker.exists())
        cache = str(self.home / "modules")
        self.enterContext(mock.patch("transformers.dynamic_module_utils.HF_MODULES_CACHE", cache))
        (self.source / "notes.py").write_text("private = True")
        description, _ = self.written("--from-scratch", "--trust-remote-code")
        attached = safe_open(self.home / "initial.safetensors", "pt").metadata()
        self.assertEqual([key for key in attached if key.endswith(".py")], ["diloco.file.own.py"])
        self.assertTrue(marker.exists())
        with self.assertRaisesRegex(architecture.UsageError, "--trust-remote-code DIRECTORY"):
            site.build_model(description, None)
        elsewhere = {key: f"other/repository--{name}" for key, name in names.items()}
        description["config"] = json.dumps(shape | {"auto_map": elsewhere})
        self.assertEqual(type(site.build_model(description, self.source)).__name__, "OwnModel")
        (self.source / "own.py").write_text("# A later revision.")
        with self.assertRaisesRegex(architecture.UsageError, "differs from the run's in own.py"):
            site.build_model(description, self.source)

    def test_a_run_cannot_name_a_kernel_of_the_hub(self):
        keys = ("attn_implementation", "_attn_implementation_internal", "experts_implementation")
        config = SHAPES["qwen3-moe"] | dict.fromkeys(keys, "someone/kernel")
        model = site.build_model({"config": json.dumps(config)}, None)
        self.assertNotIn("someone", str(vars(model.config)))

    def test_a_run_cannot_rename_a_key_to_one_that_names_code(self):
        code = {"AutoModelForCausalLM": "someone/repository--module.Model"}
        renamed = {"x": "someone/kernel", "y": code}
        renamed["attribute_map"] = {"x": "_attn_implementation", "y": "auto_map"}
        config = site.build_model({"config": json.dumps(LLAMA | renamed)}, None).config
        self.assertEqual(
            (config._attn_implementation, hasattr(config, "auto_map")), ("sdpa", False)
        )

    def test_a_trusted_directory_cannot_name_another_repository(self):
        names = {"AutoConfig": "other/repository--absent.Config"}
        (self.source / "config.json").write_text(json.dumps(LLAMA | {"auto_map": names}))
        with self.assertRaisesRegex(architecture.UsageError, r"absent\.py"):
            with architecture.configuration(LLAMA, self.source):
                pass


class TrainerCase(Case):
    def trainer(self, shape, orthogonalizes=False, **settings):
        return self.site(*self.written("--from-scratch", shape=shape), orthogonalizes, **settings)

    def site(self, description, weights, orthogonalizes=False, **settings):
        model, ranks, own = site.build_model(description, None), Ranks(), machine(**settings)
        place = placement.plan(model, description, own, CPU, ranks)
        placement.place(model, place, ranks)
        files = {k: v.numpy().tobytes() for k, v in weights.items() if k.startswith("diloco.file.")}
        constants.load_constants(model, lambda name: files.get(f"diloco.file.{name}", b""))
        for name, held in model.state_dict().items():
            if name in weights and isinstance(held, DTensor):
                layout = (held.device_mesh, held.placements)
                held.copy_(distribute_tensor(weights[name].float(), *layout))
            elif name in weights:
                held.copy_(weights[name])
        made = trainer.Trainer(model, description, own, place)
        made.attach(Selection(model), ranks)
        made.run({"op": "start", "seed": "1 site", "orthogonalizes": orthogonalizes}, b"")
        return made, model

    def fork_ranks(self, count: int, check: Callable[[], None]) -> None:
        """Calls `check` on each rank of a new process group."""

        def main(rank: int) -> None:
            store = f"file://{self.home}/store"
            dist.init_process_group("gloo", store, rank=rank, world_size=count)
            check()
            dist.barrier()

        context = multiprocessing.get_context("fork")
        ranks = [context.Process(target=main, args=[n]) for n in range(count)]
        for rank in ranks:
            rank.start()
            self.addCleanup(rank.kill)
        for rank in ranks:
            rank.join()
            self.assertEqual(rank.exitcode, 0)

    def step(self, made, op="train", bf16=False, position=0, **step):
        ids = torch.randint(256, (6, 17), generator=torch.Generator().manual_seed(0))
        self.inputs, self.targets = ids[:, :-1], ids[:, 1:].clone()
        self.targets[0, 3:] = -1
        rows = torch.stack([self.inputs, self.targets]).int()
        request = {"op": op, "shape": rows.shape, "bf16": bf16, "z_loss": 0, "position": position}
        request["tokens"] = int((self.targets >= 0).sum())
        request["step"] = ADAMW | {"number": 1, "lr": 0, "coupled_head": False} | step
        return made.run(request, bytearray(rows.numpy().tobytes()))


class Passes(TrainerCase):
    def test_a_run_of_format_1_keeps_the_routers_loss_of_transformers(self):
        shape = SHAPES["qwen3-moe"] | {"router_aux_loss_coef": 5.0}
        description, weights = self.written("--from-scratch", shape=shape)
        del description["routers"], description["frozen"]
        made, model = self.site(description | {"format": 1}, weights)
        reply = self.step(made)
        output = model(self.inputs, output_router_logits=True)
        loss = torch.nn.functional.cross_entropy(output.logits.mT, self.targets, ignore_index=-1)
        (loss + 5 * output.aux_loss).backward()
        norm = torch.nn.utils.get_total_norm([each.grad for each in model.parameters()])
        self.assertAlmostEqual(reply["loss_sum"] / 83, loss.item(), places=5)
        self.assertAlmostEqual(reply["grad_norm"] / norm.item(), 1, places=5)

    def test_passes_halve_and_then_recompute_when_memory_runs_out(self):
        made, model = self.trainer(LLAMA)
        whole, sizes = self.step(made), []

        def limit(_module, _inputs, output):
            sizes.append(len(output))
            if len(output) > 1 or not made._blocks.recomputed:
                raise torch.OutOfMemoryError

        with model.lm_head.register_forward_hook(limit), self.assertLogs("diloco") as logs:
            halved = self.step(made)
        self.assertEqual(sizes, [6, 3, 1, *[1] * 6])
        self.assertIn("micro_batch 1 with recomputation of 1 of 2", logs.output[-1])
        for key in ("loss_sum", "grad_norm"):
            self.assertAlmostEqual(halved[key] / whole[key], 1, places=5)
        model.lm_head.register_forward_hook(mock.Mock(side_effect=torch.OutOfMemoryError))
        with self.assertRaisesRegex(architecture.UsageError, "one sequence does not fit"):
            self.step(made)

    def test_a_sharded_site_restarts_with_half_the_micro_batch(self):
        description, _ = self.written("--from-scratch", shape=LLAMA)
        estimate = memory.Estimate(site.build_model(description, None), description)
        place = placement.Placement(CPU, 1 << 33, 2, estimate)

        def start():
            return micro_batch.MicroBatch(machine(self.home), place, Ranks(), 16, False)

        with self.assertRaisesRegex(TemporaryDilocoError, "start the site again"):
            start().shrink(8)
        self.assertEqual(start().sequences, 4)

    def test_muon_takes_each_expert_as_a_matrix_and_leaves_routers_to_adamw(self):
        made, model = self.trainer(SHAPES["qwen3-moe"], orthogonalizes=True)
        block = model.model.layers[0].mlp
        before = [each.detach().clone() for each in (block.experts.down_proj, block.gate.weight)]
        self.step(made, lr=1e-3, weight_decay=0)
        experts, router = (block.experts.down_proj - before[0], block.gate.weight - before[1])
        largest = torch.linalg.svdvals(experts.detach())[:, 0] / (1e-3 * 0.2 * 32**0.5)
        self.assertTrue(((0.9 < largest) & (largest < 1.25)).all(), largest)
        self.assertAlmostEqual(router.detach().abs().median().item(), 1e-3, delta=1e-5)

    def test_bf16_passes_keep_fp32_masters_also_for_experts(self):
        self.enterContext(mock.patch.object(trainer, "has_bf16", return_value=True))
        made, model = self.trainer(SHAPES["qwen3-moe"], recompute=True)
        experts, seen = model.model.layers[0].mlp.experts, set()
        wide = self.step(made)
        experts.register_forward_pre_hook(lambda module, _: seen.add(module.down_proj.dtype))
        narrow = self.step(made, bf16=True)
        self.assertEqual((seen, experts.down_proj.dtype), ({torch.bfloat16}, torch.float32))
        self.assertAlmostEqual(narrow["grad_norm"] / wide["grad_norm"], 1, delta=0.05)

    def test_dropout_follows_the_position_and_is_off_in_validation(self):
        made, _ = self.trainer(SHAPES["gpt2"])
        first, again, later = (self.step(made, position=at)["loss_sum"] for at in (0, 0, 96))
        self.assertEqual(first, again)
        self.assertNotEqual(first, later)
        self.assertEqual(self.step(made, "evaluate"), self.step(made, "evaluate", position=96))

    def test_a_step_that_is_not_finite_changes_nothing(self):
        made, model = self.trainer(LLAMA)
        before = {name: values.clone() for name, values in model.state_dict().items()}
        model.lm_head.register_forward_hook(lambda *hooked: hooked[2] * float("inf"))
        self.assertIsNone(self.step(made, lr=1)["loss_sum"])
        torch.testing.assert_close(model.state_dict(), before, rtol=0, atol=0)


class Launching(unittest.TestCase):
    def test_a_release_of_transformers_that_is_too_old_is_refused(self):
        for version in ("4.57.1", "5.9.0", "5.23.0.dev0"):
            with mock.patch("transformers.__version__", version):
                self.assertRaisesRegex(architecture.UsageError, "too old", architecture.library)
        for version in ("5.24.0", "6.0.0rc1"):
            with mock.patch("transformers.__version__", version):
                architecture.library()

    def test_nccl_is_bound_to_the_trainers_gpu(self):
        self.enterContext(mock.patch.dict("os.environ", MASTER_ADDR="localhost", MASTER_PORT="1"))
        self.enterContext(mock.patch("torch.cuda", **{"device_count.return_value": 4}))
        torch.cuda.mem_get_info.return_value = (16 << 30, 32 << 30)
        precision = self.enterContext(mock.patch("torch.set_float32_matmul_precision"))
        self.enterContext(mock.patch("torch.zeros"))
        dist = self.enterContext(mock.patch.object(launcher, "dist"))
        second_rank = launcher.Processes(first=1, total=2, local_rank=1, local_count=2)
        for device, wanted in (("cuda:2", torch.device("cuda:3")), ("cpu", None)):
            launcher.join_ranks(machine(device=device), second_rank)
            self.assertEqual(dist.init_process_group.call_args.kwargs["device_id"], wanted)
        precision.assert_not_called()  # It would override the setting `tf32` of diloco.sft.
        placement.prepare_gpu(torch.device("cuda:3"))
        precision.assert_called_once_with("high")
        limit = torch.cuda.set_per_process_memory_fraction
        limit.assert_called_once_with(15 / 32, torch.device("cuda:3"))

    def test_a_command_takes_all_gpus_unless_its_launcher_has_placed_it(self):
        slurm = {
            "SLURM_NTASKS": "2",
            "SLURM_PROCID": "1",
            "SLURM_LOCALID": "0",
            "SLURM_JOB_ID": "7",
        }
        torchrun = {"WORLD_SIZE": "8", "RANK": "5", "LOCAL_RANK": "1", "LOCAL_WORLD_SIZE": "4"}
        self.enterContext(mock.patch("torch.cuda.device_count", return_value=4))
        for variables, settings, flags, wanted in (
            ({}, {}, (None, 1, 0), (0, 4, 4)),
            ({}, {"device": "cuda:1"}, (None, 1, 0), (0, 1, 1)),
            ({}, {"device": "cuda:1"}, (0, 1, 0), (0, 3, 3)),
            ({}, {}, (2, 3, 2), (4, 2, 6)),
            (torchrun, {}, (0, 1, 0), (5, 1, 8)),
            (slurm, {"slurm": True}, (None, 1, 0), (1, 1, 2)),
            (slurm, {"slurm": True}, (0, 1, 0), (4, 4, 8)),
        ):
            with self.subTest(wanted), mock.patch.dict("os.environ", variables, clear=True):
                found = launcher.find_processes(machine(**{"device": "auto"} | settings), *flags)
                self.assertEqual((found.first, found.count, found.total), wanted)
