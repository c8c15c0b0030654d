"""Gives a site of `diloco.sft` one rank on each of its GPUs, and puts the model on them.

The command calls `join_if_launched` before it parses its flags. If `needs_ranks` then holds,
`launch` runs the same command once for each GPU. Every rank builds its trainer inside `loading`.
"""

import contextlib
import dataclasses
import math
import os
import sys
from collections.abc import Iterator
from datetime import timedelta
from typing import Any

import torch
import torch.distributed as dist
from transformers.distributed.configuration_utils import DistributedConfig
from trl.trainer import sft_trainer

from .._adapters.frameworks import replaced
from .._base.ranks import Ranks
from .._base.watchdog import notify
from .adapter import empty_model
from .plan import _fetch_plan

_STATE_COPIES = 5  # A weight has a gradient, two moments, and a copy in bf16 or in DDP's buckets.
_STATE_SHARE = 0.7  # The activations need the rest of a GPU's memory.
_LAUNCHED = "DILOCO_SFT_LAUNCHED"


def needs_ranks(args: Any, model: Any) -> bool:
    """Without ranks, one process spreads the model's layers over all GPUs."""
    if args.n_gpu < 2 or "device_map" in (args.model_init_kwargs or {}):
        return False
    return _can_shard(args, model) or _fits(args, model)


def launch(count: int, arguments: list[str]) -> int:
    """Runs the command on so many ranks, and returns the site's exit code."""
    launcher = _train_package().launcher
    os.environ[_LAUNCHED] = "1"
    processes = launcher.Processes(count=count, total=count, local_count=count)
    return int(launcher.supervise(processes, arguments, "diloco.sft", os.EX_TEMPFAIL))


def join_if_launched() -> None:
    """Forms the process group of a rank that `launch` has started. Accelerate then adopts it."""
    if _LAUNCHED in os.environ:
        train = _train_package()
        try:
            settings = train.site.ask_bridge({"wants_settings": True, "trainer": "transformers"})
        except SystemExit:  # This command exits with 0 only once the run has finished.
            sys.exit(os.EX_TEMPFAIL)
        machine = dataclasses.replace(train.placement.Machine(**settings), device="auto")
        train.launcher.join_ranks(machine, train.launcher.find_processes(machine, None, 1, 0))


def keep_planned_batch(args: Any) -> None:
    """Divides the planned batch among the ranks of `launch`, which must not multiply it."""
    if _LAUNCHED not in os.environ:
        return
    dist.set_timeout(timedelta(seconds=args.ddp_timeout))
    micro_batch, ranks = args.per_device_train_batch_size, args.world_size
    planned = micro_batch * args.gradient_accumulation_steps * _fetch_plan().get("ranks", 1)
    rows = math.ceil(planned / ranks)
    size = max(n for n in range(1, micro_batch + 1) if rows % n == 0)
    args.per_device_train_batch_size, args.gradient_accumulation_steps = size, rows // size
    if not args.process_index:
        rounded = f", rounded up from {planned}" if planned % ranks else ""
        notify(f"{ranks} GPUs share a batch of {rows * ranks} rows{rounded}")


@contextlib.contextmanager
def loading(args: Any, model: Any) -> Iterator[None]:
    """Makes each of several ranks read the checkpoint onto its GPU, whole or as FSDP2's shard.

    TRL would have every rank load the whole model into host memory first.
    """
    load, placement = sft_trainer.create_model_from_path, _placement(args, model)

    def placed(path: str, **options: Any) -> Any:
        return load(path, **options | placement)

    with replaced(sft_trainer, "create_model_from_path", placed):
        yield


def _placement(args: Any, model: Any) -> dict[str, Any]:
    has_own = args.fsdp or args.deepspeed or args.parallelism_config
    has_own = has_own or "distributed_config" in args.model_init_kwargs
    for name in ("FSDP", "DEEPSPEED", "PARALLELISM_CONFIG"):  # `accelerate launch` sets these.
        has_own = has_own or os.environ.get(f"ACCELERATE_USE_{name}", "").lower() == "true"
    if has_own or args.world_size == 1:
        return {}
    with contextlib.closing(Ranks("run diloco.sft")) as ranks:
        is_sharded = ranks.any(_can_shard(args, model) and not _fits(args, model))
    if not is_sharded:
        return {"device_map": args.device} if args.device.type == "cuda" else {}
    if not args.process_index:
        notify(f"the model's state does not fit one GPU, so {args.world_size} GPUs shard it")
    config = DistributedConfig(fsdp_size=args.world_size, fsdp_mixed_precision=bool(args.bf16))
    return {"distributed_config": config, "device_map": None}


def _can_shard(args: Any, model: Any) -> bool:
    """TRL resizes the embeddings for another model's template, which it cannot do to shards."""
    is_resized = not (args.chat_template_path or ".jinja").endswith((".jinja", ".j2"))
    is_known = empty_model(model.model_name_or_path, model.model_revision) is not None
    return is_known and not (model.use_peft or is_resized)


def _fits(args: Any, model: Any) -> bool:
    """Whether one GPU holds the weights, and in a full fine-tune also their training state."""
    if args.device.type != "cuda":
        return True
    if (empty := empty_model(model.model_name_or_path, model.model_revision)) is None:
        return False
    dtype = (args.model_init_kwargs or {}).get("dtype", model.dtype)
    dtype = empty.config.dtype if dtype in ("auto", None) else dtype
    size = 2 if str(dtype).endswith("16") else 4
    each = 0.6 if model.load_in_4bit else 1 if model.load_in_8bit else size
    needed = each * empty.num_parameters() * (1 if model.use_peft else _STATE_COPIES)
    return bool(needed <= _STATE_SHARE * torch.accelerator.get_memory_info(args.device)[1])


def _train_package() -> Any:
    """Imports the launcher of `diloco.train`, without that command's ban on the hub's kernels."""
    is_chosen = "USE_HUB_KERNELS" in os.environ
    from .. import train
    from ..train import launcher, site  # noqa: F401

    if not is_chosen:
        os.environ.pop("USE_HUB_KERNELS", None)
    return train
