"""The settings of a transformers model and its adapters on which the sites must agree.

Two sites may have the same tensors and still compute different things, for example with another
`rope_theta`. `save_initial` therefore stores a checksum of each setting, and the session sends its
own when it joins.
"""

import contextlib
import itertools
import json
import re
import zlib
from typing import Any

from .._base.errors import DilocoError
from .._model.frozen import Checksums
from .._model.tensors import Selection
from .pretrained import end_tokens, has_adapter, pretrained_model

Settings = dict[str, dict[str, Any]]  # A setting agrees with the run's if any of its forms does.

END_TOKENS = "Model setting eos_token_id"
_IGNORED = re.compile(
    # Where the model comes from, and how it is computed.
    r"^_|_(version|path|dtype|implementation|plan)$|^(dtype|revision|architectures|auto_map.*)$"
    r"|^use_(cache|.*kernels?)$|flash|^output_(attentions|hidden_states|router_logits)$"
    r"|^(return_dict|inference_mode|(quantization|runtime)_config|(task|problem)_type)$|^chunk_size"
    # What only initialisation and training use, and the tokens that a Trainer sets.
    r"|^init(ializer)?_|^(loftq|eva|corda|astra|lora_ga)_config$|dropout|(p|layer)drop$|drop_path"
    r"|jitter|loss_coef|checkpointing|^(pad|bos|eos)_token_id$"
    # The ways to choose an adapter's layers, whose outcome the tensors' names show.
    r"|^(target_(modules|parameters)|exclude_modules|modules_to_save|layers_(pattern|to_transform))$"
)


def model_settings(selection: Selection, tokenizer: Any = None) -> Settings:
    """Returns the settings that affect the outputs, or none for a model of another library.

    Their names sort before those of tensors, since a refusal lists only the first few.
    """
    if (model := pretrained_model(selection)) is None:
        return {}
    found = _values("Model setting ", getattr(model, "config", None))
    for name, config in model.peft_config.items() if has_adapter(model) else ():
        found |= _values(f"Adapter setting {name}.".removesuffix("default."), config)
    if getattr(model, "generation_config", None):
        own, trained = sorted(end_tokens(model)), sorted(end_tokens(model, tokenizer))
        found[END_TOKENS] = {"value": own, "with_tokenizer": trained, str(own): True}
    return found


def chat_settings(tokenizer: Any) -> Settings:
    """Returns the tokenizer's chat template as a setting, if it has one.

    Two templates agree if they lay out a chat alike. They also agree if their sources are equal,
    since some print the date.
    """
    chat = [{"role": role, "content": "..."} for role in ("user", "assistant")]
    with contextlib.suppress(Exception):  # There is no template, or it needs other input.
        text = tokenizer.apply_chat_template(chat, tokenize=False)
        return {"Chat template's output": {"value": text, "source": tokenizer.chat_template}}
    return {}


def admit_added_end_tokens(settings: Settings) -> None:
    """Lets the settings also match a run that lacks up to two of this site's end tokens.

    A trainer adds the tokenizer's end token, and the one that ends a turn.
    """
    own = settings[END_TOKENS]["value"]
    for added in itertools.product(own, repeat=2):
        settings[END_TOKENS][str([token for token in own if token not in added])] = True


def setting_checksums(settings: Settings) -> Checksums:
    def checksum(value: object) -> int:
        same_numbers = json.loads(_text(value), parse_int=float)  # 8 equals 8.0.
        return zlib.crc32(json.dumps(same_numbers, sort_keys=True).encode())

    return {name: {key: checksum(each[key]) for key in each} for name, each in settings.items()}


def settings_error(names: list[str], settings: Settings) -> DilocoError:
    return DilocoError(
        "this site's settings are not those of the run's initial file, so exports would differ "
        "from what it trains. Use the run's settings, or start a new run. If your script calls "
        "save_initial, do so with tokenizer=, after building any trainer"
        + "".join(f"\n  {name} is {_text(settings[name]['value'])} here" for name in names)
    )


def _values(prefix: str, config: Any) -> Settings:
    values = config.to_dict() if hasattr(config, "to_dict") else {}
    # Stored runs have the checksum of rope_theta under a name of its own.
    if "rope_theta" in (values.get("rope_parameters") or ()):
        values["rope_theta"] = values["rope_parameters"].pop("rope_theta")
    found: Settings = {}
    for key in (key for key in values if not _IGNORED.search(key)):
        if isinstance(values[key], dict) and key in getattr(config, "sub_configs", ()):
            found |= _values(f"{prefix}{key}.", getattr(config, key))
        else:
            found[prefix + key] = {"value": values[key]}
    return found


def _text(value: object) -> str:
    return json.dumps(value, default=lambda each: sorted(each) if isinstance(each, set) else None)
