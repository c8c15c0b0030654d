# OpenDiLoCo (arXiv 2407.07852), 1.1 B: one worker from random weights.
# This project has not trained it. README.md has the commands.
run: {name: opendiloco-1b-baseline}
model: {layers: 22, hidden: 2048, heads: 32, kv_heads: 4, ffn: 5632, vocab: 32000}
data:
  text: {path: "hf://datasets/allenai/c4/en", bos: false}
  tokenizer: mistralai/Mistral-7B-v0.1
  seq_len: 1024
  plain_text: paragraphs
train:
  tokens: 44000 steps
  batch_tokens: 2097152        # 2,048 sequences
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
state: {dir: state-opendiloco-1b-baseline}
