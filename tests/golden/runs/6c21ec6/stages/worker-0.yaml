coordinator: 127.0.0.1:7600
name: worker-0
scratch: scratch-0
device: cpu
threads: 1
data_dir: data
mixture: {train-0.bin: 3, train-1.bin: 1}
