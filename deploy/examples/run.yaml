# An example run file with every key. Commented-out keys show their defaults for this run.
# Paths are relative to this file. Validate it with `dilococtl config check FILE`.
# See docs/reference/configuration.md for details.

run:
  name: kjv                  # a-z, 0-9, '-', '_', '.'
  seed: 1                    # for the initial weights and the data order

model:
  from: config               # or a Hugging Face directory; then omit the shape
  # trainer: auto            # or transformers, with the file that config init writes
  layers: 4
  hidden: 128
  heads: 4
  # kv_heads: 4              # default: heads
  # head_dim: 32             # default: hidden / heads
  ffn: 344
  vocab: 2048
  tied: true                 # default: false
  # qk_norm: false           # as in Qwen3
  # attention_bias: false    # as in Qwen2
  # rope_theta: 10000.0
  # rope_scaling:            # for models with an extended context
  #   type: none             # or linear, llama3
  #   factor: 1.0
  #   low_freq_factor: 1.0   # this key and the next two are for llama3 only
  #   high_freq_factor: 4.0
  #   original_positions: 0
  # rms_norm_eps: 1.0e-5
  # max_positions: 128       # default: data.seq_len
  # z_loss: 0.0

data:
  # text: none               # hf://datasets/... or a path, which workers fetch and tokenize
  # plain_text: continuous   # or paragraphs: a blank line ends a document
  # manifest: none           # dataset.json; needed for leasing and bits per byte
  # tokenizer: none          # files or a directory, copied into exports
  # assignment: local        # or leased: the coordinator assigns sequences to workers
  # mixture: none            # weights for leased data: {"web-*.bin": 0.7, "code-*.bin": 0.3}
  # packing: concatenate     # or masked: attention stays within each document
  # eos_id: auto             # end-of-document token for masking; auto uses the manifest's
  seq_len: 128

train:
  tokens: 1.8M               # length of the run, summed over all workers
  batch_tokens: 1024         # per worker and inner step
  # precision: fp32          # or bf16, which is much faster on GPUs
  # max_skipped_steps: 10    # consecutive non-finite steps before a worker exits
  # optimizer:
  #   name: muon             # or adamw
  #   lr: 4.4e-3
  #   betas: auto            # or a pair, such as [0.9, 0.95]
  #   eps: 1.0e-8
  #   weight_decay: 0.045    # or auto
  #   clip: 1.0              # 0: no clipping
  #   coupled_head: true     # helps if workers have different text
  # schedule:
  #   shape: wsd             # or cosine, linear, constant
  #   warmup_tokens: 90k
  #   decay_share: 0.2       # wsd only
  #   min_lr: 0.1            # fraction of the peak learning rate

sync:
  # preset: spectral         # or spectral_streaming, spectral_decoupled, or a paper's settings
                             # (diloco, fedavg, streaming, decoupled, sparse)
  # transfer: fast           # 4 bits each way, pipelined; plain has one fragment,
                             # fp16 uploads, and fp32 downloads (fp16 from 100 M parameters)
  # flatten: auto            # equalise singular values in long runs with AdamW
  # fragments: 16            # parts of the model, each with its own outer step
  # stagger: false           # true: fragments are due at different steps
  # pattern: ascending       # or whole, balanced, sequential, names, strided
  # fragment_names: none     # one pattern per fragment: ["*embed*|*norm*", "*"]
  interval: 25               # inner steps per round (H); default: auto
  # min_interval: 12         # the shortest value of interval: auto
  interval_first: 10         # H for the first rounds_first rounds; default: 0 (off)
  rounds_first: 10
  # overlap: auto            # trains through a slow sync; 0 waits for it
  # merge: exact             # or slip: apply the result whenever it arrives
  # mix: 0.0                 # weight that local parameters keep in a merge
  # quorum: all              # or a count, or a percentage such as 90%
  # grace: 5%                # extra wait after the quorum; or a duration such as 10s
  # steps: equal             # or by_speed: slower workers take fewer steps
  # deadline: auto           # or a duration: 90s, 5m
  # min_updates: 2
  # short_round: extend      # or fold, void
  # late: carry              # or next, discount, reject
  # discount: 0.5            # divides a late update's weight by 1 + discount x versions behind
  # weight: tokens           # or uniform, reported, normalised
  # merge_rule: mean         # or norm_clipped, radial_directional, sender_mean, trimmed_mean
  # trim: 0.25               # share of the updates that trimmed_mean drops at each end
  # up: int4                 # upload codec; or fp32, fp16, bf16, int8, int8_buckets, int2, e3m0, topk2, topk4, auto
  # error_feedback: auto     # or on, off; auto enables it for the int8 and topk codecs
  # rounding: nearest        # or stochastic, for int8 and e3m0
  # down: int4               # download codec
  # lossless: none           # or zstd, to compress transfers

