"""Collects the files with which transformers and PEFT load an export.

`save_initial` attaches the result of `pretrained_files` to the initial file: the configuration, the
tokenizer and any frozen weights that the library expects.
"""

import copy
import math
import sys
import tempfile
from collections.abc import Hashable
from pathlib import Path
from typing import Any

from .._base.log import logger
from .._model.tensors import Selection, Slot, has_values, identity, listed
from .peft import NotExportableError, adapter_files

_MOST_FROZEN_BYTES = 4 << 30  # The coordinator and each export hold them in memory.
TOKENIZER_FILES = (
    "tokenizer.json",
    "tokenizer_config.json",
    "special_tokens_map.json",
    "added_tokens.json",
    "chat_template.jinja",
    "vocab.json",
    "vocab.txt",
    "merges.txt",
    "normalizer.json",
)
PROCESSOR_FILES = (
    "processor_config.json",
    "preprocessor_config.json",
    "video_preprocessor_config.json",
    "chat_template.json",
)
_VOCABULARIES = {"tokenizer.json", "vocab.json", "vocab.txt"}


def pretrained_files(selection: Selection, tokenizer: Any) -> tuple[dict[str, str], list[Slot]]:
    """Returns the text files by name, and the frozen tensors that the library would save too.

    Any other kind of model has only the tokenizer's files.
    """
    files = {} if tokenizer is None else _tokenizer_files(tokenizer)
    if (model := pretrained_model(selection)) is None:
        return files, []
    source = getattr(model, "name_or_path", "")
    if tokenizer is None:
        files = source_files(source, TOKENIZER_FILES)
        files = files if _VOCABULARIES & files.keys() else {}
    if files.keys().isdisjoint(PROCESSOR_FILES):
        files |= source_files(source, PROCESSOR_FILES)
    try:
        if has_adapter(model):
            described, frozen = adapter_files(model, selection)
        else:
            described, frozen = _model_files(model, selection)
        _check_size(frozen, selection)
    except NotExportableError as reason:
        # With a configuration, from_pretrained would fill the gaps with random values.
        logger.warning(
            "from_pretrained will not load this run's exports, because %s; build the "
            "model as for training and call diloco.load_export",
            reason,
        )
        return files, []
    if generation := copy.deepcopy(getattr(model, "generation_config", None)):
        tokens = end_tokens(model, tokenizer)
        if len(tokens) > len(end_tokens(model)):
            generation.eos_token_id = tokens
        files["generation_config.json"] = generation.to_json_string()
    return files | described, frozen


def pretrained_model(selection: Selection) -> Any:
    """Returns the PEFT or transformers model inside any wrappers, or None."""
    classes = {"peft": "PeftModel", "transformers.modeling_utils": "PreTrainedModel"}
    # A library that nobody has imported has made no model.
    kinds = [getattr(sys.modules.get(library), name, ()) for library, name in classes.items()]
    modules = selection.modules() if any(kinds) else ()
    outermost = [module for prefix, module in modules if not prefix]
    return next((each for kind in kinds for each in outermost if isinstance(each, kind)), None)


def has_adapter(model: Any) -> bool:
    return hasattr(type(model), "get_base_model") or getattr(model, "_hf_peft_config_loaded", False)


def end_tokens(model: Any, tokenizer: Any = None) -> list[int]:
    """Returns the tokens that end generation, with the tokenizer's, which a Trainer would add."""
    own = getattr(getattr(model, "generation_config", None), "eos_token_id", None)
    added = getattr(getattr(tokenizer, "tokenizer", tokenizer), "eos_token_id", None)
    tokens = [added, *own] if isinstance(own, list | tuple) else [added, own]
    return [token for token in dict.fromkeys(tokens) if token is not None]


def _model_files(model: Any, selection: Selection) -> tuple[dict[str, str], list[Slot]]:
    if getattr(model, "is_quantized", False):
        raise NotExportableError("the model is quantised")
    # Each site has its own values of these, even if they are not trainable.
    if selection.excluded:
        raise NotExportableError(f"exclude= keeps {listed(selection.excluded)} out of the run")
    config = copy.deepcopy(model.config)
    config.architectures = [type(model).__name__.removeprefix("FSDP")]
    config.dtype = model.dtype
    unsaved = model._keys_to_ignore_on_save or ()
    frozen: dict[Hashable, Slot] = {}
    for slot in selection.frozen:
        if (
            slot.name not in unsaved
            and has_values(slot.held)
            and 0 not in selection.whole_shape(slot)
        ):
            frozen.setdefault(identity(slot.held), slot)
    return {"config.json": config.to_json_string()}, list(frozen.values())


def _check_size(frozen: list[Slot], selection: Selection) -> None:
    size = sum(math.prod(selection.whole_shape(slot)) * slot.held.itemsize for slot in frozen)
    if size > _MOST_FROZEN_BYTES:
        raise NotExportableError(
            f"the frozen {listed(frozen)} take {size / 2**30:.1f} GiB, and the initial file "
            f"carries at most {_MOST_FROZEN_BYTES / 2**30:g}"
        )


def _tokenizer_files(tokenizer: Any) -> dict[str, str]:
    if not hasattr(tokenizer, "save_pretrained"):
        raise TypeError(f"tokenizer must be one of transformers, not {type(tokenizer).__name__}")
    files = _saved_files(tokenizer)
    if "tokenizer_config.json" in files and not _VOCABULARIES & files.keys():
        logger.warning(
            "the tokenizer has no vocabulary in text form for the initial file; save it to a "
            "directory, and name that in the run file's data.tokenizer"
        )
    return files


def source_files(source: str, names: tuple[str, ...]) -> dict[str, str]:
    """Reads the directory that a model came from, or else the hub's cache. Downloads nothing."""
    from huggingface_hub import try_to_load_from_cache

    files = {}
    for name in names if source else ():
        try:
            local = Path(source).is_dir()
            path = Path(source, name) if local else try_to_load_from_cache(source, name)
        except ValueError:  # It is no repository's name either.
            return {}
        if isinstance(path, str | Path) and Path(path).is_file():
            files[name] = Path(path).read_text("utf-8")
    return files


def _saved_files(savable: Any) -> dict[str, str]:
    files = {}
    with tempfile.TemporaryDirectory() as directory:
        savable.save_pretrained(directory)
        for path in Path(directory).rglob("*"):
            if path.suffix in (".json", ".jinja", ".txt"):
                # The export turns additional_chat_templates.NAME back into a directory.
                files[".".join(path.relative_to(directory).parts)] = path.read_text("utf-8")
    return files
