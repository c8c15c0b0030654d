"""Join a DiLoCo run from your own PyTorch training loop."""

from ._base import requirements as _requirements  # noqa: F401
from ._base.errors import DilocoError, TemporaryDilocoError
from ._base.version import find_version
from ._coordinator.coordinator import Coordinator
from ._coordinator.status import Round, SiteLosses, Status, Validation, WorkerStatus
from ._export.initial import load_export, save_initial
from ._model.shards import Shard
from ._worker.options import WorkerOptions
from ._worker.scheduler import scheduler
from ._worker.worker import Sync, Worker

__version__ = find_version()
__all__ = [
    "Coordinator",
    "DilocoError",
    "Round",
    "Shard",
    "SiteLosses",
    "Status",
    "Sync",
    "TemporaryDilocoError",
    "Validation",
    "Worker",
    "WorkerOptions",
    "WorkerStatus",
    "load_export",
    "save_initial",
    "scheduler",
]
