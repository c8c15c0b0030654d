"""Starts the product's programs, from DILOCO_BIN or the release build."""

import os
import subprocess
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
BIN = Path(os.environ.get("DILOCO_BIN", ROOT / "build/release/bin"))


def worker(command: str, flags: dict[str, object], fault: str = "") -> str:
    """Runs a `diloco-worker` command and returns its output. Exits if it fails."""
    argv = [str(BIN / "diloco-faulty-simulate")] if fault else [str(BIN / "diloco-worker"), command]
    return _run(argv, flags, {"DILOCO_TEST_MISTAKE": fault} if fault else {}).stdout


def simulate(flags: dict[str, object]) -> str:
    """Runs `diloco-worker simulate` without loading LibTorch twice, and returns its log."""
    return _run([str(BIN / "diloco-simulate")], flags, {}).stderr


def control(command: str, flags: dict[str, object], *arguments: str) -> str:
    """The same for `dilococtl`."""
    return _run([str(BIN / "dilococtl"), command, *arguments], flags, {}).stdout


def _run(
    argv: list[str], flags: dict[str, object], variables: dict[str, str]
) -> subprocess.CompletedProcess[str]:
    argv = argv + [f"--{name}={value}" for name, value in flags.items()]
    environment = os.environ | variables
    done = subprocess.run(argv, env=environment, capture_output=True, text=True, check=False)
    if done.returncode != 0:
        raise SystemExit(f"{' '.join(argv)}\n{done.stderr[-2000:]}")
    return done
