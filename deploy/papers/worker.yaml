# The worker file for every run in this directory. Flags give each worker its name and GPUs.
coordinator: 127.0.0.1:7600
micro_batch: 8    # sequences in a forward pass; raise it as far as a GPU's memory allows
