# A short run for any of the examples. Write initial.safetensors beside it first.
run: {name: example}
model: {from: initial.safetensors}
train: {tokens: 102400, batch_tokens: 512}
sync: {interval: 10}
outer: {momentum: 0.5}
join: {wait_for: 2}
