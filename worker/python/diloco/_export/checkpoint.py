"""Compares a model with the checkpoint that it was loaded from, to give exports its layout.

`config init` and `diloco.sft init` open a `Checkpoint`, and pass the result of its `layout` to
`write_initial`. Every cut in that layout has reproduced the checkpoint's tensor.
"""

import functools
import json
import os
import re
import zipfile
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Any

import torch
from safetensors import safe_open

from .._base.errors import DilocoError
from .._model.tensors import identity, listed_names
from .cuts import Cut, NotACutError, assemble, scatter, sources_of, with_sources, without_padding
from .layout import BOTH_16_BITS, Layout, plain_cuts, saved_cuts

DEQUANTISED = ("mxfp4", "fp8", "mxfp8")  # transformers can dequantise these methods.
_16_BITS = (torch.bfloat16, torch.float16)
_WEIGHT_FILES = ("model.safetensors", "pytorch_model.bin")
_SCALES = ("weight_scale_inv", "scale", "qscale_weight")
_EXPERT_PARTS = ("", "_scale", "_amax", "_outer_scale_denominator")
_ACTIVATION_SCALE = re.compile(r"\.(activation_scale|input_scale|qscale_act)$")


def weight_files(directory: Path) -> list[Path]:
    """Returns the files that transformers would load, or none if any of them is missing."""
    for name in _WEIGHT_FILES:
        index, names = directory / f"{name}.index.json", [name]
        if index.exists() and not (directory / name).exists():
            names = sorted(set(json.loads(index.read_bytes())["weight_map"].values()))
        if all((directory / each).exists() for each in names):
            return [directory / each for each in names]
    return []


def checkpoint_of(model: Any, revision: str | None) -> "Checkpoint | None":
    """Opens the directory or cached repository that `model` was loaded from."""
    from transformers.utils.hub import cached_file

    config = cached_file(
        model.name_or_path, "config.json", revision=revision, local_files_only=True
    )
    directory = Path(config or "").parent
    return Checkpoint(directory) if weight_files(directory) else None


