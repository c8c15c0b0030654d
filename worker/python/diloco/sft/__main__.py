"""Fine-tunes a model at several sites, with the flags and YAML of `trl sft`.

The operator runs `python -m diloco.sft init` once, which writes the coordinator's run file and
initial weights. Each site then runs the command without `init`, which trains on its own data.
"""

import argparse
import codecs
import contextlib
import functools
import importlib.util
import json
import math
import os
import re
import shlex
import sys
import warnings
from pathlib import Path
from typing import Any

import torch

from .. import DilocoError, TemporaryDilocoError
from .._base.driver import old_driver_error
from .._base.faults import is_out_of_memory, is_temporary
from .._base.ranks import Ranks
from .._base.watchdog import notify
from .._coordinator.run_file import run_file_text
from .._export.checkpoint import checkpoint_of
from .._export.initial import write_initial
from .._export.pretrained import end_tokens

# The libraries read these on import, and would otherwise report each start to the Hub.
os.environ.setdefault("HF_HUB_DISABLE_TELEMETRY", "1")
os.environ.setdefault("HF_UPDATE_DOWNLOAD_COUNTS", "0")
try:
    import datasets
    import trl
    import yaml
    from transformers import set_seed
    from trl import chat_template_utils as templates
    from trl.scripts.sft import make_parser

    from ..huggingface import _check_arguments
    from . import gpus
    from .adapter import fitted_adapter, trained_parts
    from .cache import use_private_cache
    from .check import FAULTS, CheckedTrainer
    from .output import prepare_output, save_model
    from .plan import PLAN_FILE, PLAN_FORMAT, Plan, _fetch_plan, train
    from .rows import load_splits
    from .text import EDGES
except ImportError as missing:
    sys.exit(f"diloco.sft: {missing}; install the wheel with its extra, as in 'WHEEL[sft]'")

_RUN_FILE, _INITIAL_FILE = "run.yaml", "initial.safetensors"
_ON_COORDINATOR = "--use_cpu --tf32=no --deepspeed= --fsdp= --report_to=none --push_to_hub=no"
_CHAT_ADVICE = """
Chats need a template that marks the assistant's turns with {% generation %}. If the model has
none, give one as --chat_template_path, or train on all turns with --assistant_only_loss false."""
_KEY_ADVICE = {
    "torch_dtype": "rename it to dtype",
    "max_seq_length": "rename it to max_length",
    "warmup_ratio": "rename it to warmup_steps, which takes a fraction too",
    "evaluation_strategy": "rename it to eval_strategy",
    "use_liger": "rename it to use_liger_kernel",
    "no_cuda": "rename it to use_cpu",
    "group_by_length": "replace it with train_sampling_strategy: group_by_length",
    "use_flash_attention_2": "replace it with attn_implementation: flash_attention_2",
    "chat_template": "put it into a Jinja file, and give that as chat_template_path",
    "dataset_mixer": "replace it with a `datasets` list, or with --dataset_name",
    "dataset_mixture": "replace it with a `datasets` list, or with --dataset_name",
    "preprocessing_num_workers": "rename it to dataset_num_proc",
    "overwrite_output_dir": "remove it; an earlier model is moved aside",
    "save_safetensors": "remove it; models are always saved so",
    "nproc_per_node": "remove it; a site uses all its GPUs, unless torchrun starts it",
    "num_processes": "remove it; a site uses all its GPUs, unless torchrun starts it",
    "accelerate_config": "give it to the launcher: accelerate launch --config_file F -m diloco.sft",
}


