"""Writes the file that a run of this trainer starts from. `dilococtl config init` runs this.

The last line of the output is the reason of a refusal.
"""

import argparse
import copy
import json
import os
import re
import sys
from pathlib import Path
from typing import Any

import torch

from .._base.errors import DilocoError
from .._export.checkpoint import weight_files
from .._export.initial import write_initial
from .._model.tensors import listed_names
from . import measure, trial
from .architecture import (
    Description,
    UsageError,
    avoid_gpu_kernels,
    build,
    code_digests,
    code_files,
    configuration,
    library,
    read_config,
    skeleton,
)
from .on_disk import WeightFile
from .origin import Origin, dequantisation

_BYTE_VOCABULARY = 256
_SPECIAL_KEYS = ("bos_token_id", "eos_token_id", "pad_token_id")
_ROPE_SCALINGS = ("linear", "dynamic", "yarn", "longrope", "llama3")
_UNSCALED_ROPE = ("rope_theta", "partial_rotary", "mrope")
_DEPTH_KEY = re.compile(r"(n|num)_(\w+_)?(layers?|blocks)|(de|en)coder_layers")
_MAX_LAYERS = 1024
_TRY_SCRATCH = "to pretrain this shape instead, add --from-scratch"


class _WeightsMissingError(UsageError):
    """`config init` downloads the weights of a model on the hub, and tries again."""

    _exit_code = os.EX_NOINPUT


def main(arguments: list[str]) -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--source", type=Path, required=True)
    parser.add_argument("--out", type=Path, required=True)
    parser.add_argument("--tokenizer", choices=("own", "other", "none"), required=True)
    parser.add_argument("--tokenizer-size", type=int, required=True)
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--from-scratch", action="store_true")
    parser.add_argument("--trust-remote-code", action="store_true")
    flags = parser.parse_args(arguments)
    avoid_gpu_kernels()
    try:
        with WeightFile(flags.out.parent) as file:
            _write(flags, file)
    except DilocoError as error:
        reason, code = str(error), max(error._exit_code, UsageError._exit_code)
    except Exception as error:  # A model's own code may raise anything.
        reason = f"transformers cannot build or run {flags.source}: {type(error).__name__}: {error}"
        code = UsageError._exit_code
    else:
        return 0
    print(" ".join(reason.split())[:2000], file=sys.stderr)
    return code


def _write(flags: argparse.Namespace, file: WeightFile) -> None:
    path = flags.source / "config.json" if flags.source.is_dir() else flags.source
    values = read_config(path)
    _check_depth(values, path)
    code = _code_of(values, path, flags.trust_remote_code)
    quantisation = dequantisation(values)
    if values.get("quantization_config") and not quantisation and not flags.from_scratch:
        raise UsageError(
            f"{flags.source} is quantised in a form other than MXFP4 or FP8, and such weights "
            f"cannot be trained; use the model's release in bf16, or {_TRY_SCRATCH}"
        )
    torch.manual_seed(flags.seed)
    with configuration(values, code) as whole:
        config = _language_model(whole, path)
        _adapt(config, flags)
        if flags.from_scratch:
            model, origin = _new_model(config, bool(code), file), None
        else:
            model, origin = _pretrained_model(
                config, whole, flags.source, bool(code), quantisation, file
            )
        description = _describe(model, flags, code, file)
    attached = {"trainer.json": json.dumps(description)}
    attached |= code_files(code) if code else {}
    generation = path.with_name("generation_config.json")
    if generation.exists() and _keeps_special_tokens(flags) and not flags.from_scratch:
        attached[generation.name] = generation.read_text()
    if origin:
        origin.restore_precision(model)
        attached |= origin.files
    write_initial(model, flags.out, attached, None, layout=origin.layout if origin else None)


def _check_depth(values: dict[str, Any], path: Path) -> None:
    """Refuses a slip before transformers builds anything for each layer."""
    for key, value in values.items():
        if isinstance(value, dict):
            _check_depth(value, path)
        elif _DEPTH_KEY.fullmatch(key) and isinstance(value, int) and value > _MAX_LAYERS:
            raise UsageError(f"{path}: {key} is {value}; expected at most {_MAX_LAYERS}")


