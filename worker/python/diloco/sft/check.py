"""Checks what a site of `diloco.sft` will train on, in the tokens that TRL has prepared.

TRL drops or cuts a row without an error, and a chat template may leave text out. The command
therefore trains with `CheckedTrainer`, which refuses such rows and gives their numbers.
"""

import collections
import copy
import functools
import itertools
import json
import re
from collections.abc import Callable, Iterator
from typing import Any

import numpy as np
import trl
from datasets.fingerprint import Hasher
from transformers import set_seed

from .._base.errors import DilocoError
from .._base.log import logger
from .._base.watchdog import notify
from .cache import for_each_row, processes
from .files import listed
from .labels import fast_labels
from .rows import ROW_NUMBER
from .text import EDGES, as_sequences

_DROPPED = "%d of %d rows have no answer within --max_length; raise it"
_CUT = (
    "%d of %d rows lose part of their trained text to --max_length; raise it, or give plain text "
    "--packing --packing_strategy wrapped"
)
_EMPTY = "%d of %d rows train an empty answer"
_OMITTED = "%d of %d rows have text or an answer that the chat template leaves out"
_ROLES = "system", "developer", "user", "assistant", "tool"
_ODD_ROLE = f"%d of %d rows have a turn whose role is none of {', '.join(_ROLES)}"
_PLAIN = (
    "%d of %d rows get no chat template, because `prompt` and `completion` are plain text; "
    "write them as `messages` for a chat model"
)
_LONG = "long"  # This is no fault by itself, since the text that is cut may be untrained.
# A site refuses rows with these faults, unless --accept_rows has the fault's word.
FAULTS = {_DROPPED: "cut", _CUT: "cut", _EMPTY: "empty", _OMITTED: "omitted", _ODD_ROLE: "role"}
_NAME = re.compile(r'"name":\s*"([^"]+)"')
_NEAR = 4096  # A template seldom puts more characters between two texts.
_SHOWN_CHARACTERS = 200  # `show_row` prints so many from each end of a span.
_SHOWN_SPANS = 8


class CheckedTrainer(trl.SFTTrainer):  # type: ignore[misc]  # The linter runs without TRL.
    """An SFTTrainer that inspects the training rows between tokenising and cutting them."""

    rows_read = 0
    packs_known_rows = False
    # This reads the rows as a plan of an earlier format needs them, if they would differ.
    load_legacy_splits: Callable[[int], list[Any]] | None = None

    def __init__(self, *arguments: Any, accepted: list[str], **options: Any) -> None:
        """`accepted` has the words of the faults that the user accepts."""
        self._accepted = accepted
        super().__init__(*arguments, **options)

    def _prepare_dataset(
        self, dataset: Any, processor: Any, args: Any, packing: bool, formatter: Any, name: str
    ) -> Any:
        first = next(iter(dataset))
        if "input_ids" in first and hasattr(dataset, "__len__"):
            # The check uses the tokenizer, which only the keys of tokenising cover.
            dataset._fingerprint = Hasher.hash([dataset._fingerprint, self._tokenizer])
        if EDGES in first:
            length = args.max_length or trl.SFTConfig.max_length
            with args.main_process_first():
                dataset = as_sequences(dataset, self._tokenizer, length, processes(dataset, args))
            if name == "train" and args.process_index == 0:
                notify(f"the text is read whole, and cut into rows of {length} tokens")
        if name == "train":
            whole = copy.copy(args)
            whole.max_length, whole.shuffle_dataset = None, False
            whole.dataset_num_proc = processes(dataset, args)
            with fast_labels():
                dataset = super()._prepare_dataset(
                    dataset, processor, whole, False, formatter, name
                )
            self.packs_known_rows = packing and hasattr(dataset, "__len__")
            is_too_long = self._check(dataset, args)
            if not hasattr(dataset, "__len__"):
                if "cut" not in self._accepted:
                    dataset = dataset.filter(functools.partial(_refuse_cut, _kept(args)))
            elif not (packing or is_too_long):  # TRL would copy all rows twice, and change none.
                args = copy.copy(args)
                args.max_length = None
        return super()._prepare_dataset(dataset, processor, args, packing, formatter, name)

    def use_legacy_rows(self, plan_format: int) -> None:
        """Replaces the rows with those that a run of an earlier release has begun with."""
        if not self.load_legacy_splits:
            return
        self.rows_read, args = 0, self.args
        self.accelerator.print("An earlier release has planned this run, so it keeps these rows:")
        set_seed(args.seed)  # Every rank and every restart must hold out the same rows.
        packings = args.packing, args.packing if args.eval_packing is None else args.eval_packing
        splits = self.load_legacy_splits(plan_format)
        for name, rows, packs in zip(("train", "eval"), splits, packings, strict=False):
            if not self._is_vision_dataset:
                rows = self._prepare_dataset(rows, self.processing_class, args, packs, None, name)
            setattr(self, f"{name}_dataset", rows)

    def show_row(self) -> None:
        """Prints the first sequence with a loss, as the model gets it."""
        batches = (self.data_collator([row]) for row in self.train_dataset)
        batch = next((each for each in batches if each["labels"].max() >= 0), None)
        if batch is None:
            limit = self.args.max_length
            raise DilocoError(f"no row has an answer within --max_length {limit}; raise it")
        pairs = zip(batch["input_ids"][0].tolist(), batch["labels"][0].tolist(), strict=True)
        spans = []
        for is_trained, span in itertools.groupby(pairs, lambda pair: pair[1] >= 0):
            text = self._tokenizer.decode([token for token, _ in span])
            if len(text) > 2 * _SHOWN_CHARACTERS:
                text = f"{text[:_SHOWN_CHARACTERS]} ... {text[-_SHOWN_CHARACTERS:]}"
            spans.append(f"[[{repr(text)[1:-1]}]]" if is_trained else repr(text)[1:-1])
        if self.is_world_process_zero():
            shown = "".join(spans[:_SHOWN_SPANS])
            if len(spans) > _SHOWN_SPANS:
                shown += " ..."
            notify(f"one row, with its [[trained part]]: {shown}")

    def _check(self, rows: Any, args: trl.SFTConfig) -> bool:
        """Reports the rows' faults, and returns whether TRL has any row to shorten or drop."""
        results = for_each_row(rows, args, _faults, _kept(args), tokenizer=self._tokenizer)
        self.rows_read += len(results)
        found = collections.defaultdict(list)
        for number, *faults in map(json.loads, filter(None, results)):
            for fault in faults:
                found[fault].append(number)
        is_too_long = bool(found.pop(_LONG, None)) or _DROPPED in found
        problems = {
            fault: f"{fault % (len(numbers), self.rows_read)} (rows {listed(sorted(numbers))})"
            for fault, numbers in found.items()
        }
        words = {FAULTS[fault] for fault in found if fault in FAULTS}
        if refused := [f for f in found if f in FAULTS and FAULTS[f] not in self._accepted]:
            raise DilocoError(
                "".join(f"{problems[fault]}\n" for fault in refused)
                + f"To train regardless, give --accept_rows {' '.join(sorted(words))}"
            )
        if args.process_index == 0:
            for problem in problems.values():
                logger.warning("%s", problem)
            read = "read" if hasattr(rows, "__len__") else "checked only the stream's first"
            notify(f"{read} {self.rows_read} training rows, and dropped {len(found[_DROPPED])}")
        return is_too_long


