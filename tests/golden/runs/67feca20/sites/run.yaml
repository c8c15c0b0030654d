run: {name: genesis, seed: 1}
model: {from: config, layers: 2, hidden: 8, heads: 1, ffn: 16, vocab: 256, tied: true}
train: {tokens: 76800, batch_tokens: 64, optimizer: {lr: 0.003}, precision: fp32}
join: {wait_for: 2, lease: 2m}
listen: {control: 127.0.0.1:7600, metrics: none}
state: {dir: state, image_every: 2, spread: false}
keep: {free_space: 0, last: 5, every: 50}
outer: {momentum: 0.5}
data: {seq_len: 32, plain_text: paragraphs}
sync: {interval: 100, deadline: 10m, preset: diloco}
eval: {every: 1 round, tokens: 256}
guard: {health: warn}
security: {tls: off}
