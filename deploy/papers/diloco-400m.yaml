# DiLoCo (arXiv 2311.08105), 400 M: eight workers continue round 48 of diloco-400m-baseline.yaml.
# This project has not trained it. README.md has the commands.
run: {name: diloco-400m, seed: 2}    # seed 1 has the pretraining's order of data
model: {from: ./diloco-400m-pretrained}
data:
  text: {path: "hf://datasets/allenai/c4/en", bos: false}
  tokenizer: mistralai/Mistral-7B-v0.1
  seq_len: 1024
  plain_text: paragraphs
train:
  tokens: 64000 steps
  batch_tokens: 524288         # 512 sequences
  precision: bf16
  optimizer: {name: adamw, lr: 4.0e-4, betas: [0.9, 0.95], weight_decay: 0.1, clip: 1.0}
  schedule:
    shape: cosine
    warmup_tokens: 1000 steps
    min_lr: 0
sync: {preset: diloco, interval: 500, up: fp32, down: fp32}
outer: {rule: nesterov, lr: 0.7, momentum: 0.9}
join: {wait_for: 8}
eval: {tokens: 2M}
guard: {health: warn}          # the paper's runs never pause
state: {dir: state-diloco-400m}
