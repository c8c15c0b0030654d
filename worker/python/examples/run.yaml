# A short run for any of the examples. Write initial.safetensors beside it first.
run: {name: example}
model: {from: initial.safetensors}
train: {tokens: 102400, batch_tokens: 512}
sync: {transfer: fast, interval: 10, overlap: auto}
outer: {momentum: 0.5}
join: {wait_for: 2}
