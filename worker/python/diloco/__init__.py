"""Join a DiLoCo run from your own PyTorch training loop."""

from ._coordinator import Coordinator
from ._errors import DilocoError, TemporaryDilocoError
from ._initial import load_export, save_initial
from ._options import WorkerOptions
from ._scheduler import scheduler
from ._shards import Shard
from ._status import Round, SiteLosses, Status, Validation, WorkerStatus
from ._version import find_version
from ._worker import Sync, Worker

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
