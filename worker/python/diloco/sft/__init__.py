"""The fine-tuning command, `python -m diloco.sft`. `__main__.py` is its entry point."""


def main(arguments: list[str]) -> int:
    """Runs the command in this process, and returns its exit code."""
    from . import __main__ as command  # It imports TRL, and exits without it.

    return command.main(arguments)
