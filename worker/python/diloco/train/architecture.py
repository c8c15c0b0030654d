"""Builds a transformers model from the text of its config.json, in the same way everywhere.

initial.py builds the model once for `dilococtl config init`, and site.py builds it on every rank.
Code from a model's repository runs only from a directory that the user has trusted.
"""

import contextlib
import copy
import hashlib
import json
import os
import re
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Any, NotRequired, TypedDict

import torch
from torch import nn

from .._base.errors import DilocoError

# The extra installs a later release, but a stored run may need the release that made it.
OLDEST_TRANSFORMERS = (5, 24)
_CLASSES = ("AutoConfig", "AutoModelForCausalLM")
# transformers writes an infinity as {"__float__": "Infinity"}.
_CODE_KEY = re.compile(
    r"^_(?!_float__$)|_implementation|kernel_config"
    r"|^(auto_map|attribute_map|sub_configs|quantization_config|custom_pipelines)$"
)


class Router(TypedDict):
    """One router of a mixture of experts, as trainer.json describes it."""

    experts: int
    choices: int  # These include any choices that skip the experts.
    chosen: int
    gives_probabilities: bool  # Otherwise its scores are logits.
    bias: str  # The name of its routing bias, or "".
    bias_rate: float
    loss_weight: float


class Description(TypedDict):
    """The content of trainer.json, which common/model/README.md explains."""

    format: int
    transformers: str
    config: str
    code: dict[str, str]
    vocab: int
    positions: int
    context_key: str
    bos_ids: list[int]
    eos_ids: list[int]
    pad_ids: list[int]
    is_new: bool
    seed: int
    separates_documents: bool
    active_parameters: int
    activations: int
    recomputed_activations: int
    # Format 1 lacks the keys below.
    activation_bytes: NotRequired[int]
    score_bytes: NotRequired[int]
    routers: NotRequired[dict[str, Router]]
    frozen: NotRequired[list[str]]


class UsageError(DilocoError):
    """A setting or the installation must change before the command can work."""

    _exit_code = 2


def library() -> Any:
    """Imports transformers, which takes seconds."""
    remedy = "install the wheel with its extra, as in pip install 'WHEEL[transformers]'"
    try:
        import huggingface_hub.constants
        import transformers
    except ImportError as missing:
        raise UsageError(f"the trainer transformers cannot start: {missing}; {remedy}") from missing
    if tuple(map(int, transformers.__version__.split(".")[:2])) < OLDEST_TRANSFORMERS:
        raise UsageError(f"transformers {transformers.__version__} is too old; {remedy}")
    # Only the bridge fetches anything, so this process cannot be led to download code.
    if os.environ.get("USE_HUB_KERNELS") != "1":
        huggingface_hub.constants.HF_HUB_OFFLINE = True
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
            values["auto_map"] = _classes_in(code)
            for name, text in code_files(code).items():
                Path(directory, name).write_text(text)
        Path(directory, "config.json").write_text(json.dumps(values))
        yield library().AutoConfig.from_pretrained(directory, trust_remote_code=bool(code))


def code_files(code: Path) -> dict[str, str]:
    """Returns the text of the files that define a directory's model, and of those they import."""
    paths = {code / f"{name.partition('.')[0]}.py" for name in _classes_in(code).values()}
    try:
        imports = library().dynamic_module_utils.get_relative_import_files
        paths |= {Path(each) for path in paths for each in imports(path)}
        return {path.name: path.read_text() for path in sorted(paths)}
    except OSError as error:
        raise UsageError(f"{code} lacks some of the model's code: {error}") from error


def code_digests(code: Path) -> dict[str, str]:
    files = code_files(code)
    return {name: hashlib.sha256(text.encode()).hexdigest() for name, text in files.items()}


def _classes_in(code: Path) -> dict[str, str]:
    """Returns the classes in `auto_map`, without any OWNER/NAME-- that names another repository."""
    names = read_config(code / "config.json").get("auto_map", {})
    return {key: str(names[key]).rpartition("--")[2] for key in _CLASSES if key in names}


def _without_code(value: Any) -> Any:
    """Drops the keys that can name code, kernels or a quantiser, or rename other keys to those."""
    if isinstance(value, list):
        return [_without_code(each) for each in value]
    if not isinstance(value, dict):
        return value
    return {key: _without_code(each) for key, each in value.items() if not _CODE_KEY.search(key)}


def avoid_gpu_kernels() -> None:
    """Hides the GPU kernel packages, which transformers would use even for a model on a CPU."""
    modules: dict[str, Any] = sys.modules
    modules.update(dict.fromkeys(("causal_conv1d", "fla", "mamba_ssm")))


def build(config: Any, runs_code: bool) -> Any:
    """Returns a model with random weights in fp32, all of which are trained.

    Args:
        runs_code: The user has trusted a directory. No configuration can stand in for that.
    """
    model = library().AutoModelForCausalLM.from_config(
        copy.deepcopy(config), dtype=torch.float32, trust_remote_code=runs_code
    )
    return model.requires_grad_(True).train()


def skeleton(config: Any, runs_code: bool) -> Any:
    """Returns a model whose parameters have no memory yet. Its buffers have their values."""

    def to_meta(_module: nn.Module, _name: str, parameter: nn.Parameter) -> nn.Parameter:
        if parameter.is_meta:  # It is being tied to another module.
            return parameter
        return nn.Parameter(parameter.to("meta"), parameter.requires_grad)

    hook: Any = to_meta  # PyTorch's annotation omits that a hook may return a parameter.
    with nn.modules.module.register_module_parameter_registration_hook(hook):
        return build(config, runs_code)


def set_roles(model: nn.Module, routers: dict[str, Router], frozen: list[str]) -> None:
    """Freezes parameters, and makes each routing bias a buffer in fp32.

    A run averages its buffers, so no optimiser, outer momentum or lossy codec touches a bias.
    """
    for name in frozen:
        model.get_parameter(name).requires_grad_(False)
    for name in filter(None, (router["bias"] for router in routers.values())):
        path, _, attribute = name.rpartition(".")
        owner = model.get_submodule(path)
        bias = getattr(owner, attribute).detach().float()
        delattr(owner, attribute)
        owner.register_buffer(attribute, torch.zeros(bias.shape) if bias.is_meta else bias)


def blocks_of(model: Any) -> list[nn.Module]:
    """Returns the outermost modules that transformers would recompute, or would not split."""
    from transformers.modeling_layers import GradientCheckpointingLayer

    kinds, blocks, inside = model._no_split_modules or (), [], "."
    table = model.get_input_embeddings()
    for name, module in model.named_modules():
        is_block = any(kind.__name__ in kinds for kind in type(module).__mro__)
        is_block |= isinstance(module, GradientCheckpointingLayer)
        if is_block and not name.startswith(inside) and table not in module.modules():
            blocks.append(module)
            inside = f"{name}."
    return blocks


def stacked_experts(model: nn.Module) -> Iterator[tuple[nn.Module, str]]:
    """Yields the module and the name of each parameter that has one matrix for each expert."""
    for module in model.modules():
        if not isinstance(module, nn.modules.conv._ConvNd):
            for name, parameter in module.named_parameters(recurse=False):
                if parameter.ndim == 3 and min(parameter.shape) > 1:
                    yield module, name


def router_loss_factor(model: Any) -> float:
    """Returns the weight that the configuration gives the routers' auxiliary loss, or 0."""
    if not hasattr(model.config, "output_router_logits"):
        return 0
    owners, names = (model, model.config), ("router_aux_loss_coef", "aux_loss_coef")
    return float(max(getattr(owner, name, None) or 0 for owner in owners for name in names))
