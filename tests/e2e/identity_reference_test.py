"""One worker, outer rate 1: from the reference checkpoint, which another
library wrote; untied, with grouped-query attention."""
import os

import harness
import identity


class IdentityReference(identity.Identity):

    def test_from_the_reference_checkpoint(self):
        folder = os.path.join(harness.FIXTURES, "llama_tiny")
        self.check(folder, os.path.join(folder, "tokens.bin"), 64)


if __name__ == "__main__":
    harness.main()
