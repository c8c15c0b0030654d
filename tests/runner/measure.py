"""Runs a command, and writes the CPU seconds of it and the children that it waited for.

usage: measure.py FILE COMMAND...
"""

import os
import signal
import subprocess
import sys

if __name__ == "__main__":
    signal.signal(signal.SIGINT, signal.SIG_DFL)
    code = subprocess.call(sys.argv[2:])
    used = os.times()
    with open(sys.argv[1], "w") as file:
        print(used.children_user + used.children_system, file=file)
    if code < 0:
        # A crash must stay a crash: PASS_REGULAR_EXPRESSION makes ctest ignore exit codes.
        if -code != signal.SIGKILL:
            signal.signal(-code, signal.SIG_DFL)
        signal.raise_signal(-code)
    sys.exit(code)
