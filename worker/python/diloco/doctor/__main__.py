"""Checks a GPU machine in about ten minutes, and writes one report to attach to a bug report.

CUDA_VISIBLE_DEVICES chooses the GPUs. The exit code is 1 if a step fails, and 2 without a GPU.
"""

import argparse
import os
import sys

from .._base.programs import find_program
from . import kit

parser = argparse.ArgumentParser(prog="python -m diloco.doctor", description=__doc__)
parser.add_argument("--report", default="diloco-report.txt", metavar="FILE", help=kit.REPORT_HELP)
parser.add_argument("--device", choices=["cuda", "cpu"], default="cuda", help="default: cuda")
arguments = parser.parse_args()
os.environ["DILOCO_PYTHON"] = sys.executable  # The wheel's worker takes LibTorch from this Python.
checks = kit.checks(str(find_program("diloco-worker")), sys.executable, arguments.device)
sys.exit(kit.run(parser, arguments.report, kit.machine(arguments.device) | checks))
