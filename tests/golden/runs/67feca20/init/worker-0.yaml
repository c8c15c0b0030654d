coordinator: 127.0.0.1:7600
name: worker-0
scratch: scratch-0
device: cpu
threads: 1
