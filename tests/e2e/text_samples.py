"""Texts and a tokenizer in the shapes that users have."""

import io
import json

from pyarrow import ipc
from tokenizers import Tokenizer, decoders, models, pre_tokenizers

from text_run import json_lines

CHAT = "<|im_start|>user\n{0}?<|im_end|>\n<|im_start|>assistant\n{0}.<|im_end|>\n"


def arrow(rows, batch, new=ipc.new_stream):
    out = io.BytesIO()
    with new(out, rows.schema) as writer:
        writer.write_table(rows, max_chunksize=batch)
    return out.getvalue()


def use_private_chats(run):
    """Gives a run without data.text a chat tokenizer, and writes 500 chats of 30 tokens."""
    alphabet = sorted(pre_tokenizers.ByteLevel.alphabet())
    tokenizer = Tokenizer(models.BPE({letter: i for i, letter in enumerate(alphabet)}, []))
    tokenizer.pre_tokenizer = pre_tokenizers.ByteLevel(add_prefix_space=False)
    tokenizer.decoder = decoders.ByteLevel()
    tokenizer.add_special_tokens(["<|endoftext|>", "<|im_end|>", "<|im_start|>"])
    run.write("chat/tokenizer.json", tokenizer.to_str().encode())
    run.write("chat/tokenizer_config.json", json.dumps({"eos_token": "<|im_end|>"}).encode())
    run.write("chats.jsonl", json_lines(CHAT.format(k) for k in range(100, 600)))
    del run.settings["data"]["text"], run.settings["eval"]
    run.settings["data"]["tokenizer"] = "chat"
    run.settings["model"]["vocab"] = tokenizer.get_vocab_size()
