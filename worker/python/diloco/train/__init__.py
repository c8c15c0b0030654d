"""The trainer `transformers`, which trains any causal language model on a run's own data.

`python -m diloco.train` runs a site. The modules are private to that command, and to `diloco.sft`,
which uses its launcher.
"""

import os

# transformers reads these on import. It would otherwise download kernels from the hub and run them.
os.environ.setdefault("USE_HUB_KERNELS", "0")
os.environ.setdefault("HF_HUB_DISABLE_TELEMETRY", "1")
