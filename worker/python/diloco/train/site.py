"""Runs one rank of a site: fetches the run's architecture, builds the model and trains it.

`python -m diloco.train` calls `run_site` on every rank. The loop is the bridge's, which asks the
`Trainer` for each step through the session.
"""

import contextlib
import json
import os
import signal
import time
from pathlib import Path
from typing import Any

import torch

from .._base.bridge import Bridge, Message
from .._base.errors import Cause, DilocoError
from .._base.faults import is_out_of_memory
from .._base.log import logger
from .._base.pulse import Activity
from .._base.ranks import Ranks
from .._model.optimizers import Optimizers
from .._worker.session import Session
from .._worker.session_options import Options
from .architecture import (
    Description,
    UsageError,
    avoid_gpu_kernels,
    code_digests,
    configuration,
    library,
    set_roles,
    skeleton,
)
from .constants import load_constants
from .micro_batch import does_not_fit
from .placement import Machine, place, plan, prepare_gpu
from .trainer import Trainer

# A rank gets a signal to its process group, and the same one from its launcher.
_SAME_SIGNAL_SECONDS = 0.5


def ask_bridge(question: Message) -> Message:
    """Returns the answer of a bridge that ends without joining the run."""
    with contextlib.closing(Bridge({}, Activity(), None)) as bridge:
        bridge.send(question)
        answer = bridge.receive()
        if "bytes" in answer:
            answer["bytes"] = bytes(bridge.receive_bytes(answer["bytes"]))
    if answer.pop("op") == "end":  # A scheduler has signalled the bridge too.
        raise SystemExit(0)
    return answer


def run_site(
    settings: Message, machine: Machine, device: torch.device, code: Path | None
) -> Session:
    """Trains until the run ends or the site leaves it. `code` is a directory that is trusted."""
    if device.type == "cpu":
        avoid_gpu_kernels()
    else:
        prepare_gpu(device)
    library()  # A missing package must not cost the token.
    with contextlib.closing(Ranks("run diloco.train")) as ranks:
        description = _fetch_description(settings, ranks)
        model = build_model(description, code)
        placement = plan(model, description, machine, device, ranks)
        try:
            place(model, placement, ranks)
        except RuntimeError as error:
            if is_out_of_memory(error):
                raise does_not_fit(placement, "the model") from None
            raise
        if "frozen" in description:
            load_constants(model, lambda name: _fetch(settings, ranks, attachment=name)["bytes"])
        layout = f", as {ranks.size // placement.shards} replicas"
        if placement.is_sharded:
            copies = f"{layout} of" if placement.shards < ranks.size else ", as"
            layout = f"{copies} {placement.shards} shards"
        logger.info(
            "training %s with transformers %s on %s%s",
            model.config.model_type,
            library().__version__,
            device,
            layout if ranks.size > 1 else "",
        )
    trainer = Trainer(model, description, machine, placement)
    # The session watches a user's optimiser and saves its state. The bridge does both for ours.
    unused = Optimizers(torch.optim.SGD([{"params": []}]))
    session = Session(Options(model, unused, (), False, settings, {}, tasks=trainer))
    _handle_signals(session)
    try:
        with contextlib.closing(session):
            session.join()
    except DilocoError as error:
        if error._cause in (Cause.TENSORS_DIFFER, Cause.EXTRA_TENSORS):
            error.args = (f"{error}\n{_version_advice(description)}",)
        raise
    return session


def _handle_signals(session: Session) -> None:
    """Makes the first SIGTERM or SIGINT drain the site, and a later one end it at once."""
    times: list[float] = []

    def stop(number: int, _frame: object) -> None:
        times.append(time.monotonic())
        if times[-1] - times[0] > _SAME_SIGNAL_SECONDS:
            os._exit(128 + number)
        session.stop()

    for number in (signal.SIGTERM, signal.SIGINT):
        signal.signal(number, stop)
    signal.signal(signal.SIGUSR1, lambda *_: session.request_checkpoint())


def _fetch(settings: Message, ranks: Ranks, **question: str) -> Message:
    """Gives all ranks the run's trainer.json, or the attachment that the question names."""
    answer: Message | DilocoError = {}
    if ranks.leads:
        try:
            answer = ask_bridge(settings | question | {"wants_plan": True})
        except DilocoError as error:
            answer = error
    answer = ranks.share(answer)
    if isinstance(answer, DilocoError):
        raise answer
    return answer


def _fetch_description(settings: Message, ranks: Ranks) -> Description:
    description: Description = json.loads(_fetch(settings, ranks)["text"])
    if description["format"] > 2:
        raise UsageError("a newer release has described this run's model; upgrade this site")
    return description


def build_model(description: Description, code: Path | None) -> Any:
    """Returns the run's model without memory for its weights, after checking any trusted code."""
    values = json.loads(description["config"])
    needs_code = bool(values.get("auto_map"))
    if needs_code and not code:
        raise UsageError(
            f"the architecture {values['model_type']!r} needs Python code from the model's "
            "repository, which a site never takes from the run. Download that repository and read "
            "its code. Then give --trust-remote-code DIRECTORY"
        )
    if needs_code and code:
        different = code_digests(code).items() ^ description["code"].items()
        if names := sorted({name for name, _ in different}):
            raise UsageError(
                f"the code in {code} differs from the run's in {', '.join(names)}; use the "
                "revision of the repository that config init used"
            )
    try:
        with configuration(values, code if needs_code else None) as config:
            model = skeleton(config, needs_code)
        set_roles(model, description.get("routers", {}), description.get("frozen", []))
        return model
    except DilocoError:
        raise
    except Exception as error:  # A model's own code may raise anything.
        raise UsageError(
            f"cannot build the architecture {values['model_type']!r}: {error}\n"
            + _version_advice(description)
        ) from error


def _version_advice(description: Description) -> str:
    wanted = description["transformers"]
    return (
        f"This site has transformers {library().__version__}, and the run was made with {wanted}: "
        f"pip install {f'transformers=={wanted}'!r}"
    )
