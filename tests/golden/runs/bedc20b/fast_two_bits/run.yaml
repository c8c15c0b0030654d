run: {name: genesis, seed: 1}
model: {from: config, layers: 2, hidden: 8, heads: 1, ffn: 16, vocab: 256, tied: false}
train: {tokens: 19200, batch_tokens: 64, optimizer: {name: muon, lr: 0.003}}
join: {wait_for: 2, lease: 2m}
listen: {control: 127.0.0.1:7600, metrics: none}
state: {dir: state, image_every: 2}
keep: {free_space: 0}
outer: {momentum: 0.5}
data: {seq_len: 32}
sync: {preset: spectral, transfer: fast, up: int2, down: int2, interval: 25, overlap: 0, deadline: 10m}
eval: {shard: data/valid.bin, tokens: 256}
