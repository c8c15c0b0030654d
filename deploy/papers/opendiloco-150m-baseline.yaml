# OpenDiLoCo (arXiv 2407.07852), 150 M: one worker from random weights.
# This project has not trained it. README.md has the commands.
run: {name: opendiloco-150m-baseline}
model: {layers: 12, hidden: 1024, heads: 16, ffn: 2688, vocab: 32000}
data:
  text: {path: "hf://datasets/allenai/c4/en", bos: false}
  tokenizer: mistralai/Mistral-7B-v0.1
  seq_len: 1024
  plain_text: paragraphs
train:
  tokens: 88000 steps
  batch_tokens: 524288         # 512 sequences
  precision: bf16
  optimizer: {name: adamw, lr: 4.0e-4, betas: [0.9, 0.95], weight_decay: 0.1, clip: 1.0}
  schedule:
    shape: cosine
    warmup_tokens: 1000 steps
    min_lr: 0
# One worker under fedavg with fp32 transfers is plain AdamW.
sync: {preset: fedavg, interval: 500, up: fp32, down: fp32}
join: {wait_for: 1}
eval: {tokens: 2M}
guard: {health: warn}          # the paper's runs never pause
state: {dir: state-opendiloco-150m-baseline}
