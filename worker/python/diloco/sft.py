"""Fine-tunes a model at several sites, with the flags and YAML of `trl sft`.

`python -m diloco.sft init` writes the coordinator's files. Without `init`, it runs a site.
"""

import glob
import math
import os
import sys
from pathlib import Path
from typing import Any

import torch

from . import DilocoError, TemporaryDilocoError, save_initial
from ._bridge import logger
from ._pretrained import end_tokens
from ._run_file import run_file_text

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

    from .huggingface import train
except ImportError as missing:
    sys.exit(f"diloco.sft: {missing}; install the wheel with its extra, as in 'WHEEL[sft]'")

_RUN_FILE, _INITIAL_FILE = "run.yaml", "initial.safetensors"
_ON_COORDINATOR = "--use_cpu --tf32=no --deepspeed= --fsdp= --report_to=none --push_to_hub=no"
_CHAT_ADVICE = """
Chats need a template that marks the assistant's turns with {% generation %}. If the model has
none, give one as --chat_template_path, or train on all turns with --assistant_only_loss false."""


def main(arguments: list[str]) -> int:
    parser = make_parser(prog="python -m diloco.sft [init]")
    parser.description = __doc__
    parser.set_defaults(assistant_only_loss=None, save_strategy="no")
    if not torch.accelerator.is_available():
        parser.set_defaults(use_cpu=True, bf16=False)
    add = parser.add_argument_group("init").add_argument
    add("--sites", type=int, default=2, help="the number of sites")
    add("--ranks", type=int, default=1, help="the data-parallel processes of each site")
    add("--examples", type=int, help="the rows of all sites together, for a length in epochs")
    add("--host", help="the name or address by which the sites reach this machine")
    is_init = arguments[:1] == ["init"]
    flags = arguments[1:] + _ON_COORDINATOR.split() if is_init else arguments
    try:
        script, args, model, mixture, run = parser.parse_args_and_config(flags)
        if not model.model_name_or_path:
            raise DilocoError("give --model_name_or_path, or the run's settings as --config FILE")
        if is_init:
            _initialise(args, model, run)
        else:
            _run_site(script, args, model, mixture)
    except (DilocoError, ValueError, OSError, yaml.YAMLError) as error:
        print(f"diloco.sft: {error}", file=sys.stderr)
        return os.EX_TEMPFAIL if isinstance(error, TemporaryDilocoError) else 1
    return 0


