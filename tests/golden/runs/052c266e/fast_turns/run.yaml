run: {name: genesis, seed: 1}
model: {from: config, layers: 2, hidden: 8, heads: 1, ffn: 128, vocab: 256, tied: false}
train: {tokens: 19200, batch_tokens: 64, optimizer: {name: muon, lr: 0.003, weight_decay: auto}, precision: fp32, schedule: {warmup_tokens: 0}}
join: {wait_for: 2, lease: 2m}
listen: {control: 127.0.0.1:7600, metrics: none}
state: {dir: state, image_every: 2, spread: false}
keep: {free_space: 0, last: 5, every: 50}
outer: {momentum: 0.5, lr: auto, schedule: {fade_momentum: false}}
data: {seq_len: 32, plain_text: paragraphs}
sync: {preset: spectral, transfer: fast, interval: 25, overlap: 80%, deadline: 10m, min_interval: auto, flatten: auto, steps: equal, weight: tokens, min_updates: 1}
eval: {shard: data/valid.bin, tokens: 256}
guard: {health: warn}
security: {tls: off}
