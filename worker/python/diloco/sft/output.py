"""Saves the final model of `diloco.sft`, without mixing it with an earlier one or deleting that.

The command calls `prepare_output` before it trains, and `save_model` after the run has finished.
"""

import contextlib
import fcntl
import itertools
import os
import re
from pathlib import Path
from typing import Any

from transformers import modeling_utils

from .._adapters.frameworks import replaced
from .._base.errors import DilocoError
from .._base.log import logger
from .._export.checkpoint import checkpoint_of
from .._export.pretrained import PROCESSOR_FILES, TOKENIZER_FILES
from .files import listed

# Saving would overwrite or delete these, or from_pretrained would load them with the new model.
_MODEL_FILES = re.compile(
    r"(adapter_|pytorch_)?model(.*-\d{5}-of-\d{5})?\.(safetensors|bin)(\.index\.json)?"
    r"|(adapter_|generation_)?config\.json|training_args\.bin|README\.md|tokenizer\.model"
    r"|additional_chat_templates|" + "|".join(map(re.escape, TOKENIZER_FILES + PROCESSOR_FILES))
)


def prepare_output(directory: str, base: str, is_adapter: bool) -> None:
    Path(directory).mkdir(parents=True, exist_ok=True)
    if is_adapter and Path(base).resolve() == Path(directory).resolve():
        raise DilocoError(f"output_dir {directory} holds the adapter's base model; choose another")


def save_model(trainer: Any) -> None:
    directory = Path(trainer.args.output_dir)
    if trainer.is_fsdp_enabled:  # With a sharded state, save_model writes nothing.
        trainer.accelerator.state.fsdp_plugin.set_state_dict_type("FULL_STATE_DICT")
    if trainer.is_deepspeed_enabled:  # ZeRO 3 would write only the optimiser's shards.
        trainer.deepspeed._config.zero_config.gather_16bit_weights_on_model_save = True
    with contextlib.ExitStack() as stack:
        if trainer.is_world_process_zero():  # Sites on one machine may share the directory.
            lock = os.open(directory, os.O_RDONLY)
            stack.callback(os.close, lock)
            with contextlib.suppress(OSError):  # Not every file system has locks.
                fcntl.flock(lock, fcntl.LOCK_EX)
        if trainer.args.should_save:
            if untrained := _untrained_tensors(trainer):  # They may lie in this very directory.
                stack.enter_context(_also_saving(untrained))
            _set_aside(directory)
            # PEFT does not save the end tokens.
            trainer.model.generation_config.to_json_file(directory / "generation_config.json")
        trainer.save_model()


def _untrained_tensors(trainer: Any) -> dict[str, Any]:
    """Reads the tensors that the run's plan lists from this site's copy of the checkpoint."""
    if not (names := getattr(trainer, "untrained", [])):
        return {}
    checkpoint = checkpoint_of(trainer.model, trainer.args.model_init_kwargs["revision"])
    found = {
        name: checkpoint.untrained(name) for name in names if checkpoint and name in checkpoint
    }
    if lacking := [name for name in names if name not in found]:
        logger.warning(
            "this site's checkpoint lacks %s, so output_dir does too; dilococtl export has them",
            listed(lacking),
        )
    return {name: tensor.clone().contiguous() for name, tensor in found.items()}


def _also_saving(tensors: dict[str, Any]) -> Any:
    """Makes `save_pretrained` add these, once it has given the others the checkpoint's names."""
    revert = modeling_utils.revert_weight_conversion  # type: ignore[attr-defined]
    return replaced(
        modeling_utils, "revert_weight_conversion", lambda *given: tensors | revert(*given)
    )


def _set_aside(directory: Path) -> None:
    if names := sorted(filter(_MODEL_FILES.fullmatch, (path.name for path in directory.iterdir()))):
        # push_to_hub leaves out the names that begin with an underscore.
        places = (directory / f"_previous-{number}" for number in itertools.count(1))
        place = next(each for each in places if not each.exists())
        place.mkdir()
        for name in names:
            (directory / name).rename(place / name)
        logger.warning("moved the earlier %s from output_dir to %s", listed(names), place)
