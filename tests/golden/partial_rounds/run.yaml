# diloco-worker simulate --config run.yaml --data ../runs/a063b10/data --out . --workers 3 \
#   --speeds 1,1,0.4 --jitter 0.2 --kill w2@3
run: {name: genesis, seed: 1}
model: {from: config, layers: 1, hidden: 4, heads: 1, ffn: 8, vocab: 256, tied: true}
data: {seq_len: 8}
train: {tokens: 1600, batch_tokens: 8, optimizer: {lr: 0.003}}
sync: {interval: 16, quorum: 1, merge: slip, overlap: 2}
outer: {momentum: 0.5}
join: {wait_for: 3}
state: {dir: state, image_every: 100}
keep: {free_space: 0}
