run: {name: genesis, seed: 1}
model: {from: initial.safetensors}
train: {tokens: 19200, batch_tokens: 64}
join: {wait_for: 2, lease: 2m}
listen: {control: 127.0.0.1:7600, metrics: none}
state: {dir: state, image_every: 2}
keep: {free_space: 0}
outer: {momentum: 0.5}
sync: {preset: spectral, transfer: fast, interval: 25, deadline: 10m}
