"""Orders the worker's use of the model after the loop's, whichever CUDA streams that uses."""

import torch


class Streams:
    """A loop that steps on the current stream waits for its GPU only at a sync."""

    def __init__(self, model: torch.nn.Module) -> None:
        self._model = model
        self._devices: set[torch.device] = set()
        self._stepped_on: set[torch.cuda.Stream] = set()

    def synchronize(self) -> None:
        """Waits for all streams of the model's GPUs."""
        self._devices = {each.device for each in self._model.parameters() if each.is_cuda}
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