def _faults(row: dict[str, Any], number: int, kept: slice, tokenizer: Any) -> str:
    """Returns the row's number and its faults as JSON, or nothing if it has none."""
    number = row.get(ROW_NUMBER, number)
    faults = {*_cuts(row["labels"], kept), *_omissions(row, number, tokenizer)}
    if len(row["input_ids"][kept]) < len(row["input_ids"]):
        faults.add(_LONG)
    return json.dumps([number, *sorted(faults)]) if faults else ""


def _refuse_cut(kept: slice, row: dict[str, Any]) -> bool:
    """Checks the rows of a stream as they come, since only its first were checked before."""
    if any(_cuts(row["labels"], kept)):
        raise DilocoError(
            f"a row of the stream has {len(row['labels'])} tokens, and --max_length would cut its "
            "trained text. The run keeps its finished rounds: to continue it, repeat this site's "
            "command with a larger --max_length, or with --accept_rows cut"
        )
    return True


def _kept(args: trl.SFTConfig) -> slice:
    """Returns the part of a row that --max_length leaves."""
    if not args.max_length or (args.packing and args.packing_strategy != "bfd"):
        return slice(None)
    keeps_end = args.truncation_mode == "keep_end" and not args.packing
    return slice(-args.max_length, None) if keeps_end else slice(args.max_length)


def _cuts(labels: list[int], kept: slice) -> Iterator[str]:
    """Yields the fault of a row that --max_length drops or shortens."""
    part = labels[kept]
    if not any(label >= 0 for label in reversed(part)):  # Answers are usually at the end.
        yield _DROPPED
    elif len(part) < len(labels) and _count_trained(part) < _count_trained(labels):
        yield _CUT


def _count_trained(labels: list[int]) -> int:
    return sum(label >= 0 for label in labels)


class _Decoded:
    """The text of some tokens, without the white space that templates and tokenizers change."""

    def __init__(self, tokens: list[int], tokenizer: Any) -> None:
        self._tokenizer = tokenizer
        ids = np.array(tokens)  # transformers would test the type of each element of a list.
        self.text = "".join(tokenizer.decode(ids[ids >= 0]).split())
        self._at = 0  # Turns are looked for in their order, so the next one is usually here.

    def find(self, wanted: str) -> str | None:
        """Returns `wanted` as this text has it, or None. A tokenizer may have normalised it."""
        plain = "".join(wanted.split())
        at = self.text.find(plain, self._at, self._at + len(plain) + _NEAR)
        if at < 0:
            plain = _as_decoded(wanted, self._tokenizer)
            at = self.text.find(plain, self._at)
        if at < 0:
            return plain if plain in self.text else None
        self._at = at + len(plain)
        return plain


