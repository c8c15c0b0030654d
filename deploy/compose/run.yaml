# The run of compose.yml. Paths are those inside the container.
run:      {name: mine, seed: 1}
model:    {from: config, layers: 6, hidden: 256, heads: 8, ffn: 688, vocab: 2048, tied: true}
data:     {manifest: /data/dataset.json, assignment: leased, seq_len: 128}
train:    {tokens: 100M, batch_tokens: 1024, precision: bf16}
sync:     {transfer: fast, overlap: auto}
security: {tls: auto, hosts: [localhost]}  # For remote workers, this machine's public name.
listen:   {control: 0.0.0.0:7600}
state:    {dir: /var/lib/diloco-coordinator/state}
export:   {dir: /var/lib/diloco-coordinator/export}
# store:  {url: s3://bucket/mine, endpoint: https://store.example.org}  # See docs/scale-out.md.
