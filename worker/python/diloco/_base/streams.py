"""Makes the session wait for the loop's GPU work, whichever CUDA streams the loop uses."""

import torch


def accelerators(model: torch.nn.Module) -> list[torch.device]:
    """Returns the devices of the parameters, but the CPU. Module.parameters() is far slower."""
    tensors = (each for module in model.modules() for each in module._parameters.values())
    devices = (each.device for each in tensors if each is not None and not each.is_cpu)
    return [each for each in dict.fromkeys(devices) if each.type != "meta"]


class Streams:
    """The CUDA streams of one model.

    The worker calls `note_step` after a step, and `await_step` before it reads the logged loss. The
    session calls `synchronize` around each sync. A loop that steps on the current stream thus waits
    for its GPU only at a sync.
    """

    def __init__(self, model: torch.nn.Module) -> None:
        self._model = model
        self._devices: set[torch.device] = set()
        self._stepped_on: set[torch.cuda.Stream] = set()

    def synchronize(self) -> None:
        """Waits for all streams of the model's GPUs."""
        self._devices = {each for each in accelerators(self._model) if each.type == "cuda"}
        for device in self._devices:
            torch.cuda.synchronize(device)

    def note_step(self) -> None:
        self._stepped_on = self._current()

    def await_step(self) -> None:
        """Waits for the last step, unless the current streams are ordered after it anyway."""
        if self._stepped_on != self._current():
            self.synchronize()

    def _current(self) -> set[torch.cuda.Stream]:
        return {torch.cuda.current_stream(device) for device in self._devices}
