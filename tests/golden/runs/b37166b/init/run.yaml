run: {name: mine, seed: 1}
model: {layers: 2, hidden: 8, heads: 1, ffn: 16, vocab: 256, tied: false}
data: {seq_len: 32, tokenizer: none, text: {path: data/genesis.txt}}
train: {tokens: 76800, batch_tokens: 64, precision: fp32, optimizer: {name: muon, lr: 2.0e-03}, schedule: {warmup_tokens: 3840}}
sync: {preset: spectral, transfer: fast, interval: auto, overlap: auto, steps: by_speed, deadline: 10m}
join: {expected: 2, lease: 10m}
eval: {tokens: 800}
guard: {health: pause}
security: {tls: auto}
listen: {control: 127.0.0.1:7600, metrics: none}
