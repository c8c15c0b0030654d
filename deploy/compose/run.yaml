# The run of compose.yml. Paths are those inside the container.
run:      {name: mine}
model:    {layers: 6, hidden: 256, heads: 8, ffn: 688, vocab: 2048, tied: true}
data:     {manifest: /data/dataset.json, assignment: leased, seq_len: 128}
train:    {tokens: 100M, batch_tokens: 1024, precision: bf16}
security: {hosts: [localhost]}  # For remote workers, this machine's public name.
state:    {dir: /var/lib/diloco-coordinator/state}
export:   {dir: /var/lib/diloco-coordinator/export}
# join:   {expected: 4}  # The number of workers, which the optimisers' defaults follow.
# store:  {url: s3://bucket/mine, endpoint: https://store.example.org}  # See docs/scale-out.md.