# outer:
#   rule: nesterov           # or heavy_ball, sgd, adam, yogi
#   beta2: 0.99              # this key and the next are for adaptive rules only
#   eps: 1.0e-3
#   lr: 0.9                  # or auto, which follows the number of workers
#   momentum: 0.48           # or auto, which also follows the number of rounds
#   schedule:                # for the outer learning rate
#     shape: constant        # or linear, cosine
#     fade_momentum: true    # to 0 during the inner rate's final decay
#     warmup_rounds: 0
#     decay_rounds: 0        # required for linear and cosine
#     min_lr: 0.1            # fraction of outer.lr

# screen:                    # checks that reject individual updates
#   norm: 20                 # largest norm, as a multiple of the median; or never
#   replay: true             # reject copies of accepted updates
#   cosine: never            # or the smallest cosine to the other updates, such as -0.3

join:
  wait_for: 2                # workers for the first round
  # expected: auto           # workers that the defaults are chosen for; auto: wait_for
  # ramp_steps: 50
  # max_workers: 256
  # lease: 30s               # heartbeat timeout
  # probe: true              # new workers must reproduce a known validation loss

# eval:
#   shard: none              # validation tokens, up to 64 MiB
#   text: none               # or a validation text, with the options of data.text
#   sets: none               # or named shards, such as {web: web.bin, code: code.bin}
#   dtype: uint16            # or uint32; for a shard without a header
#   every: 1 round           # or "N rounds", never
#   tokens: 12800            # or all

# keep:
#   last: 2                  # recent snapshots to keep
#   every: 10 rounds         # also keep these models; a plain number counts versions
#   free_space: 100MB        # below this, recent snapshots are deleted and then the run waits

# export:                    # automatic exports; `dilococtl export` works at any time
#   every: never             # or a number of versions, or `50 rounds`
#   keep: 3
#   dir: export              # export/latest is a link to the newest
#   dtype: fp32              # or bf16, fp16
#   on_export: none          # command to run on each export, such as ./evaluate
#   time_limit: 1h           # for that command

# guard:                     # pause a run that may be diverging
#   health: pause            # if it diverges or does not advance; or warn
#   eval_rise: never         # or nats per token above the best loss, such as 0.3
#   norm_jump: never         # or a multiple of the recent median norm, such as 5
#   action: pause            # to undo rounds, use `dilococtl rollback`

# notify:
#   url: none                # a Slack-style webhook, or a variable such as $HOOK

# security:
#   tls: auto                # or files, for your own CA; or off
#   hosts: none              # for workers elsewhere, such as [vm.example.org]
#   certificate_lifetime: 720h
#   ca: none                 # these four are for `tls: files`
#   ca_key: none
#   certificate: none
#   key: none

# listen:
#   control: 127.0.0.1:7600  # 0.0.0.0:7600 if security.hosts has a public name
#   metrics: 127.0.0.1:7601  # or none
#   upload_slots: 8          # uploads received at once

# state:
#   dir: state
#   image_every: 10          # most versions between snapshots
#   spread: true             # each round writes a share of a snapshot

# store:                     # keep updates, versions and the journal in an S3-compatible bucket
#   url: none                # such as s3://bucket/my-run; see docs/scale-out.md
#   endpoint: none           # such as https://host:9000; none: AWS_ENDPOINT_URL, or else AWS
#   addressing: auto         # path: HOST/bucket; virtual: bucket.HOST
#   region: none             # none: AWS_REGION, the AWS profile's, or else us-east-1
#   credentials: none        # a file in AWS's format; none: AWS_ACCESS_KEY_ID and so on
#   takeover_after: 30s      # silence of the leader after which a standby takes over

# prices:                    # for the cost estimate of `dilococtl plan`
#   gpu_hour: 0.0            # per hour of one whole worker
#   egress_gb: 0.0           # per GB that the coordinator or the store sends
