"""`diloco.sft` on several GPUs. Gloo ranks on the CPU stand in for them."""

import contextlib
import io
import os
from types import SimpleNamespace
from typing import Any
from unittest import mock

from support import Run

from diloco.sft import __main__ as sft  # isort: split

import guide
import sft_support
import torch
from sft_support import Case, chat, start_run, tiny, write_rows
from transformers import AutoModelForCausalLM

from diloco.sft import gpus

# Every step has all four rows. Unlike AdamW, SGD shows a gradient of the wrong size.
FLAGS = "--max_steps 4 --learning_rate 0.1 --optim sgd --router_aux_loss_coef 0 --disable_tqdm true"
FLAGS += " --dataset_name rows.jsonl --output_dir model --per_device_train_batch_size"


class Gpus(Case):
    def setUp(self) -> None:
        super().setUp()
        self.enterContext(mock.patch.object(sft, "run_file_text", sft_support.without_overlap))

    def trained(self, base: str, start: Any) -> dict[str, torch.Tensor]:
        """Returns the model of the site that `start` forks, once it equals the run's."""
        with Run() as run:
            flags = f"--model_name_or_path {base} {FLAGS}"
            token = start_run(run, f"{flags} 4 --sites 1")
            os.mkdir(run.path("a"))
            write_rows(run.path("a", "rows.jsonl"), [chat(f"q{n}", "a" * n) for n in range(1, 5)])
            start(run, flags, token)
            run.join_forks()
            run.export(out="final")
            own, final = (
                AutoModelForCausalLM.from_pretrained(run.path(path)).state_dict()
                for path in ("a/model", "final")
            )
            torch.testing.assert_close(own, final, rtol=0, atol=0)
            return own

    def assert_as_one_rank(self, family: str, start: Any) -> None:
        def alone(run: Run, flags: str, token: str) -> None:
            run.fork(sft_support.command, run, "a", f"{flags} 4", token)

        base = tiny(self.home.path(family), family)
        wanted = self.trained(base, alone)
        torch.testing.assert_close(self.trained(base, start), wanted, rtol=0, atol=1e-6)

    def test_the_plain_command_divides_its_batch_among_the_gpus(self) -> None:
        def site(run: Run, flags: str, token: str) -> None:
            launch = gpus.launch
            os.environ["PYTHONPATH"] = guide.ENV["PYTHONPATH"]
            with mock.patch.multiple(
                gpus, needs_ranks=lambda *_: True, launch=lambda _, given: launch(2, given)
            ):
                sft_support.command(run, "a", f"{flags} 4", token)

        self.assert_as_one_rank("llama", lambda run, *rest: run.fork(site, run, *rest))

    def test_a_model_that_does_not_fit_is_sharded(self) -> None:
        def save(trainer: Any, save_model: Any = sft.save_model) -> None:
            self.assertEqual(trainer.model.fsdp_size, 2)
            save_model(trainer)

        def start(run: Run, flags: str, token: str) -> None:
            def rank(_site: int, number: int) -> None:
                os.environ.update(RANK=str(number), LOCAL_RANK=str(number))
                os.environ.update(WORLD_SIZE="2", LOCAL_WORLD_SIZE="2")
                with (
                    mock.patch.object(gpus, "_fits", return_value=False),
                    mock.patch.object(sft, "save_model", save),
                    mock.patch("torch._C._get_accelerator", return_value=torch.device("cpu")),
                ):
                    sft_support.command(run, "a", f"{flags} 2", token)

            run.fork_ranks(rank, 0, 2)

        for family in ("gemma3_text", "qwen3_moe"):  # Only Gemma's head is tied.
            with self.subTest(family):
                self.assert_as_one_rank(family, start)

    def test_an_adapter_gets_ranks_only_if_its_base_fits_one_gpu(self) -> None:
        args = SimpleNamespace(n_gpu=2, device=torch.device("cuda"), model_init_kwargs=None)
        args.chat_template_path = None
        base = tiny("base")  # Its weights take 80 kB in fp32.
        for settings, memory, fits, needs_ranks in (
            ({}, 1_000_000, True, True),
            ({}, 200_000, False, True),
            ({"use_peft": True}, 200_000, True, True),
            ({"use_peft": True}, 80_000, False, False),
            ({"use_peft": True, "dtype": "bfloat16"}, 80_000, True, True),
        ):
            model = sft.trl.ModelConfig(base, **settings)
            with mock.patch("torch.accelerator.get_memory_info", return_value=(0, memory)):
                found = gpus._fits(args, model), gpus.needs_ranks(args, model)
            self.assertEqual(found, (fits, needs_ranks), (settings, memory))

    def test_a_fault_of_a_gpu_or_of_nccl_exits_with_75(self) -> None:
        write_rows("rows.jsonl", [chat("q", "a")])
        flags = f"--model_name_or_path {tiny('base')} {FLAGS} 1".split()
        faults = torch.AcceleratorError("CUDA error: uncorrectable ECC"), RuntimeError("NCCL error")
        for name, fault in zip(("_trainer", "train"), faults, strict=True):
            with mock.patch.object(sft, name, side_effect=fault):
                with contextlib.redirect_stderr(io.StringIO()) as printed:
                    self.assertEqual(sft.main(flags), 75)
            self.assertIn("start the site again", printed.getvalue())
        for text in ("CUDA error: out of memory", "NCCL error: out of memory"):
            self.assertFalse(sft._is_passing_fault(torch.AcceleratorError(text)))

    def test_the_launcher_leaves_the_choice_of_hub_kernels_open(self) -> None:
        with mock.patch.dict(os.environ):
            os.environ.pop("USE_HUB_KERNELS", None)
            gpus._train_package()
            self.assertNotIn("USE_HUB_KERNELS", os.environ)
