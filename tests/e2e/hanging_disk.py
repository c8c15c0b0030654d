"""Makes one kind of a program's disk calls hang, with a preloaded library."""

import contextlib
import subprocess
from pathlib import Path

CALLS = ("fdatasync", "fsync", "pwrite", "pread", "rename", "statvfs")
SOURCE = """
extern void* dlsym(void*, const char*);
extern int access(const char*, int), usleep(unsigned);
#define HANG(call)                                                                   \\
  long call(long a, long b, long c, long d) {                                        \\
    while (access(DIRECTORY "/hang-" #call, 0) == 0) usleep(20000);                  \\
    return ((long (*)(long, long, long, long))dlsym((void*)-1, #call))(a, b, c, d);  \\
  }
"""


class HangingDisk:
    def __init__(self, directory):
        self.directory = Path(directory)
        library = self.directory / "hang.so"
        subprocess.run(
            ["cc", "-shared", "-fPIC", f'-DDIRECTORY="{directory}"', "-xc", "-o", library, "-"],
            input=SOURCE + "".join(f"HANG({call})\n" for call in CALLS),
            text=True,
            check=True,
        )
        self.env = {"LD_PRELOAD": str(library)}

    @contextlib.contextmanager
    def hanging(self, call):
        switch = self.directory / f"hang-{call}"
        switch.touch()
        try:
            yield
        finally:
            switch.unlink()
