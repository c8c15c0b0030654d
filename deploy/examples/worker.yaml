# An example worker file. It holds only machine-local settings; the rest comes
# from the coordinator. Commented-out keys show their defaults. Paths are
# relative to this file. See docs/reference/configuration.md for details.
# `~` and ${VARIABLE} are expanded. Pass the run's invitation in
# DILOCO_JOIN_TOKEN, which also gives the coordinator and the name.

coordinator: 127.0.0.1:7600
name: worker-1               # unique in the run
shard: train.bin             # a file or pattern in data_dir; omit it if the run assigns the data

# credentials: none          # for TLS; by default kept in scratch
# proxy: none                # or http://[USER:PASSWORD@]HOST:PORT, or ${https_proxy}
# run: none                  # join only a run of this name
# lineage: none              # join only this lineage (32 hexadecimal digits)
# device: auto               # or cpu, cuda, cuda:N; on a GPU set cuda, which never falls back
# recompute: none            # full saves memory and costs time
# threads: auto              # one per core; set a number if workers share a machine
# data_dir: "."
# mixture: none              # instead of shard: {"web-*.bin": 0.7, "code.bin": 0.3}
# text: none                 # instead of shard: this site's private text
# dtype: uint16              # or uint32; for shards without a header
# scratch: scratch           # session, checkpoints, outgoing updates; one per worker
# micro_batch: 0             # sequences per forward pass; 0 is the whole batch
# island: {launcher: auto, shard: auto, timeout: 2m}
# connect_timeout: 2m        # how long to keep trying to join at startup
# give_up_after: never       # or a duration: free the GPUs if the coordinator stays away
# idle_timeout: never        # or a duration: free them if the run is paused or lacks workers
# checkpoint: {every: 5m, with_update: false}
# drain_timeout: 30s         # time allowed to submit work after SIGTERM
# bulk: {max_rate: none}     # or 10MiB/s
# listen: {metrics: none}    # or HOST:PORT