def _as_decoded(text: str, tokenizer: Any) -> str:
    tokens = tokenizer.encode(text, add_special_tokens=False, verbose=False)
    return _Decoded(tokens, tokenizer).text


def _omissions(row: dict[str, Any], number: int, tokenizer: Any) -> Iterator[str]:
    """Looks for each turn in the row's tokens, and raises if a tool call is missing."""
    if isinstance(row.get("completion"), str):
        if tokenizer.chat_template:
            yield _PLAIN
        if not row["completion"].removesuffix(tokenizer.eos_token).strip():
            yield _EMPTY
        return
    prompt = row.get("prompt") or []
    if not (turns := prompt + (row.get("completion" if prompt else "messages") or [])):
        return
    everything, trained = (_Decoded(row[key], tokenizer) for key in ("input_ids", "labels"))
    has_brackets = "[" in everything.text
    printed = _printed_calls(turns, tokenizer)
    for index, turn in enumerate(turns):
        is_answer = turn["role"] == "assistant" and index >= len(prompt)
        place = trained if is_answer else everything
        calls = turn.get("tool_calls") or turn.get("function_call")
        texts = [place.find(text) for text in _texts_of(turn)]
        for name in _names_of(calls):
            found = place.find(name)
            in_content = any(f'"{found}"' in t or f"{found}(" in t for t in texts if t)
            if found is None or not (
                index in printed or in_content or _prints_last_call(turns, index, tokenizer)
            ):
                raise DilocoError(
                    f"row {number} calls the tool {name!r}, which the chat template leaves out; "
                    "give a --chat_template_path that prints `tool_calls`, or write the call "
                    "into `content` instead"
                )
        parts = turn.get("content")
        is_list = parts and isinstance(parts, list) and has_brackets
        if is_list and _as_decoded(str(parts), tokenizer) in everything.text:
            raise DilocoError(
                f"row {number} has a list as its `content`, which the chat template prints with "
                "its brackets and keys; write the content as one text"
            )
        if turn["role"] not in _ROLES:
            yield _ODD_ROLE
        if None in texts:
            yield _OMITTED
        if is_answer and not calls and all(text == "" for text in texts):
            yield _EMPTY


def _printed_calls(turns: list[Any], tokenizer: Any) -> set[int]:
    """Returns turns whose last call the template prints. It marks them all, and renders once."""

    def marked(call: Any, mark: str) -> Any:
        if isinstance(call, list):
            return [*call[:-1], marked(call[-1], mark)]
        if not isinstance(call, dict):
            return _NAME.sub(lambda name: f'{name[0][:-1]}{mark}"', str(call), count=1)
        if call.get("name"):
            return call | {"name": call["name"] + mark}
        return call | {"function": marked(call.get("function"), mark)}

    chat = [dict(turn) for turn in turns]
    for index, turn in enumerate(chat):
        key = "tool_calls" if turn.get("tool_calls") else "function_call"
        if turn.get(key):
            turn[key] = marked(turn[key], f"_diloco{index}_")
    try:
        text = "" if chat == turns else tokenizer.apply_chat_template(chat, tokenize=False)
    except Exception:  # A template that fails on a marked call does read it.
        return set(range(len(turns)))
    return set(map(int, re.findall(r"_diloco(\d+)_", text)))


def _prints_last_call(turns: list[Any], index: int, tokenizer: Any) -> bool:
    """Compares the chat with and without that call, since its name may also stand elsewhere."""
    fewer = [dict(turn) for turn in turns]
    fewer[index].pop("function_call", None)
    calls = fewer[index].pop("tool_calls", None)
    if isinstance(calls, list) and calls[:-1]:
        fewer[index]["tool_calls"] = calls[:-1]
    try:
        whole, shortened = tokenizer.apply_chat_template([turns, fewer], tokenize=False)
    except Exception:  # A template that fails without the call does read it.
        return True
    return bool(whole != shortened)


def _names_of(calls: Any) -> list[str]:
    """Returns the names of the tools that a turn calls.

    Data sets hold one call or several, with or without `function`, and also as JSON text.
    """
    if isinstance(calls, list):
        return [name for call in calls for name in _names_of(call)]
    if isinstance(calls, dict):
        return [calls["name"]] if calls.get("name") else _names_of(calls.get("function"))
    return _NAME.findall(str(calls))[:1]


def _texts_of(turn: dict[str, Any]) -> list[str]:
    content = turn.get("content")
    parts = content if isinstance(content, list) else [content]
    texts = [part.get("text") if isinstance(part, dict) else part for part in parts]
    texts += [turn.get(key) for key in ("reasoning_content", "reasoning", "thinking")]
    return [text for text in texts if isinstance(text, str)]
