coordinator: 127.0.0.1:7600
name: worker-1
scratch: scratch-1
device: cpu
threads: 1
data_dir: data
shard: train-1.bin