def main(arguments: list[str]) -> int:
    """Runs `init` or a site, and returns the exit code."""
    parser = make_parser(prog="python -m diloco.sft [init]")
    parser.description = __doc__
    parser.set_defaults(assistant_only_loss=None, save_strategy="no")
    _add_init_flags(parser)
    _add_data_flags(parser)
    is_init = arguments[:1] == ["init"]
    flags = arguments[1:] + _ON_COORDINATOR.split() if is_init else arguments
    try:
        gpus.join_if_launched()
        script, args, model, mixture, run = _parse(parser, flags)
        _check_arguments(args)
        _check_data_flags(run)
        is_quantised = model.load_in_4bit or model.load_in_8bit
        if is_quantised and not importlib.util.find_spec("bitsandbytes"):
            raise DilocoError("QLoRA needs another package: pip install bitsandbytes")
        if not model.model_name_or_path:
            raise DilocoError("give --model_name_or_path, or the run's settings as --config FILE")
        if is_init:
            has_data = bool(mixture.datasets or script.dataset_name)
            _initialise(args, model, run, _site_command(arguments[1:], has_data))
            if run.sites > 1 and has_data:
                print(
                    "Sites that share this data must divide it: give each a --dataset_part, from "
                    f"1/{run.sites} to {run.sites}/{run.sites}."
                )
        elif gpus.needs_ranks(args, model):
            return gpus.launch(args.n_gpu, arguments)
        else:
            _run_site(script, args, model, mixture, run)
    except (DilocoError, ValueError, OSError, yaml.YAMLError) as error:
        print(f"diloco.sft: {error}", file=sys.stderr)
        return os.EX_TEMPFAIL if isinstance(error, TemporaryDilocoError) else 1
    except RuntimeError as error:
        if not _is_passing_fault(error):
            raise
        cause = "a GPU or another rank has failed; start the site again"
        print(f"diloco.sft: {cause}: {error}", file=sys.stderr)
        return os.EX_TEMPFAIL
    return 0


def _is_passing_fault(error: Exception) -> bool:
    """The batch is the user's, so a restart would run out of memory again."""
    return is_temporary(error) and not is_out_of_memory(error)


def _parse(parser: Any, flags: list[str]) -> list[Any]:
    """Returns the groups of settings. A machine without a GPU gets the CPU's defaults."""
    old_driver = old_driver_error("--use_cpu")
    if old_driver:  # PyTorch's own warning suggests a build for an older CUDA, and none exists.
        warnings.filterwarnings("ignore", "CUDA initialization")
    if not torch.accelerator.is_available():
        parser.set_defaults(use_cpu=not old_driver, bf16=False)
    # TRL takes every flag with an equals sign, except this one.
    flags = [
        word
        for flag in flags
        for word in (flag.split("=", 1) if flag.startswith("--config=") else [flag])
    ]
    try:
        script, args, *others, in_file, in_flags = parser.parse_args_and_config(
            flags, return_remaining_strings=True, separate_remaining_strings=True
        )
    except ValueError as error:
        # transformers refuses these two settings without a GPU, but does not say why it has none.
        if old_driver and re.search("bf16|tf32", str(error)):
            raise DilocoError(old_driver) from error
        raise
    unknown_flags = [word for word in in_flags if word.startswith("-")] or in_flags
    unknown_keys = in_file[::2]  # Each is followed by its value.
    _refuse_unknown(unknown_keys + unknown_flags)
    if old_driver and not args.use_cpu:
        raise DilocoError(old_driver)
    return [script, args, *others]


def _add_init_flags(parser: argparse.ArgumentParser) -> None:
    add = parser.add_argument_group("init").add_argument
    add("--sites", type=int, default=2, help="the number of sites")
    add("--ranks", type=int, default=1, help="a site's batch, in batches of the recipe")
    add("--examples", type=int, help="the rows of all sites, after any packing, to weigh each")
    add("--equal_sites", action="store_true", help="give all sites the same batch and weight")
    add("--host", help="the name or address by which the sites reach this machine")


def _add_data_flags(parser: argparse.ArgumentParser) -> None:
    add = parser.add_argument_group("a site's data").add_argument
    add("--encoding", default="utf-8", help="of local files without a byte order mark, as cp1252")
    add("--skip_bad", "--skip-bad", action="store_true", help="skip records with invalid bytes")
    add("--dataset_part", "--dataset-part", metavar="I/N", help="train on one of N parts")
    faults = sorted({*FAULTS.values()})
    text = "train although some rows have these faults"
    add("--accept_rows", "--accept-rows", nargs="+", choices=faults, default=[], help=text)


def _check_data_flags(own: Any) -> None:
    """Checks and converts those flags. The parser would not do so for values from a YAML file."""
    try:
        own.encoding = codecs.lookup(own.encoding).name
    except LookupError:
        raise DilocoError(f"--encoding {own.encoding} is unknown; try cp1252 or latin-1") from None
    if own.dataset_part:
        match = re.fullmatch(r"(\d+)/(\d+)", str(own.dataset_part))
        if not match or not 1 <= int(match[1]) <= int(match[2]):
            raise DilocoError(f"--dataset_part {own.dataset_part}: expected a part such as 1/2")
        own.dataset_part = int(match[1]), int(match[2])