def _code_of(values: dict[str, Any], path: Path, is_trusted: bool) -> Path | None:
    """Returns the directory of the model's own Python code, if that is to be used."""
    transformers, kind = library(), values["model_type"]
    has_code = "AutoModelForCausalLM" in (values.get("auto_map") or ())
    if has_code and is_trusted and any(path.parent.glob("*.py")):
        return path.parent
    if kind in transformers.CONFIG_MAPPING:
        return None
    if has_code:
        raise UsageError(
            f"the architecture {kind!r} needs Python code from the model's repository. Download "
            "the whole repository (hf download NAME --local-dir DIR) and read that code. Then "
            "give --model DIR --trust-remote-code"
        )
    raise UsageError(
        f"{path}: transformers {transformers.__version__} has no architecture {kind!r}; "
        "upgrade that package"
    )


def _language_model(whole: Any, path: Path) -> Any:
    """Returns the configuration of a causal language model, which may be part of another."""
    try:
        config = whole.get_text_config()
    except ValueError:  # It has both an encoder and a decoder of text.
        config = None
    has_head = type(config) in library().MODEL_FOR_CAUSAL_LM_MAPPING or hasattr(config, "auto_map")
    if getattr(whole, "is_encoder_decoder", False) or not has_head:
        raise UsageError(
            f"{path}: {whole.model_type!r} is no causal language model; train it with your own "
            "loop (docs/python.md)"
        )
    shared = getattr(config, "num_kv_shared_layers", None)
    if shared and shared >= config.num_hidden_layers:
        raise UsageError(
            f"{path}: {whole.model_type!r} reads the keys and values of another model in every "
            "layer; train it with your own loop (docs/python.md)"
        )
    if config is not whole:
        print("The run trains only this model's language model.", file=sys.stderr)
        if hasattr(whole, "tie_word_embeddings"):
            config.tie_word_embeddings = whole.tie_word_embeddings
    return config


def _adapt(config: Any, flags: argparse.Namespace) -> None:
    """Fits the configuration to the run's tokenizer, as `config init` does a built-in shape."""
    if flags.tokenizer == "none" and config.vocab_size != _BYTE_VOCABULARY:
        raise UsageError(f"the model needs a --tokenizer, since {flags.source} has none")
    from huggingface_hub.errors import StrictDataclassError

    for key in () if _keeps_special_tokens(flags) else _SPECIAL_KEYS:
        try:
            setattr(config, key, None)
        except StrictDataclassError:  # This family must have a number, which exports correct.
            setattr(config, key, 0)
    if not flags.from_scratch:
        return
    keeps_size = flags.tokenizer != "other" and config.vocab_size >= flags.tokenizer_size
    trial.resize_vocabulary(config, config.vocab_size if keeps_size else flags.tokenizer_size)
    # The scaling of a shape's context comes from later stages of its training.
    ropes = getattr(config, "rope_parameters", None) or {}
    for rope in [ropes, *(each for each in ropes.values() if isinstance(each, dict))]:
        if rope.get("rope_type") in _ROPE_SCALINGS:
            # Ministral also scales its queries by the original context.
            kept: tuple[str, ...] = _UNSCALED_ROPE
            if "llama_4_scaling_beta" in rope:
                kept += ("llama_4", "original_max")
            for key in [key for key in rope if not key.startswith(kept)]:
                del rope[key]
            rope["rope_type"] = "default"


def _keeps_special_tokens(flags: argparse.Namespace) -> bool:
    """Whether the ids in the configuration are those of the run's tokenizer."""
    return bool(flags.tokenizer == "own" or (flags.tokenizer == "none" and not flags.from_scratch))


def _new_model(config: Any, runs_code: bool, file: WeightFile) -> Any:
    with file.receiving():
        model = build(config, runs_code)
    table = model.get_input_embeddings()
    # The run's text has no padding, and that token may also be the one that ends a document.
    if (row := getattr(table, "padding_idx", None)) is not None:
        with torch.no_grad():
            table.weight[row].normal_(std=float(table.weight.std()))
    return model


