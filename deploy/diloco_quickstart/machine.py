"""What every step of the quickstart works with."""

from dataclasses import dataclass

from .devices import Devices
from .processes import Processes
from .programs import Programs


@dataclass(frozen=True)
class Machine:
    processes: Processes
    programs: Programs
    devices: Devices
