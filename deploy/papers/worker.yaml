# The worker file for every run in this directory. A token gives each worker the coordinator's
# address, and flags give it its GPUs.
micro_batch: 8    # sequences in a forward pass; raise it as far as a GPU's memory allows
