"""Builds a model from the text of its config.json, in the same way for every site."""

import contextlib
import copy
import json
import shutil
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Any, TypedDict

import torch
from torch import nn

from .._errors import DilocoError

OLDEST_TRANSFORMERS = 5


class Description(TypedDict):
    """The content of trainer.json, which docs/formats.md explains."""

    format: int
    transformers: str
    config: str
    vocab: int
    positions: int
    context_key: str
    bos_ids: list[int]
    eos_ids: list[int]
    pad_ids: list[int]
    is_new: bool
    separates_documents: bool
    active_parameters: int
    activations: int
    recomputed_activations: int


class UsageError(DilocoError):
    """A setting or the installation must change before the command can work."""

    _exit_code = 2


def library() -> Any:
    """Imports transformers, which takes seconds."""
    remedy = "install the wheel with its extra, as in pip install 'WHEEL[transformers]'"
    try:
        import transformers
    except ImportError as missing:
        raise UsageError(f"the trainer transformers cannot start: {missing}; {remedy}") from missing
    if int(transformers.__version__.partition(".")[0]) < OLDEST_TRANSFORMERS:
        raise UsageError(f"transformers {transformers.__version__} is too old; {remedy}")
    transformers.logging.disable_progress_bar()  # type: ignore[no-untyped-call]
    return transformers


def read_config(path: Path) -> dict[str, Any]:
    try:
        values = json.loads(path.read_bytes())
    except (OSError, ValueError) as error:
        raise UsageError(f"cannot read {path}: {error}") from error
    if not isinstance(values, dict) or not isinstance(values.get("model_type"), str):
        raise UsageError(f"{path} has no model_type; expected a config.json of transformers")
    return values


@contextlib.contextmanager
def configuration(values: dict[str, Any], code: Path | None = None) -> Iterator[Any]:
    """Yields the configuration of a config.json. Models must be built inside the block.

    Args:
        code: A model's directory whose Python files the user trusts. Only that directory says
            which code runs, whatever `values` names.
    """
    values = _without_code(values)
    with tempfile.TemporaryDirectory() as directory:
        if code:
            values["auto_map"] = read_config(code / "config.json").get("auto_map", {})
            for path in code.glob("*.py"):
                shutil.copy(path, directory)
        Path(directory, "config.json").write_text(json.dumps(values))
        yield library().AutoConfig.from_pretrained(directory, trust_remote_code=bool(code))


def _without_code(values: dict[str, Any]) -> dict[str, Any]:
    """Drops the keys with which a configuration can name code, kernels or a quantiser."""
    return {
        key: _without_code(value) if isinstance(value, dict) and key.endswith("config") else value
        for key, value in values.items()
        if not key.startswith("_") and not key.endswith("_implementation")
        if key not in ("auto_map", "quantization_config", "custom_pipelines")
    }


def build(config: Any) -> Any:
    """Returns a model with random weights in fp32, all of which are trained."""
    trusts = bool(getattr(config, "auto_map", None))
    model = library().AutoModelForCausalLM.from_config(
        copy.deepcopy(config), dtype=torch.float32, trust_remote_code=trusts
    )
    return model.requires_grad_(True).train()


def skeleton(config: Any) -> Any:
    """Returns a model whose parameters have no memory yet. Its buffers have their values."""

    def to_meta(_module: nn.Module, _name: str, parameter: nn.Parameter) -> nn.Parameter:
        if parameter.is_meta:  # It is being tied to another module.
            return parameter
        return nn.Parameter(parameter.to("meta"), parameter.requires_grad)

    with nn.modules.module.register_module_parameter_registration_hook(to_meta):
        return build(config)


def stacked_experts(model: nn.Module) -> Iterator[tuple[nn.Module, str]]:
    """Yields the module and the name of each parameter that has one matrix for each expert."""
    for module in model.modules():
        if not isinstance(module, nn.modules.conv._ConvNd):
            for name, parameter in module.named_parameters(recurse=False):
                if parameter.ndim == 3 and min(parameter.shape) > 1:
                    yield module, name


def router_loss_factor(model: Any) -> float:
    """Returns the weight of the routers' auxiliary loss, or 0 if the model has none."""
    if not hasattr(model.config, "output_router_logits"):
        return 0
    owners, names = (model, model.config), ("router_aux_loss_coef", "aux_loss_coef")
    return float(max(getattr(owner, name, None) or 0 for owner in owners for name in names))
