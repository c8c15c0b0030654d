coordinator: 127.0.0.1:7600
name: worker-1
scratch: scratch-1
device: cpu
threads: 1
