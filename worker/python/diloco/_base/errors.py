"""The package's exceptions, of which users catch `DilocoError` and `TemporaryDilocoError`."""

import enum


class Cause(enum.IntEnum):
    """The refusals that the package acts on. common/base/cause.h gives the numbers."""

    OTHER_RUN = 3
    TENSORS_DIFFER = 6
    EXTRA_TENSORS = 7


class DilocoError(RuntimeError):
    """The model cannot join the run, or the worker cannot continue in it."""

    _cause = 0
    _exit_code = 1  # diloco-worker would end with this code.


class TemporaryDilocoError(DilocoError):
    """A restart may help, as when the coordinator is away, or a rank has died or hangs."""

    _exit_code = 75


def caused(message: str, cause: int = 0, is_temporary: bool = False) -> DilocoError:
    """Returns the exception for a failure that the bridge reports, with its `Cause` if any."""
    error = (TemporaryDilocoError if is_temporary else DilocoError)(message)
    error._cause = cause
    return error


class UnusableOptimizerError(DilocoError, TypeError):
    """The optimiser's steps cannot be observed."""
