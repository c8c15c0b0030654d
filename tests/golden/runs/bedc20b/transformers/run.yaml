run: {name: genesis, seed: 1}
model: {from: run.initial.safetensors, trainer: transformers}
train: {tokens: 7680, batch_tokens: 64, optimizer: {name: muon, lr: 0.003}}
join: {wait_for: 2, lease: 2m}
listen: {control: 127.0.0.1:7600, metrics: none}
state: {dir: state, image_every: 2}
keep: {free_space: 0}
outer: {momentum: 0.5}
data: {seq_len: 32}
sync: {interval: 10, deadline: 10m}
