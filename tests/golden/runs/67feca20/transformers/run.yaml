run: {name: genesis, seed: 1}
model: {from: run.initial.safetensors, trainer: transformers}
train: {tokens: 7680, batch_tokens: 64, optimizer: {name: muon, lr: 0.003}, precision: fp32}
join: {wait_for: 2, lease: 2m}
listen: {control: 127.0.0.1:7600, metrics: none}
state: {dir: state, image_every: 2, spread: false}
keep: {free_space: 0, last: 5, every: 50}
outer: {momentum: 0.5}
data: {seq_len: 32, plain_text: paragraphs}
sync: {interval: 10, deadline: 10m, preset: diloco}
eval: {tokens: all}
guard: {health: warn}
security: {tls: off}
