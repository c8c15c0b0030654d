run: {name: genesis, seed: 1}
model: {from: initial.safetensors}
train: {tokens: 60 steps, batch_tokens: 4}
join: {wait_for: 2, lease: 2m}
listen: {control: 127.0.0.1:7600, metrics: none}
state: {dir: state, image_every: 2, spread: false}
keep: {free_space: 0, last: 5, every: 50}
outer: {momentum: 0.5}
sync: {interval: 10, weight: reported, deadline: 10m, preset: diloco}
guard: {health: warn}
security: {tls: off}
