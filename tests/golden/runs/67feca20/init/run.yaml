run: {name: mine}
model: {layers: 2, hidden: 8, heads: 1, ffn: 16, vocab: 256, tied: false}
data: {seq_len: 32, tokenizer: none, text: {path: data/genesis.txt}}
train: {tokens: 76800, batch_tokens: 64, precision: fp32, optimizer: {lr: 5.1e-03}}
join: {expected: 2, lease: 10m}
listen: {control: 127.0.0.1:7600, metrics: none}
sync: {deadline: 10m}
