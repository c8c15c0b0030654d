# DiLoCo (arXiv 2311.08105), 150 M: synchronous training with eight times the batch continues
# round 48 of diloco-150m-baseline.yaml.
# This project has not trained it. README.md has the commands.
run: {name: diloco-150m-baseline-8x, seed: 2}    # seed 1 has the pretraining's order of data
model: {from: ./diloco-150m-pretrained}
data:
  text: {path: "hf://datasets/allenai/c4/en", bos: false}
  tokenizer: mistralai/Mistral-7B-v0.1
  seq_len: 1024
  plain_text: paragraphs
train:
  tokens: 64000 steps
  batch_tokens: 4194304        # 4,096 sequences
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
state: {dir: state-diloco-150m-baseline-8x}
