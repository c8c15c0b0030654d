"""The package's exception."""


class DilocoError(RuntimeError):
    """The model cannot join the run, or the worker cannot continue in it."""


class UnusableOptimizerError(DilocoError, TypeError):
    """The optimiser's steps cannot be observed."""
