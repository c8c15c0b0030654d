"""Makes `all-linear` suit hybrids and mixtures, and says what a model trains.

PEFT's `all-linear` includes a layer that Mamba's kernels never call, and in many families it misses
the routed experts, which are no modules. `init` and each site call `fitted_adapter`, so that they
get the same adapter.
"""

import copy
import operator
import re
from collections import Counter
from typing import Any

import peft
import torch
import transformers

_ADAPTER_PART = re.compile(r"\.(lora_[AB]|lora_embedding_[AB]|lora_magnitude_vector)\..*")


def fitted_adapter(config: Any, source: str, revision: str | None) -> Any:
    """Returns a corrected copy of a LoRA configuration, or None if it needs no correction."""
    if config is None or config.target_modules != "all-linear":
        return None
    if (model := empty_model(source, revision)) is None:
        return None
    fitted = copy.deepcopy(config)
    bypassed = [
        f"{name}.out_proj"
        for name, module in model.named_modules()
        if all(hasattr(module, part) for part in ("conv1d", "D", "out_proj"))
    ]
    fitted.exclude_modules = bypassed or None
    missed = []
    # PEFT cannot adapt a parameter with dropout or DoRA.
    if not (config.target_parameters or config.lora_dropout or config.use_dora):
        stacks = _expert_names(model)
        trial = peft.get_peft_model(model, copy.deepcopy(fitted), low_cpu_mem_usage=True)
        targets = trial.peft_config["default"].target_parameters or ()
        missed = [name for name in stacks if not name.endswith(tuple(targets))]
    if missed:
        fitted.target_parameters = sorted({".".join(name.split(".")[-2:]) for name in missed})
    return fitted if bypassed or missed else None


def empty_model(source: str, revision: str | None) -> Any:
    """Returns the model that TRL will load, without weights. It runs no code of a repository."""
    values, _ = transformers.PreTrainedConfig.get_config_dict(source, revision=revision)
    kind = getattr(transformers, (values.get("architectures") or [""])[0], None)
    if kind is None:
        return None
    config = kind.config_class.from_pretrained(source, revision=revision)
    with torch.device("meta"):
        return kind._from_config(config, attn_implementation="eager")


def _expert_names(model: Any) -> list[str]:
    """Returns the parameters that have one matrix for each routed expert."""
    stacks = [name for name, parameter in model.named_parameters() if parameter.ndim == 3]
    return [name for name in stacks if re.search("expert|moe", name)]


def trained_parts(model: Any) -> str:
    """Says which of the model's tensors are trained, in a sentence that lacks its subject."""
    sizes = {n: getattr(each, "ds_numel", each.numel()) for n, each in model.named_parameters()}
    trained = [name for name, each in model.named_parameters() if each.requires_grad]
    count, total = sum(sizes[name] for name in trained), sum(sizes.values())
    if count == total:
        return f"trains all {total:,} parameters"
    owners = {_ADAPTER_PART.sub("", name) for name in trained}
    kinds = Counter(_kind_of(model, owner) for owner in owners)
    listed = ", ".join(f"{kind} ({kinds[kind]})" for kind in sorted(kinds))
    text = f"trains {count:,} of {total:,} parameters, in {listed}"
    stacks = [name for name in _expert_names(model) if name not in trained]
    if stacks and not any(".base_layer." in name for name in stacks):
        text += (
            "; the routed experts have no adapter, which needs lora_dropout 0, no DoRA, and "
            "all-linear or lora_target_parameters"
        )
    return text


def _kind_of(model: Any, owner: str) -> str:
    """Returns the name that a trained layer or tensor shares with those of the other blocks."""
    layer = operator.attrgetter(owner)(model)
    words = [word for word in owner.split(".") if word != "base_layer"]
    if parameter := getattr(layer, "parameter_name", None):
        words.append(parameter)
    return ".".join(word for word in words[-2:] if not word.isdigit())