class Checkpoint:
    """The tensors in a model's directory. It reads each on demand, and dequantises it."""

    def __init__(self, directory: Path) -> None:
        self._directory = directory
        self._stored: dict[str, torch.Tensor] = {}  # Both formats are mapped, not read.
        for path in weight_files(directory):
            if path.suffix == ".bin":
                is_mappable = zipfile.is_zipfile(path)
                self._stored |= torch.load(path, "cpu", weights_only=True, mmap=is_mappable)
            else:
                file: Any = safe_open(path, "pt")
                self._stored |= {name: file.get_tensor(name) for name in file.keys()}
        self._scales: dict[str, torch.Tensor] = {}
        self._packed: set[str] = set()  # Only the loaded model has the values of these.
        self._separate_scales()

    def __contains__(self, name: str) -> bool:
        return name in self._stored

    def layout(self, loaded: Any, names: Mapping[str, str] | None = None) -> Layout:
        """Returns the layout in which an export of `loaded` equals this checkpoint.

        Args:
            names: The run's name for each tensor of `loaded` that the run has. By default it has
                them all, under the same names.

        Raises:
            DilocoError: No copy of the model's values gives the checkpoint's tensors.
        """
        state = {k: v for k, v in loaded.state_dict().items() if isinstance(v, torch.Tensor)}
        # As the run does, this lists a tied tensor under its first name.
        firsts: dict[object, str] = {}
        for name, tensor in state.items():
            firsts.setdefault(identity(tensor), name)
        shapes = {name: tuple(state[name].shape) for name in firsts.values()}
        ties = {n: first for n in state if (first := firsts[identity(state[n])]) != n}
        names = dict(zip(state, state, strict=True)) if names is None else names
        reasons, candidates = [], [plain_cuts(shapes)]
        try:
            candidates.insert(0, saved_cuts(loaded, shapes))
        except NotACutError as reason:
            reasons.append(str(reason))
        for cuts in candidates:
            found, wrong = self._match(cuts, ties, loaded, state)
            wrong += [name for name, cut in found.items() if _is_shared(cut, names)]
            if not wrong:
                layout = self._split(found, state, names)
                wrong = sorted(layout.untrained.keys() & names.values())
            if not wrong:
                return layout
            reasons.append(f"the loaded model does not reproduce {listed_names(wrong)}")
        raise DilocoError(
            f"exports cannot have the tensors of {self._directory}, because {reasons[0]}. Load it "
            "with transformers, call save_pretrained(DIR, save_original_format=False), and start "
            "from DIR"
        )

    def untrained(self, name: str) -> torch.Tensor:
        """Returns a tensor that transformers does not load, as exports have it."""
        return self._read(name).bfloat16() if name in self._scales else self._read(name)

    def restore_precision(self, model: Any, layout: Layout, dtypes: dict[str, torch.dtype]) -> None:
        """Undoes the rounding of tensors that `from_pretrained` has cast to their `dtypes`."""
        tensors = model.state_dict(keep_vars=True)
        rounded = [
            (name, source)
            for name, cut in layout.cuts.items()
            for source in set(sources_of(cut)) & tensors.keys()
            if name in self._stored
            and name not in self._scales
            and dtypes[source] in _16_BITS
            and dtypes[source] != self._stored[name].dtype
        ]
        for name, source in rounded:
            values = tensors[source].data = tensors[source].data.float().contiguous()
            scatter(layout.cuts[name], self._stored[name], source, values)

    def _separate_scales(self) -> None:
        """Leaves one entry for each quantised weight, under its name in a plain checkpoint."""
        stored = self._stored
        for name in [name for name, tensor in stored.items() if tensor.itemsize == 1]:
            stem = name.removesuffix("_blocks")
            if stem != name and f"{stem}_scales" in stored:
                self._packed.add(stem)
                del stored[name], stored[f"{stem}_scales"]
                continue
            if name.endswith("_weight") and f"{name}_scale" in stored:  # Inkling has these.
                self._packed.add(name)
                for ending in _EXPERT_PARTS:
                    stored.pop(name + ending, None)
                continue
            scales = [f"{name}_scale_inv"]
            if name.endswith(".weight"):
                scales += [name.removesuffix("weight") + ending for ending in _SCALES]
            if scale := next((each for each in scales if each in stored), None):
                self._scales[name] = stored.pop(scale)
        if self._scales:
            self._stored = {k: v for k, v in stored.items() if not _ACTIVATION_SCALE.search(k)}

    def _read(self, name: str) -> torch.Tensor:
        if name not in self._scales:
            return self._stored[name]
        from transformers.integrations.finegrained_fp8 import Fp8Dequantize

        pair: Any = {"weight": self._stored[name], "weight_scale_inv": self._scales[name]}
        dequantiser: Any = Fp8Dequantize
        values: torch.Tensor = dequantiser(None).convert(pair)["weight"]
        return values

    def _equals(self, name: str, values: torch.Tensor) -> bool:
        """Whether `values` are the stored ones, perhaps after rounding or with further rows."""
        if name in self._packed:
            return True
        stored = self._read(name)
        if stored.ndim and values.ndim:  # A new chat template may have resized the vocabulary.
            rows = min(len(stored), len(values))
            stored, values = stored[:rows], values[:rows]
        if name in self._scales:
            stored, values = stored.bfloat16(), values.bfloat16()
        return stored.to(values).equal(values)

    def _match(
        self, cuts: dict[str, Cut], ties: dict[str, str], loaded: Any, state: dict[str, Any]
    ) -> tuple[dict[str, Cut], list[str]]:
        """Returns the cuts under the checkpoint's names, and the names of those that it refutes."""
        left = self._stored.keys() | self._packed
        prefix = f"{loaded.base_model_prefix}."
        found: dict[str, Cut] = {}
        wrong, absent = [], {}
        for name, cut in cuts.items():
            forms = [
                form for form in (name, name.removeprefix(prefix), prefix + name) if form in left
            ]
            if not forms:
                absent[name] = cut
            elif self._equals(forms[0], without_padding(cut, assemble(cut, state))):
                found[forms[0]] = cut
                left.remove(forms[0])
            else:
                wrong.append(name)
        # The checkpoint may have a tied tensor twice, and any tensor under an older name.
        copies = {name: Cut({"from": first}) for name, first in ties.items()}
        for name, cut in [*absent.items(), *copies.items()]:
            values = assemble(cut, state)
            alike = [
                other
                for other in left - self._packed
                if self._stored[other].shape == values.shape and self._equals(other, values)
            ]
            if alike:
                best = max(sorted(alike), key=functools.partial(_common_ending, name))
                found[best] = cut
                left.remove(best)
            elif name in absent and left:  # An export would have both its old and new values.
                wrong.append(name)
        return found, wrong

    def _split(
        self, cuts: dict[str, Cut], state: dict[str, torch.Tensor], names: Mapping[str, str]
    ) -> Layout:
        """Sorts the checkpoint's tensors into those that the run has, and the untrained ones."""
        has_16_bits = any(each.dtype in _16_BITS for each in self._stored.values())
        layout = Layout(has_16_bits=has_16_bits)
        for name in sorted(self._stored.keys() | cuts.keys()):
            cut = cuts.get(name)
            if cut and sources_of(cut)[0] in names:
                layout.cuts[name] = with_sources(cut, names)
            else:
                layout.untrained[name] = self._reader(name, cut, state)
                layout.cuts[name] = {"from": name}
            if has_16_bits and name in self._stored and self._stored[name].dtype == torch.float32:
                layout.cuts[name]["fp32"] = BOTH_16_BITS
        return layout

    def _reader(
        self, name: str, cut: Cut | None, state: dict[str, torch.Tensor]
    ) -> Callable[[], torch.Tensor]:
        if cut and name in self._packed:
            return functools.partial(assemble, cut, state)
        return functools.partial(self.untrained, name)


def _is_shared(cut: Cut, names: Mapping[str, str]) -> bool:
    """Whether the run has only some of the cut's sources."""
    return len({source in names for source in sources_of(cut)}) > 1


def _common_ending(one: str, other: str) -> int:
    return len(os.path.commonprefix([one[::-1], other[::-1]]))