def _initialise(args: Any, model: Any, run: Any) -> None:
    if taken := next(filter(os.path.exists, (_RUN_FILE, _INITIAL_FILE, "state")), None):
        raise DilocoError(f"{taken} exists; start each run in a new directory")
    batch = args.per_device_train_batch_size * args.gradient_accumulation_steps * run.ranks
    if min(batch, run.sites) < 1:
        raise DilocoError("--sites, --ranks and the batch size must be at least 1")
    steps = args.max_steps or 0
    if steps < 0 and run.examples and not args.packing:
        steps = math.ceil(args.num_train_epochs * math.ceil(run.examples / run.sites / batch))
    if steps < 1:
        raise DilocoError(
            "the run needs a length: give --max_steps or, without packing, --num_train_epochs "
            "and the rows of all sites together as --examples"
        )
    args.eval_strategy, args.assistant_only_loss, args.output_dir = "no", False, "."
    model.attn_implementation = None
    trainer = _trainer(args, model, datasets.Dataset.from_dict({"input_ids": [[0, 0]]}))
    save_initial(trainer.model, _INITIAL_FILE, tokenizer=trainer.processing_class)
    if model.use_peft:
        ends = end_tokens(trainer.model, trainer.processing_class)
        print(f"from_pretrained ignores an adapter's end tokens: generate with eos_token_id={ends}")
    interval = min(100, max(2, steps // 20))
    sync = {"preset": "spectral", "transfer": "fast", "interval": interval, "overlap": "auto"}
    sync["flatten"] = False  # A long run then has the algorithm of its pilot.
    sections: dict[str, dict[str, Any]] = {
        "run": {"name": "sft"},
        "train": {"tokens": f"{steps} steps", "batch_tokens": batch},
        "sync": sync | {"steps": "equal", "min_updates": run.sites},  # No site's data is left out.
        "join": {"wait_for": run.sites},
        "guard": {"health": "pause"},
        "export": {"every": "10 rounds"},
        "security": {"tls": "auto", "hosts": [run.host] if run.host else "none"},
    }
    Path(_RUN_FILE).write_text(f"model: {{from: {_INITIAL_FILE}}}\n{run_file_text(sections)}")
    print(f"Wrote {_INITIAL_FILE} and {_RUN_FILE}: each site makes {steps} steps of {batch} rows.")
    print(f"  diloco-coordinator --config {_RUN_FILE}\n  dilococtl invite site --uses {run.sites}")


def _run_site(script: Any, args: Any, model: Any, mixture: Any) -> None:
    set_seed(args.seed)  # Every rank and every restart must hold out the same rows.
    splits = _load_splits(script, args, mixture)
    if args.assistant_only_loss is None:
        args.assistant_only_loss = "messages" in next(iter(splits[0]))
    Path(args.output_dir).mkdir(parents=True, exist_ok=True)
    try:
        trainer = _trainer(args, model, *splits)
    except Exception as error:  # A template without marks has no exception of its own.
        advice = _CHAT_ADVICE if args.assistant_only_loss and not isinstance(error, OSError) else ""
        raise DilocoError(f"TRL cannot use this model and data: {error}{advice}") from error
    if next(iter(trainer.train_dataset), None) is None:
        raise DilocoError(f"no row has an answer within --max_length {args.max_length}; raise it")
    if isinstance(rows := splits[0], datasets.Dataset) and not args.packing:
        if lost := len(rows) - len(trainer.train_dataset):
            logger.warning("dropped %d of %d rows: no answer within --max_length", lost, len(rows))
    train(trainer)
    if trainer.is_fsdp_enabled:  # With a sharded state, save_model writes nothing.
        trainer.accelerator.state.fsdp_plugin.set_state_dict_type("FULL_STATE_DICT")
    if args.should_save:  # PEFT does not save the end tokens.
        trainer.model.generation_config.to_json_file(f"{args.output_dir}/generation_config.json")
    trainer.save_model()
    trainer.accelerator.print(f"The run has finished, and its model is in {args.output_dir}.")
    trainer.accelerator.end_training()


def _load_splits(script: Any, args: Any, mixture: Any) -> list[Any]:
    """Returns the training rows, and the validation rows if they are wanted."""
    source = "`datasets`" if mixture.datasets else script.dataset_name
    if not source:
        raise DilocoError("give this site's data as --dataset_name: a file, directory or hub name")
    options = {"path": source, "name": script.dataset_config, "streaming": script.dataset_streaming}
    if (file := Path(source).absolute()).is_file():
        options |= {"path": str(file.parent), "data_files": glob.escape(file.name)}
    elif not file.exists() and {".json", ".jsonl", ".csv", ".parquet", ".txt"} & {*file.suffixes}:
        raise DilocoError(f"{file} does not exist")  # The Hub must not learn a private file's name.
    try:
        found = trl.get_dataset(mixture) if mixture.datasets else datasets.load_dataset(**options)
    except Exception as error:  # Each format's reader has its own exceptions.
        raise DilocoError(f"{source} is empty or invalid: {error.__cause__ or error!r}") from None
    if mixture.test_split_size and not mixture.datasets and script.dataset_train_split in found:
        found = found[script.dataset_train_split].train_test_split(mixture.test_split_size)
    names = [script.dataset_train_split] + [script.dataset_test_split] * args.do_eval
    for name in names:
        if (first := next(iter(found.get(name, ())), None)) is None:
            raise DilocoError(f"{source} has no {name} rows; add some, or use --test_split_size")
        rows = found[name] if isinstance(found[name], datasets.Dataset) else found[name].take(100)
        for number, row in enumerate(rows, 1):
            if problem := _problem_of(row, args.dataset_text_field):
                raise DilocoError(f"{source}: {name} row {number} {problem}")
        if "prompt" in first and "completion" not in first:  # TRL would look for the completion.
            found[name] = found[name].remove_columns("prompt")
    return [found[name] for name in names]


def _problem_of(row: dict[str, Any], text: str) -> str:
    if "messages" in row:
        turns = row["messages"] if isinstance(row["messages"], list) else []
        if not all("role" in _keys(t) and _keys(t) & {"content", "tool_calls"} for t in turns):
            return "has a message without a `role` or a `content`"
        if not any(turn["role"] == "assistant" for turn in turns):
            return "needs `messages` that are a list with a turn of the role `assistant`"
    elif not (_keys(row) & {text, "input_ids"} or _keys(row) >= {"prompt", "completion"}):
        wanted = f"`messages`, `prompt` and `completion`, or `{text}` (--dataset_text_field)"
        return f"has the columns {sorted(_keys(row))}, but needs {wanted}"
    return ""


def _keys(value: object) -> set[str]:
    return {key for key in value if value[key] is not None} if isinstance(value, dict) else set()


def _trainer(args: Any, model: Any, rows: Any, held_out: Any = None) -> Any:
    given = {"revision": model.model_revision, "attn_implementation": model.attn_implementation}
    args.model_init_kwargs = {"dtype": model.dtype, **given, **(args.model_init_kwargs or {})}
    trainer = trl.SFTTrainer(
        model.model_name_or_path,
        args,
        train_dataset=rows,
        eval_dataset=held_out,
        quantization_config=trl.get_quantization_config(model),
        peft_config=trl.get_peft_config(model),
    )
    # TRL ends generation with the turn only if it sees chats, which not every machine does.
    if (tokenizer := trainer.processing_class).chat_template:
        end = templates.get_chat_template_end_of_turn_token_id(tokenizer)
        if end not in (None, *end_tokens(trainer.model)):
            trainer.model.generation_config.eos_token_id = [*end_tokens(trainer.model), end]
    return trainer


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
