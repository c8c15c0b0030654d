# This is a first run file. `dilococtl config print` shows every other key.
run:   {name: mine}
# `vocab` must cover the tokenizer. To continue a model instead: {from: DIRECTORY_OR_HUB_NAME}
model: {from: config, layers: 6, hidden: 256, heads: 8, ffn: 688, vocab: 2048, tied: true}
data:
  seq_len: 128
  manifest: data/dataset.json
  tokenizer: data
train:
  tokens: 4M            # from all workers together
  batch_tokens: 1024    # for each worker and step
  precision: fp32       # bf16 on GPUs
# For a loss on each site's text, add sets: {site-a: FILE, site-b: FILE}
eval:  {shard: data/valid.bin}
# The run starts with the first worker, and its settings suit two.
join:  {expected: 2, wait_for: 1}
# For workers on other machines, add security: {hosts: [NAME_OF_THIS_MACHINE]}
