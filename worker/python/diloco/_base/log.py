"""The one logger that every module of the package writes to. Users configure it as `diloco`."""

import logging

logger = logging.getLogger("diloco")