def _refuse_unknown(flags: list[str]) -> None:
    keys = [flag.lstrip("-").partition("=")[0].replace("-", "_") for flag in flags]
    other = "look for its current name in --help"
    if keys:
        advice = "".join(f"\n  {key!r}: {_KEY_ADVICE.get(key, other)}" for key in keys)
        raise DilocoError(f"these settings are unknown to TRL {trl.__version__}:{advice}")


def _initialise(args: Any, model: Any, run: Any, command: str) -> None:
    """Writes the initial file with the sites' plan, and the run file. `run` has init's flags."""
    for name in (_RUN_FILE, _INITIAL_FILE, "state"):
        if os.path.exists(name):
            raise DilocoError(f"{name} exists; start each run in a new directory")
    batch = args.per_device_train_batch_size * args.gradient_accumulation_steps * run.ranks
    if min(batch, run.sites, run.examples or 1) < 1:
        raise DilocoError("--sites, --ranks, --examples and the batch size must be at least 1")
    steps = args.max_steps or 0
    epoch_steps = math.ceil((run.examples or 0) / run.sites / batch)
    if steps < 0 and run.examples:
        steps = math.ceil(args.num_train_epochs * epoch_steps)
    if steps < 1:
        raise DilocoError(
            "the run needs a length: give --max_steps, or --num_train_epochs and the rows of all "
            "sites together, after any packing, as --examples"
        )
    # The trainer is built only for its model and tokenizer, so one made-up row is enough.
    args.eval_strategy = "no"
    args.assistant_only_loss = False
    args.output_dir = "."
    model.attn_implementation = None
    rows = datasets.Dataset.from_dict({"input_ids": [[0, 0]]})
    trainer = _trainer(trl.SFTTrainer, args, model, rows)
    plan = Plan(command=command, steps=steps, epoch_steps=0 if run.equal_sites else epoch_steps)
    plan |= Plan(format=PLAN_FORMAT, examples=run.examples or 0, fits_adapter=True, ranks=run.ranks)
    checkpoint = None if model.use_peft else checkpoint_of(trainer.model, model.model_revision)
    layout = checkpoint.layout(trainer.model) if checkpoint else None
    plan["untrained"] = list(layout.untrained) if layout else []
    attached = {PLAN_FILE: json.dumps(plan)}
    tokenizer = trainer.processing_class
    write_initial(trainer.model, Path(_INITIAL_FILE), attached, tokenizer, layout=layout)
    print(f"Each site {trained_parts(trainer.model)}.")
    if model.use_peft:
        ends = end_tokens(trainer.model, trainer.processing_class)
        print(f"from_pretrained ignores an adapter's end tokens: generate with eos_token_id={ends}")
    sections = _run_sections(run, steps, batch, weighs_sites=plan["epoch_steps"] > 0)
    Path(_RUN_FILE).write_text(f"model: {{from: {_INITIAL_FILE}}}\n{run_file_text(sections)}")
    print(f"Wrote {_INITIAL_FILE} and {_RUN_FILE}: each site makes {steps} steps of {batch} rows.")
    if run.examples and args.packing:
        print(f"With packing, --examples counts sequences of {args.max_length} tokens.")
    if plan["epoch_steps"]:
        print("That batch is the mean: each site's batch and weight follow the size of its data.")
    elif run.sites > 1 and not run.equal_sites:
        print("All sites weigh the same. If their sizes differ, give init --examples.")
    print(f"  diloco-coordinator --config {_RUN_FILE}\n  dilococtl invite site --uses {run.sites}")


