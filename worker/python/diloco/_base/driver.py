"""Recognises an NVIDIA driver that is too old for the installed PyTorch.

With such a driver, PyTorch reports that it has no GPU. The commands that choose a device by
themselves ask here first, so that they refuse to start instead of training on the CPU.
"""

import ctypes
import os

import torch


def old_driver_error(cpu_flag: str) -> str | None:
    """Returns the message for a driver that is too old, or None. It names the caller's flag."""
    # Slurm sets NoDevFiles in a job that has asked for no GPU.
    gpus_are_hidden = os.environ.get("CUDA_VISIBLE_DEVICES") in ("", "-1", "NoDevFiles")
    if gpus_are_hidden or not torch.version.cuda:
        return None
    try:
        driver = ctypes.CDLL("libcuda.so.1")
    except OSError:
        return None
    version = ctypes.c_int()
    driver.cuDriverGetVersion(ctypes.byref(version))
    major, minor = divmod(version.value // 10, 100)
    # A driver runs every minor version of its major version of CUDA.
    if not 0 < major < int(torch.version.cuda.partition(".")[0]):
        return None
    return (
        f"the NVIDIA driver is too old: it supports CUDA {major}.{minor} and PyTorch needs "
        f"{torch.version.cuda}; update the driver to 580 or later, or give {cpu_flag}"
    )