def _pretrained_model(
    config: Any,
    whole: Any,
    source: Path,
    runs_code: bool,
    quantisation: dict[str, Any],
    file: WeightFile,
) -> tuple[Any, Origin]:
    """Puts a checkpoint's weights into the model that the sites will build."""
    model = skeleton(config, runs_code)
    if not weight_files(source):
        raise _WeightsMissingError(f"{source} lacks its files of weights; {_TRY_SCRATCH}")
    stored = copy.deepcopy(whole)
    if quantisation:
        stored.quantization_config = quantisation
    transformers = library()
    loader = transformers.AutoModelForCausalLM
    if config is not whole and type(whole) in transformers.MODEL_FOR_IMAGE_TEXT_TO_TEXT_MAPPING:
        loader = transformers.AutoModelForImageTextToText
    with file.receiving():  # Experts are stacked and weights dequantised as they are loaded.
        loaded, report = loader.from_pretrained(
            source,
            config=stored,
            dtype="auto",
            trust_remote_code=runs_code,
            output_loading_info=True,
        )
    tensors, own = loaded.state_dict(), model.state_dict()
    origin = {name: name for name in own}
    if config is not whole:
        for part in ("get_decoder", "get_output_embeddings"):
            ours, theirs = (_prefix(each, getattr(each, part)()) for each in (model, loaded))
            origin |= {n: theirs + n.removeprefix(ours) for n in own if n.startswith(ours)}
    if lacking := [n for n in origin.values() if n not in tensors or n in report["missing_keys"]]:
        raise UsageError(f"{source} lacks the weights {listed_names(lacking)}; {_TRY_SCRATCH}")
    # A checkpoint whose head differs from its embedding is not tied, whatever its file says.
    head, table = loaded.get_output_embeddings(), loaded.get_input_embeddings()
    if head is not None and head.weight is not table.weight:
        model.config.tie_word_embeddings = False
    model.load_state_dict({name: tensors[origin[name]] for name in own}, assign=True)
    model.tie_weights()
    return model, Origin(source, loaded, origin, model, None if config is whole else whole)


def _prefix(model: Any, part: object) -> str:
    return next(f"{name}." for name, module in model.named_modules() if module is part)


def _describe(
    model: Any, flags: argparse.Namespace, code: Path | None, file: WeightFile
) -> Description:
    if not measure.is_causal(model):
        raise UsageError(
            f"the predictions of {flags.source} see later tokens, so it is no causal language "
            "model; train it with your own loop (docs/python.md)"
        )
    routers, frozen = trial.examine(
        model, flags.from_scratch, lambda: _new_model(model.config, bool(code), file)
    )
    kept = measure.activations(model, routers)
    tokens = model.config if _keeps_special_tokens(flags) else None
    bos, eos, pad = (_ids(getattr(tokens, key, None)) for key in _SPECIAL_KEYS)
    config = copy.deepcopy(model.config)
    config.name_or_path = ""  # That is a temporary directory.
    return Description(
        format=2,
        transformers=library().__version__,
        config=config.to_json_string(use_diff=False),
        code=code_digests(code) if code else {},
        vocab=model.config.vocab_size,
        positions=measure.positions(model.config),
        context_key=measure.context_key(model, bool(code)),
        bos_ids=bos,
        eos_ids=eos,
        pad_ids=pad,
        is_new=flags.from_scratch,
        seed=flags.seed,
        separates_documents=measure.separates_documents(model),
        active_parameters=measure.active_parameters(model),
        activations=kept["activations"],
        recomputed_activations=kept["recomputed_activations"],
        activation_bytes=kept["activation_bytes"],
        score_bytes=kept["score_bytes"],
        routers=routers,
        frozen=frozen,
    )


def _ids(value: int | list[int] | None) -> list[int]:
    """Returns a setting's token ids as a list. In old configurations, -1 stands for none."""
    return [n for n in (value if isinstance(value, list) else [value]) if n is not None and n >= 0]


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