def _run_sections(run: Any, steps: int, batch: int, weighs_sites: bool) -> dict[str, Any]:
    """Returns the keys in which this run differs from the coordinator's defaults."""
    sections: dict[str, Any] = {
        "run": {"name": "sft"},
        "train": {"tokens": f"{steps} steps", "batch_tokens": batch},
        # A further site would take steps that the plan has given to the others' rows.
        "join": {"wait_for": run.sites, "max_workers": run.sites},
        "export": {"every": "10 rounds"},
    }
    if weighs_sites:
        # In so few rounds, an overlap can cost a fifth of the gain. Without one, the coordinator
        # has nothing to fit the interval to, so it is fixed to leave about 20 rounds.
        interval = min(100, max(2, steps // 20))
        sections["sync"] = {"weight": "reported", "overlap": 0, "interval": interval}
    if run.host:
        sections["security"] = {"hosts": [run.host]}
    return sections


def _site_command(flags: list[str], has_data: bool) -> str:
    """Returns the command of `init` without its own flags, and without the operator's secret."""
    own = argparse.ArgumentParser(add_help=False)
    _add_init_flags(own)
    own.add_argument("--hub_token", "--hub-token")
    data = [] if has_data else ["--dataset_name", "chats.jsonl"]
    _, site_flags = own.parse_known_args(flags)
    return shlex.join(["python", "-m", "diloco.sft", *site_flags, *data])


def _run_site(script: Any, args: Any, model: Any, mixture: Any, own: Any) -> None:
    """Loads this site's rows, trains until the run ends, and saves the final model."""
    gpus.keep_planned_batch(args)
    set_seed(args.seed)
    use_private_cache(script, mixture)
    load = functools.partial(load_splits, script, args, mixture, own)
    splits = load(PLAN_FORMAT)
    if args.assistant_only_loss is None:
        args.assistant_only_loss = "messages" in next(iter(splits[0]))
    checked = functools.partial(CheckedTrainer, accepted=own.accept_rows)
    prepare_output(args.output_dir, model.model_name_or_path, model.use_peft)
    try:
        trainer = _trainer(checked, args, model, *splits)
    except DilocoError:
        raise
    except Exception as error:  # A template without marks has no exception of its own.
        if _is_passing_fault(error):
            raise
        advice = _CHAT_ADVICE if args.assistant_only_loss and not isinstance(error, OSError) else ""
        raise DilocoError(f"TRL cannot use this model and data: {error}{advice}") from error
    trainer.show_row()
    if mixture.test_split_size or args.do_eval or EDGES in next(iter(splits[0])):
        trainer.load_legacy_splits = load
    if trainer.is_world_process_zero():
        notify(f"this site {trained_parts(trainer.model)}")
    coverage = train(trainer)
    # A launcher ends the other ranks soon after one has exited, so all wait for the first.
    with contextlib.closing(Ranks("run diloco.sft")) as ranks:
        save_model(trainer)
        ranks.agree(coverage.report)
    is_main = trainer.accelerator.is_local_main_process
    trainer.accelerator.end_training()
    if is_main:
        print(f"The run has finished, and its model is in {args.output_dir}.")


def _limit_hub_kernels(model_options: dict[str, Any]) -> None:
    """Keeps transformers from downloading and running kernels that the user has not asked for."""
    if "USE_HUB_KERNELS" in os.environ or model_options.get("use_kernels"):
        return
    if "/" in str(model_options["attn_implementation"]):  # That names one kernel on the hub.
        model_options["use_kernels"] = False
    else:
        os.environ["USE_HUB_KERNELS"] = "0"


def _trainer(kind: Any, args: Any, model: Any, rows: Any, held_out: Any = None) -> Any:
    """Builds a trainer of the class `kind`, with the same model for `init` and for every site."""
    given = {"revision": model.model_revision, "attn_implementation": model.attn_implementation}
    args.model_init_kwargs = {"dtype": model.dtype, **given, **(args.model_init_kwargs or {})}
    _limit_hub_kernels(args.model_init_kwargs)
    adapter = trl.get_peft_config(model)
    fitted = fitted_adapter(adapter, model.model_name_or_path, model.model_revision)
    # A run that an earlier release has planned keeps its tensors. Only `init` uses TRL's class.
    if fitted and (kind is trl.SFTTrainer or _fetch_plan().get("fits_adapter")):
        adapter = fitted
    with gpus.loading(args, model):
        trainer = kind(
            model.model_name_or_path,
            args,
            train_dataset=rows,
            eval_dataset=held_out,
            quantization_config=trl.get_quantization_config(model),
            peft_config=adapter,
        )
    # TRL ends generation with the turn only if it sees chats, which not every machine does.
    tokenizer = trainer.processing_class
    if tokenizer.chat_template:
        end = templates.get_chat_template_end_of_turn_token_id(tokenizer)
        if end not in (None, *end_tokens(trainer.model)):
            trainer.model.generation_config.eos_token_id = [*end_tokens(trainer.model), end]
    return trainer


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
